#!/usr/bin/env python3
"""Measures how a cluster changes and heals while clients work, on one machine, client included.

    benches/changes.py --binary target/release/dynamo
    benches/changes.py --quick --rows join,restart

The load is half of the SETs that three nodes take from the same clients. What clients notice is measured beside it: one
GET or SET is due every 20 ms at each node, on a connection of its own, timed from when it was due.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from cluster import HERE, Cluster, fields  # noqa: E402
from load import KEY, VALUE_BYTES, Beats, Probe, fill, percentile  # noqa: E402
from servers import Client, field  # noqa: E402

ROWS = ["join", "join-free", "leave", "replace", "restart", "restart-hasty", "apart", "wiped", "wiped-busy", "wiped-free", "equal", "deletes"]

# Of the row "deletes": a span is as long as deletes are remembered at least.
FORGET_AFTER_S, DELETE_SPANS, DELETE_RATE, DELETE_BATCH = 10, 20, 10_000, 500


class Bench:
    def __init__(self, options):
        self.options, self.rows, self.rate = options, [], options.rate
        self.rates = {}

    def say(self, row, value, unit, figure="", holds=None):
        self.rows.append({"row": row, "value": value, "unit": unit, "figure": figure, "holds": holds})
        verdict = {True: "holds", False: "MISSED", None: ""}[holds]
        print("%-34s %12.2f %-12s %-10s %s" % (row, value, unit, figure, verdict), flush=True)

    def cluster(self, engine="memory"):
        cluster = Cluster(self.options, 3, engine)
        fill(cluster, self.options.keys)
        self.rate = self.options.rate or self.rates.get(engine)
        if self.rate is None:
            with Beats([node.port for node in cluster.nodes], self.options.keys) as beats:
                time.sleep(1.0)
                before = beats.answered()
                time.sleep(self.options.seconds)
                self.rate = (beats.answered() - before) / self.options.seconds / 2
            self.rates[engine] = self.rate
            self.say("half load, " + engine, self.rate / 1000, "thousand/s")
        return cluster

    def run(self):
        for row in self.options.rows:
            for _ in range(self.options.rounds):
                getattr(self, row.replace("-", "_"))()

    def under_load(self, row, cluster, ports, change, bound=True):
        """p99 before a change and while it is made, errors, and how long it took."""
        stop = threading.Event()
        probes = [Probe(port, number, stop) for number, port in enumerate(ports)]
        with Beats(ports, self.options.keys, self.rate) as beats:
            for probe in probes:
                probe.start()
            try:
                time.sleep(self.options.seconds)
                began, answered = time.monotonic(), beats.answered()
                change()
                took = time.monotonic() - began
                rate = (beats.answered() - answered) / took
            finally:
                stop.set()
                for probe in probes:
                    probe.join()
        found = [one for probe in probes for one in probe.found]
        before = percentile([ms for due, ms, _ in found if began - self.options.seconds / 2 < due < began], 0.99)
        during = percentile([ms for due, ms, _ in found if began <= due < began + took], 0.99)
        errors = [error for _, _, error in found if error]
        self.say(row + ": took", took, "s")
        self.say(row + ": load meanwhile", rate / 1000, "thousand/s")
        self.say(row + ": errors of %d" % len(found), len(errors), "requests", "0", not errors)
        for error in sorted(set(errors))[:3]:
            print("    " + error)
        client = Client(ports[0])
        lost = sum(probe.lost(client) for probe in probes)
        client.close()
        self.say(row + ": acknowledged and lost", lost, "writes", "0", lost == 0)
        self.say(row + ": p99 before", before, "ms")
        most = max(2 * before, 20.0)
        self.say(row + ": p99 meanwhile", during, "ms", "< %.0f" % most, during < most if bound else None)
        self.say(row + ": slowest request", max(ms for due, ms, _ in found if due + ms / 1000 >= began), "ms")
        self.say(row + ": slowest once sent", max(probe.longest_ms for probe in probes), "ms")

    # Rows.

    def join(self, row="join", target_ms=20):
        cluster = self.cluster()
        try:
            self.settle(cluster, "repair.foreground_p99_ms", target_ms)
            before = owners(cluster)
            ports = [node.port for node in cluster.nodes]
            self.under_load(row, cluster, ports, lambda: self.add(cluster, 4), bound=target_ms > 0)
            after = owners(cluster)
            moved = len(after - before)
            names = {name for _, name in after}
            count = {name: [sum(owner == name for _, owner in all) for all in (before, after)] for name in names}
            least = sum(max(0, now - then) for then, now in count.values())
            self.say(row + ": moves over the least", moved / least, "times", "<= 1.05", moved <= 1.05 * least)
        finally:
            cluster.close()

    def join_free(self):
        """The same with background work that does not look at clients."""
        self.join("join-free", 0)

    def leave(self):
        cluster = self.cluster()
        try:
            self.add(cluster, 4)
            ports = [cluster.nodes[number].port for number in (0, 2, 3)]
            change = ("RING", "STAGE", "LEAVE", "n2", "NOW")
            self.under_load("leave", cluster, ports, lambda: self.change(cluster, change, 3, (0, 2, 3)))
        finally:
            cluster.close()

    def replace(self):
        cluster = self.cluster()
        try:
            ports = [cluster.nodes[number].port for number in (0, 2)]
            self.settle(cluster, "cluster.auto_join", "no")

            def change():
                cluster.prepare().start()
                self.change(cluster, ("RING", "STAGE", "REPLACE", "n2", "n4", "NOW"), 3, (0, 2, 3))
            self.under_load("replace", cluster, ports, change)
        finally:
            cluster.close()

    def restart(self):
        """Each node is stopped and started again, one after the other as each is ready; clients at all of them."""
        self.rolling("restart", lambda status: status.get("ready") == b"yes")

    def restart_hasty(self):
        """The same by somebody who does not look whether a node is ready before the next one stops."""
        self.rolling("restart-hasty", lambda status: True)

    def rolling(self, row, is_ready):
        cluster = self.cluster("fjall-everysec")
        try:
            def change():
                for number, node in enumerate(cluster.nodes):
                    node.stop()
                    node.start()
                    cluster.until_whole(range(3))
                    self.until(cluster, number, is_ready)
            self.under_load(row, cluster, [node.port for node in cluster.nodes], change, bound=False)
        finally:
            cluster.close()

    def apart(self):
        """A node that was cut off while many keys were written has them."""
        cluster = self.cluster()
        try:
            count = min(self.options.keys, 100_000)
            names = [b"n1", b"n2"]
            self.cut(cluster, names)
            began = time.monotonic()
            time.sleep(1.0)
            fill(cluster, count, generation=1)
            time.sleep(max(0.0, began + self.options.apart - time.monotonic()))
            before = cluster.peer_bytes()
            self.cut(cluster, [])
            took = self.until_equal(cluster, count)
            self.say("apart: %d keys equal after" % count, took, "s", "< 30", took < 30)
            sent = cluster.peer_bytes() - before
            data = count * (len(KEY % 0) + VALUE_BYTES)
            self.say("apart: bytes over the data", sent / data, "times", "<= 3", sent <= 3 * data)
        finally:
            cluster.close()

    def wiped(self):
        cluster = self.cluster("fjall-everysec")
        try:
            node, began = cluster.nodes[1], time.monotonic()
            self.wipe(cluster, node)
            took = time.monotonic() - began
            self.say("wiped: whole after", took, "s", "< 120", took < 120)
            for other in (0, 2):
                cluster.nodes[other].kill()
            missing = self.missing(node, self.options.keys)
            self.say("wiped: keys it lacks alone", missing, "keys", "0", missing == 0)
        finally:
            cluster.close()

    def wiped_busy(self, row="wiped-busy", target_ms=20):
        """The same under load at the other nodes."""
        cluster = self.cluster("fjall-everysec")
        try:
            self.settle(cluster, "repair.foreground_p99_ms", target_ms)
            ports = [cluster.nodes[number].port for number in (0, 2)]
            self.under_load(row, cluster, ports, lambda: self.wipe(cluster, cluster.nodes[1]), bound=target_ms > 0)
        finally:
            cluster.close()

    def wiped_free(self):
        """The same with repairs that do not look at clients."""
        self.wiped_busy("wiped-free", 0)

    def equal(self):
        """Comparisons of equal copies: their CPU beside that of a cluster that compares nothing."""
        cluster = self.cluster()
        try:
            time.sleep(self.options.seconds)
            self.settle(cluster, "repair.enabled", "no")
            idle = self.cpu(cluster)
            self.settle(cluster, "repair.interval_ms", 100)
            self.settle(cluster, "repair.enabled", "yes")
            before = [self.sum(cluster, name) for name in ("aae_comparisons", "aae_compared_bytes")]
            busy = self.cpu(cluster)
            after = [self.sum(cluster, name) for name in ("aae_comparisons", "aae_compared_bytes")]
            comparisons, sent = (now - then for now, then in zip(after, before))
            # Each of three nodes with each other one: all copies are compared twice.
            passes = max(comparisons / 6, 1e-9)
            self.say("equal: CPU of a pass", max(0.0, busy - idle) / passes, "s", "< 1", busy - idle < passes)
            self.say("equal: bytes of a pass", sent / passes, "bytes", "< 1e6", sent / passes < 1e6)
        finally:
            cluster.close()

    def deletes(self):
        """New keys come and go while an owner is down: what is dead is forgotten, and neither memory nor disk grow on."""
        cluster = self.cluster("fjall-everysec")
        try:
            self.settle(cluster, "repair.forget_after_ms", FORGET_AFTER_S * 1000)
            cluster.nodes[2].kill()
            running, client, made = cluster.nodes[:2], cluster.client(), 0
            began = time.monotonic()
            sizes = []
            while len(sizes) < DELETE_SPANS:
                while time.monotonic() < began + (len(sizes) + 1) * FORGET_AFTER_S:
                    names = [b"gone:%d" % (made + place) for place in range(DELETE_BATCH)]
                    sets = b"".join(client.encode("SET", name, b"x" * VALUE_BYTES) for name in names)
                    client.socket.sendall(sets + b"".join(client.encode("DEL", name) for name in names))
                    for _ in range(2 * DELETE_BATCH):
                        client.read()
                    made += DELETE_BATCH
                    time.sleep(max(0.0, began + made / DELETE_RATE - time.monotonic()))
                sizes.append([sum(getattr(node, size)() for node in running) for size in ("rss_bytes", "disk_bytes")])
                print("    after %3d s: %d MB of memory, %d MB of disk" % (
                    len(sizes) * FORGET_AFTER_S, sizes[-1][0] >> 20, sizes[-1][1] >> 20), flush=True)
            rate = made / (time.monotonic() - began)
            self.say("deletes: rate, an owner down", rate / 1000, "thousand/s", ">= 9.5", rate >= 9_500)
            for place, name in enumerate(("memory", "disk")):
                sizes_of = [size[place] for size in sizes]
                half = DELETE_SPANS // 2
                growth = max(sizes_of[half:]) / max(sizes_of[1:half])
                self.say("deletes: %s, later half over the first" % name, growth, "times", "<= 1.25", growth <= 1.25)
            client.close()
        finally:
            cluster.close()

    # What rows are made of.

    def wipe(self, cluster, node):
        """Takes a node's data from it, and waits until it is whole again."""
        node.kill()
        data = os.path.join(node.directory, "data")
        for name in os.listdir(data):
            path = os.path.join(data, name)
            if os.path.isdir(path):
                shutil.rmtree(path)
            elif name not in ("node.toml", "cluster.bin"):
                os.remove(path)
        node.start()
        cluster.until_whole(range(len(cluster.nodes)))
        self.until(cluster, cluster.nodes.index(node), lambda status: status["partitions_lacking_data"] == 0)

    def settle(self, cluster, name, value):
        for node in cluster.nodes:
            client = node.client()
            client.call("CONFIG", "SET", name, value)
            client.close()

    def until(self, cluster, number, holds, seconds=600.0):
        deadline, client = time.monotonic() + seconds, cluster.nodes[number].client()
        while not holds(fields(client.call("RING", "STATUS"))):
            if time.monotonic() > deadline:
                raise RuntimeError("not after %d s: %r" % (seconds, client.call("RING", "STATUS")))
            time.sleep(0.05)
        client.close()

    def add(self, cluster, members):
        cluster.prepare().start()
        for number in range(len(cluster.nodes)):
            self.until(cluster, number, lambda s: s["members"] == members and s["change"] == b"none")

    def change(self, cluster, words, members, running):
        client = cluster.client()
        before = fields(client.call("RING", "STATUS"))["layout"]
        while True:
            try:
                client.call(*words)
                break
            except RuntimeError:
                time.sleep(0.02)  # The node is not known everywhere yet.
        client.close()
        for number in running:
            self.until(cluster, number, lambda s: s["members"] == members and s["change"] == b"none"
                       and s["layout"] > before)

    def cut(self, cluster, from_third):
        """Cuts the third node from these, or from none."""
        for number, names in ((2, from_third), (0, from_third and [b"n3"]), (1, from_third and [b"n3"])):
            client = cluster.nodes[number].client()
            client.call("RING", "CUT", *names)
            client.close()

    def sum(self, cluster, name):
        total = 0
        for node in cluster.nodes:
            client = node.client()
            total += int(field(client.call("INFO", "dynamo"), name))
            client.close()
        return total

    def cpu(self, cluster):
        before = cluster.cpu_seconds()
        time.sleep(self.options.seconds)
        return cluster.cpu_seconds() - before

    def until_equal(self, cluster, count):
        """Seconds until the third node holds what the first does of each key."""
        began = time.monotonic()
        while True:
            held = [values(cluster.nodes[number], count) for number in (0, 2)]
            if held[0] == held[1]:
                return time.monotonic() - began

    def missing(self, node, count):
        return sum(value is None for value in values(node, count))


