#!/usr/bin/env python3
"""Measures what a collection of a million elements costs on disk and between nodes.

    benches/datatypes.py --binary target/release/dynamo
    benches/datatypes.py --quick --rows cold,wire

The row `cold` times commands on such a collection after a restart, and counts the bytes that they read from disk.
`wire` counts the bytes of one SADD between three nodes. `deletes` times how long others wait for a delete that has not
seen all of a large set.
"""

import argparse
import os
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from cluster import Cluster  # noqa: E402
from load import median  # noqa: E402
from servers import Fleet  # noqa: E402

HERE = os.path.dirname(os.path.abspath(__file__))
ROWS = ("cold", "wire", "deletes")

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

    def say(self, row, value, unit, figure="", holds=None):
        verdict = {True: "holds", False: "MISSED", None: ""}[holds]
        if holds is False:
            self.failed.append(row)
        print("%-34s %10.2f %-12s %-9s %s" % (row, value, unit, figure, verdict), flush=True)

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
                for _ in range(self.options.rounds):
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
    parser.add_argument("--rounds", type=int, default=3, help="of `deletes`")
    parser.add_argument("--elements", type=int, default=1_000_000, help="of a large collection")
    parser.add_argument("--rows", default=",".join(ROWS), help="comma separated; default all of them")
    parser.add_argument("--quick", action="store_true", help="a smoke test: 1 round, 100,000 elements")
    parser.add_argument("--directory", default=None, help="where the servers keep their data")
    options = parser.parse_args()
    options.workers = 0
    if options.quick:
        options.rounds, options.elements = 1, 100_000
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
