#!/usr/bin/env python3
"""Measures hashes, sets, sorted sets and lists on one node, beside Valkey without persistence.

    benches/datatypes.py --binary target/release/dynamo
    benches/datatypes.py --quick --rows commands,growth

Everything that redis-benchmark has for them, ours and Valkey in turns; what one more element costs in a
collection of a million; what an element takes in memory, and one SADD on the wire between three nodes; how long others
wait for a delete that has not seen all of a large set. The row `cold` times commands on a collection of a million
elements after a restart, and counts the bytes that they read from disk.
"""

import argparse
import csv
import io
import os
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from cluster import Cluster  # noqa: E402
from load import CONNECTIONS, median  # noqa: E402
from servers import Fleet, tool  # noqa: E402

HERE = os.path.dirname(os.path.abspath(__file__))
SMALL = "incr,lpush,rpush,lpop,rpop,sadd,hset,spop,zadd,zpopmin,mset"
RANGES = "lrange_100,lrange_300,lrange_500,lrange_600"
# Requests a second, roughly: how many make up the time that a run is to take.
PACE = {1: 50_000, 16: 200_000}
RANGES_PACE = 12_000
SLACK = 0.05
ROWS = ("commands", "ranges", "growth", "cold", "memory", "wire", "deletes")

# What adds element number n to a key.
ADDS = {
    "SADD": lambda key, n: (b"SADD", key, b"member:%09d" % n),
    "HSET": lambda key, n: (b"HSET", key, b"field:%010d" % n, b"v"),
    "ZADD": lambda key, n: (b"ZADD", key, b"%d" % (n * 7919 % 1_000_003), b"member:%09d" % n),
    "LPUSH": lambda key, n: (b"LPUSH", key, b"element:%08d" % n),
}