def values(node, count, batch=1000):
    """What a node itself holds of each key."""
    client, found = node.client(), []
    for start in range(0, count, batch):
        keys = range(start, min(start + batch, count))
        client.socket.sendall(b"".join(client.encode("GETVERSIONS", KEY % key, "LOCAL") for key in keys))
        for _ in keys:
            _, versions = client.read()
            found.append(versions[0] if versions else None)
    client.close()
    return found


def owners(cluster):
    """Every partition with each of its owners."""
    client = cluster.client()
    rows = [fields(row) for row in client.call("RING", "MAP")]
    client.close()
    return {(row["partition"], owner) for row in rows for owner in row["owners"]}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=os.path.join(HERE, "..", "target", "release", "dynamo"))
    parser.add_argument("--seconds", type=float, default=5.0, help="of load before a change")
    parser.add_argument("--rate", type=float, help="SETs a second; default: half of what three nodes take")
    parser.add_argument("--apart", type=float, default=60.0, help="seconds of the cut")
    parser.add_argument("--rounds", type=int, default=1, help="how often each row is run")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--workers", type=int, default=0, help="of each node; 0: as shipped")
    parser.add_argument("--rows", default="", help="comma separated; default all of: " + ", ".join(ROWS))
    parser.add_argument("--quick", action="store_true", help="a smoke test: 1 s, 20,000 keys")
    parser.add_argument("--json")
    parser.add_argument("--directory")
    options = parser.parse_args()
    if options.quick:
        options.seconds, options.apart, options.keys = 1.0, 2.0, 20_000
    options.rows = [row for row in options.rows.split(",") if row] or ROWS
    unknown = [row for row in options.rows if row not in ROWS]
    if unknown:
        parser.error("no such row: " + ", ".join(unknown))
    version = subprocess.run([options.binary, "--version"], capture_output=True, text=True).stdout
    print("%s, %d cores, %d-byte values, %d keys, N=3 R=2 W=2"
          % (version.strip(), os.cpu_count(), VALUE_BYTES, options.keys))
    bench = Bench(options)
    bench.run()
    if options.json:
        with open(options.json, "w") as file:
            json.dump(bench.rows, file, indent=1)
    sys.exit(0 if all(row["holds"] is not False for row in bench.rows) else 1)


if __name__ == "__main__":
    main()
