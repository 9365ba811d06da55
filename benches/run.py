#!/usr/bin/env python3
"""Measures the disk engine on one node: its start, PING beside cold reads, and its disk use.

    benches/run.py --binary target/release/dynamo
    benches/run.py --quick --rows start,disk

compare.py measures throughput and memory.
"""

import argparse
import json
import os
import platform
import sys
import threading

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from load import (KEY, VALUE_BYTES, Generator, fill, percentile, ping_during,  # noqa: E402
                  ping_latencies)
from servers import Fleet, tool  # noqa: E402

HERE = os.path.dirname(os.path.abspath(__file__))
LIVE_BYTES_PER_KEY = len(KEY % 0) + VALUE_BYTES
CACHE_SHARE = 10  # The ping row's data set is so many times cache_bytes.

SINGLE_ROWS = ("start", "ping", "disk")
# Seconds until the first reply; p99 in milliseconds; a multiple of the live data.
LIMITS = {"start-clean": 2.0, "start-killed": 4.0, "ping": 5.0, "disk": 3.0}


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=os.path.join(HERE, "..", "target", "release", "dynamo"))
    parser.add_argument("--benchmark", default=tool("redis-benchmark") or "redis-benchmark")
    parser.add_argument("--seconds", type=float, default=10.0, help="of each run")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rows", default="", help="comma separated; default all of:\n"
                        + ", ".join(list(SINGLE_ROWS)))
    parser.add_argument("--quick", action="store_true", help="2 s, 100,000 keys: a smoke test")
    parser.add_argument("--directory", default=None, help="where the servers keep their data")
    parser.add_argument("--json", default=None, metavar="FILE", help="everything measured, as JSON")
    options = parser.parse_args()
    if options.quick:
        options.seconds, options.keys = 2.0, 100_000
    options.rows = [row for row in options.rows.split(",") if row] or list(SINGLE_ROWS)
    unknown = [row for row in options.rows if row not in SINGLE_ROWS]
    if unknown:
        parser.error("no such row: " + ", ".join(unknown))
    return options


class Bench:
    def __init__(self, options):
        self.options = options
        self.fleet = Fleet(options)
        self.generator = Generator(options.benchmark, options.keys, options.seconds)
        self.results = []

    def single(self, name, value, unit, detail, limit=None):
        if limit is not None:
            verdict = "holds" if value <= limit else "FAILS"
        else:
            verdict = "-"
        self.results.append({"row": name, "value": value, "unit": unit, "detail": detail,
                             "limit": limit, "verdict": verdict})
        print("%-34s %12.3f %-12s %-44s %s" % (name, value, unit, detail, verdict), flush=True)

    def start_row(self):
        """Until the first PONG with every key on disk: after SIGTERM, and after kill -9."""
        server = self.fleet.make("fjall-everysec")
        server.start()
        fill(server, self.options.keys)
        server.stop()
        clean = server.start()
        self.single("start after a clean stop", clean, "s", "%d keys" % self.options.keys,
                    LIMITS.get("start-clean"))
        fill(server, self.options.keys, 1)
        undrained = server.disk_bytes()
        server.kill()
        killed = server.start()
        size = self.check_size(server)
        self.single("start after kill -9", killed, "s", "%d keys, all overwritten just before; disk %.0f MiB"
                    % (size, undrained / 2**20), LIMITS.get("start-killed"))
        server.close()

    def check_size(self, server):
        """Every key must be there; a figure about a server that lost some means nothing."""
        client = server.client()
        size = client.call("DBSIZE")
        client.close()
        if size != self.options.keys:
            raise RuntimeError("%s has %d keys, not %d" % (server.name, size, self.options.keys))
        return size

    def ping_row(self):
        """PING while uniform GETs hit a data set ten times the cache: cold reads block nobody."""
        cache = self.options.keys * LIVE_BYTES_PER_KEY // CACHE_SHARE
        server = self.fleet.make("fjall-everysec", ("storage.cache_bytes=%d" % cache,))
        server.start()
        fill(server, self.options.keys)
        server.drain()
        done, idle = threading.Event(), []
        thread = threading.Thread(target=lambda: idle.extend(ping_latencies(server, done)))
        thread.start()
        done.wait(min(2.0, self.options.seconds))
        done.set()
        thread.join()
        requests = self.generator.calibrated(server, "get", 1)
        p99, count, rate = ping_during(server, self.generator, "get", 1, requests)
        self.single("ping p99, nothing else", percentile(idle, 0.99), "ms", "%d pings" % len(idle))
        self.single("ping p99, GETs of 10 x the cache", p99, "ms",
                    "%d pings, %.0f GET/s, cache %d bytes" % (count, rate, cache), LIMITS.get("ping"))
        server.close()

    def disk_row(self):
        """Disk after every key was overwritten three times and the log drained."""
        server = self.fleet.make("fjall-everysec")
        server.start()
        peak = 0
        for generation in range(4):
            fill(server, self.options.keys, generation)
            peak = max(peak, server.disk_bytes())
        seconds = server.drain()
        before = server.disk_bytes()
        client = server.client()
        client.call("SAVE")
        client.close()
        self.check_size(server)
        used, live = server.disk_bytes(), self.options.keys * LIVE_BYTES_PER_KEY
        self.single("disk", used / live, "x live data", "%.0f MiB, %.0f before SAVE, peak seen %.0f, drained in %.1f s"
                    % (used / 2**20, before / 2**20, peak / 2**20, seconds), LIMITS.get("disk"))
        server.close()

    def run(self):
        for row in self.options.rows:
            {"start": self.start_row, "ping": self.ping_row, "disk": self.disk_row}[row]()


def main():
    options = arguments()
    bench = Bench(options)
    print("%s, %d CPUs; %d keys, %d-byte values, 50 connections, %.0f s" % (
        platform.platform(), os.cpu_count(), options.keys, VALUE_BYTES, options.seconds))
    try:
        bench.run()
    finally:
        bench.fleet.close()
        if options.json:
            with open(options.json, "w") as file:
                json.dump({"keys": options.keys, "seconds": options.seconds,
                           "results": bench.results}, file, indent=1)
    failed = [r["row"] for r in bench.results if r["verdict"].startswith("FAILS")]
    print("%d rows, %d fail" % (len(bench.results), len(failed)))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