# What else needs little of a large collection on the disk.
PARTS = {
    "LINDEX, the middle": lambda n: (b"LINDEX", b"large:LPUSH", b"%d" % (n // 2)),
    "ZRANK, the middle": lambda n: (b"ZRANK", b"large:ZADD", b"member:%09d" % (500_000 * pow(7919, -1, 1_000_003) % 1_000_003 % n)),
    "ZCOUNT of all": lambda n: (b"ZCOUNT", b"large:ZADD", b"-inf", b"+inf"),
    "EVAL with a SISMEMBER": lambda n: (b"EVAL", b"return redis.call('SISMEMBER', KEYS[1], 'x')", b"1", b"large:SADD"),
    "SINTERCARD LIMIT 9": lambda n: (b"SINTERCARD", b"1", b"large:SADD", b"LIMIT", b"9"),
}


class Bench:
    def __init__(self, options):
        self.options, self.failed = options, []
        self.fleet = Fleet(options)

    def start(self, name):
        server = self.fleet.make(name)
        server.start()
        return server

    def say(self, row, value, unit, figure="", holds=None):
        verdict = {True: "holds", False: "MISSED", None: ""}[holds]
        if holds is False:
            self.failed.append(row)
        print("%-34s %10.2f %-12s %-9s %s" % (row, value, unit, figure, verdict), flush=True)

    def sample(self, server, tests, depth, pace):
        """Each test's requests a second."""
        requests = int(pace * self.options.seconds)
        command = [self.options.benchmark, "-p", str(server.port), "-t", tests, "-n", str(requests),
                   "-c", str(CONNECTIONS), "-P", str(depth), "-r", str(self.options.keys), "--csv"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=3600, check=True)
        wanted = {name.upper() for name in tests.split(",")}
        rows = csv.DictReader(io.StringIO(done.stdout))
        found = {(row.get("test") or "").split(" ")[0]: float(row["rps"]) for row in rows
                 if "needed" not in (row.get("test") or "")}
        if set(found) != wanted:
            raise RuntimeError("%s against %s: %s%s" % (command, server.name, done.stdout, done.stderr))
        return found

    def beside(self, tests, depths):
        ours, redis = self.start("memory"), self.start("redis")
        for depth in depths:
            pace = RANGES_PACE if tests == RANGES else PACE[depth]
            found = {}
            for turn in range(self.options.rounds):
                for server in (ours, redis):
                    client = server.client()
                    client.call("FLUSHALL")
                    client.close()
                # Test by test: the machine is not the same for long. Who is first changes.
                for test in tests.split(","):
                    rates = {server: self.sample(server, test, depth, pace)[test.upper()]
                             for server in (ours, redis)[::1 if turn % 2 else -1]}
                    found.setdefault(test, []).append((rates[ours], rates[redis]))
            for test, pairs in found.items():
                ratio = median([one / other for one, other in pairs])
                rate = median([one for one, _ in pairs])
                self.say("%s-p%d" % (test, depth), ratio, "x Valkey", ">= 1.0", ratio >= 1.0 - SLACK)
                self.say("", rate / 1000, "thousand/s")
        ours.close()
        redis.close()

    def commands(self):
        self.beside(SMALL, (1, 16))

    def ranges(self):
        self.beside(RANGES, (1,))

    def add(self, client, adds, key, first, count, batch=1000):
        """Adds elements `first` and following; the seconds from the first request to the last reply."""
        batches = [b"".join(client.encode(*adds(key, number)) for number in range(at, min(at + batch, first + count)))
                   for at in range(first, first + count, batch)]
        began = time.perf_counter()
        for at, requests in zip(range(first, first + count, batch), batches):
            client.socket.sendall(requests)
            for _ in range(min(batch, first + count - at)):
                client.read()
        return time.perf_counter() - began

    def growth(self):
        """The time of one more element: of a million, and of the first thousand of a new key."""
        for engine in ("memory", "fjall-everysec"):
            server = self.start(engine)
            client = server.client()
            for name, adds in ADDS.items():
                self.add(client, adds, b"large", 0, self.options.elements)
                first, later = [], []
                for turn in range(100):
                    first.append(self.add(client, adds, b"new:%d" % turn, 0, 1000))
                    later.append(self.add(client, adds, b"large", self.options.elements + turn * 1000, 1000))
                ratio = median(later) / median(first)
                self.say("%s, %s" % (name, engine), ratio, "x the first", "<= 2", ratio <= 2)
                client.call("FLUSHALL")
            client.close()
            server.close()

    def cold(self):
        """One more element as the first command on its key after a start, the table too small to be warmed."""
        server = self.fleet.make("fjall-everysec", ("storage.cache_bytes=0",))
        filled = self.fleet.make("fjall-everysec")
        filled.start()
        client = filled.client()
        for name, adds in ADDS.items():
            self.add(client, adds, b"small:" + name.encode(), 0, 1000)
            self.add(client, adds, b"large:" + name.encode(), 0, self.options.elements)
        client.call("SAVE")
        client.close()
        filled.stop()
        os.rename(os.path.join(filled.directory, "data"), os.path.join(server.directory, "data"))
        found = {}
        for turn in range(9):
            server.start()
            client = server.client()
            # Whoever comes first opens the tree's files.
            client.call("GET", "missing")
            for name, adds in ADDS.items():
                for size in (b"small:", b"large:")[::1 if turn % 2 else -1]:
                    before = server.read_bytes()
                    took = self.add(client, adds, size + name.encode(), self.options.elements + turn, 1)
                    found.setdefault((name, size), []).append((took, server.read_bytes() - before))
            for name, words in PARTS.items():
                before, began = server.read_bytes(), time.perf_counter()
                client.call(*words(self.options.elements))
                found.setdefault(name, []).append((time.perf_counter() - began, server.read_bytes() - before))
            client.call("SAVE")
            client.close()
            server.stop()
        for name in ADDS:
            small, large = ([median([one[at] for one in found[name, size]]) for at in (0, 1)]
                            for size in (b"small:", b"large:"))
            ratio = large[0] / small[0]
            self.say("%s, cold" % name, ratio, "x the first", "<= 2", ratio <= 2)
            self.say("", large[0] * 1000, "ms")
            self.say("", large[1] / 1000, "kB read")
        for name in PARTS:
            took, read = (median([one[at] for one in found[name]]) for at in (0, 1))
            self.say(name, took * 1000, "ms")
            self.say("", read / 1000, "kB read")
        server.close()

    def memory(self):
        """RSS for each member of a large set, each server started for this alone."""
        growth = {}
        for name in ("memory", "redis"):
            server = self.start(name)
            client, empty = server.client(), server.rss_bytes()
            self.add(client, ADDS["SADD"], b"large", 0, self.options.elements)
            growth[name] = (server.rss_bytes() - empty) / self.options.elements
            client.close()
            server.close()
            self.say("a member, " + name, growth[name], "bytes")
        ratio = growth["memory"] / growth["redis"]
        self.say("a member", ratio, "x Valkey", "<= 3", ratio <= 3)

    def wire(self):
        """What all nodes send each other for one SADD into a large set, one at a time and pipelined."""
        cluster = Cluster(self.options, 3)
        try:
            time.sleep(2.0)
            client = cluster.client()
            self.add(client, ADDS["SADD"], b"large", 0, self.options.elements)
            count = 5000
            for batch, how in ((1, "one at a time"), (1000, "pipelined")):
                time.sleep(1.0)
                before = cluster.peer_bytes()
                took = self.add(client, ADDS["SADD"], b"large", self.options.elements * (1 + batch), count, batch)
                time.sleep(0.2)
                busy = cluster.peer_bytes() - before
                time.sleep(1.0)
                idle = (cluster.peer_bytes() - before - busy) * (took + 0.2)
                # To each of two other owners, and back.
                each = (busy - idle) / count / 2
                self.say("SADD to one owner, " + how, each, "bytes", "< 300", each < 300)
            client.close()
        finally:
            cluster.close()

    def deletes(self):
        """A delete that has missed some members, on three nodes; meanwhile somebody reads another key of its partition."""
        cluster = Cluster(self.options, 3)
        try:
            time.sleep(2.0)
            client, elements = cluster.client(), self.options.elements
            for unseen in (10, elements // 100, elements // 2):
                found = []
                for _ in range(min(3, self.options.rounds)):
                    self.add(client, ADDS["SADD"], b"large", 0, elements - unseen)
                    context = client.call("GETVERSIONS", "large")[0]
                    self.add(client, ADDS["SADD"], b"large", elements, unseen)
                    time.sleep(1.0)
                    found.append(beside_reads(cluster, "{large}other", lambda: client.call("DELCTX", "large", context)))
                    if client.call("SCARD", "large") != unseen:
                        raise RuntimeError("not %d members are left" % unseen)
                    client.call("DEL", "large")
                took, waited = (median([one[at] for one in found]) for at in (0, 1))
                self.say("DELCTX, %d stay" % unseen, took * 1000, "ms")
                self.say("", waited * 1000, "ms, a GET")
            client.close()
        finally:
            cluster.close()


def beside_reads(cluster, key, act):
    """The seconds that something takes, and the longest that one of many reads of a key has taken meanwhile."""
    reader, waits, stop = cluster.client(), [], threading.Event()

    def read():
        while not stop.wait(0.001):
            began = time.perf_counter()
            reader.call("GET", key)
            waits.append(time.perf_counter() - began)

    thread = threading.Thread(target=read)
    thread.start()
    try:
        time.sleep(0.05)
        began = time.perf_counter()
        act()
        took = time.perf_counter() - began
        # The third owner may be at it still.
        time.sleep(0.5)
    finally:
        stop.set()
        thread.join()
        reader.close()
    return took, max(waits)


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=os.path.join(HERE, "..", "target", "release", "dynamo"))
    parser.add_argument("--redis", "--valkey", default=tool("valkey-server") or "valkey-server")
    parser.add_argument("--benchmark", default=tool("redis-benchmark") or "redis-benchmark")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1.0, help="of each run, roughly")
    parser.add_argument("--keys", type=int, default=100_000, help="and elements that are drawn from")
    parser.add_argument("--elements", type=int, default=1_000_000, help="of a large collection")
    parser.add_argument("--rows", default=",".join(ROWS), help="comma separated; default all of them")
    parser.add_argument("--quick", action="store_true", help="a smoke test: 1 round, 100,000 elements")
    parser.add_argument("--directory", default=None, help="where the servers keep their data")
    options = parser.parse_args()
    options.workers = 0
    if options.quick:
        options.rounds, options.seconds, options.elements = 1, 0.3, 100_000
    options.rows = options.rows.split(",")
    if not set(options.rows) <= set(ROWS):
        parser.error("there are " + ", ".join(ROWS))
    return options


def main():
    bench = Bench(arguments())
    try:
        for row in bench.options.rows:
            getattr(bench, row)()
    finally:
        bench.fleet.close()
    return 1 if bench.failed else 0


if __name__ == "__main__":
    sys.exit(main())
