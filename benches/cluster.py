#!/usr/bin/env python3
"""Measures clusters of this server on one machine, client included, and prints one table.

    benches/cluster.py --binary target/release/dynamo
    benches/cluster.py --quick --rows set-p1,detection

CPU is user + system time of all nodes together per operation. The row `cluster-port` compares a cluster client with a
client of one node, on three nodes with the memory engine and with 50 connections.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from load import CONNECTIONS, KEY, VALUE_BYTES, Generator, fill, median, percentile  # noqa: E402
from servers import Client, Server, free_port, tool  # noqa: E402

HERE = os.path.dirname(os.path.abspath(__file__))

# Seconds between two small requests while a large one is under way.
PACE = 0.002

LOAD_ROWS = ["set-p1", "get-p1"]
# Beside a plain SET at pipeline 16.
BESIDE_SET = ["incr", "sadd", "zadd", "lpush"]
OTHER_ROWS = ["set-p1-batch", "everysec", *BESIDE_SET, "detection", "non-owner", "large", "cluster-port"]


class Cluster:
    """Several nodes as one; to a load generator, a server on the first node's port."""

    def __init__(self, options, count, engine="memory", has_cluster_ports=False):
        self.name, self.nodes = "%d nodes, %s" % (count, engine), []
        self.options, self.engine, self.seed = options, engine, None
        self.has_cluster_ports, self.cluster_ports = has_cluster_ports, []
        for _ in range(count):
            self.prepare()
        try:
            for node in self.nodes:
                node.start()
            self.until_whole(range(count))
        except BaseException:
            self.close()
            raise

    def prepare(self):
        """One more node, not started yet; it joins the first."""
        peer, number = free_port(), len(self.nodes) + 1
        engine, _, durability = self.engine.partition("-")
        command = [os.path.abspath(self.options.binary), "server", "--port", "{port}",
                   "--data-dir", "{dir}/data", "--set", "storage.engine=" + engine,
                   "--set", "peer.port=%d" % peer, "--set", "http.enabled=false",
                   "--set", "node.name=n%d" % number, "--allow-faults"]
        if durability:
            command += ["--set", "storage.durability=" + durability]
        cluster_port = free_port()
        command += ["--set", "client.cluster_port=%d" % cluster_port] if self.has_cluster_ports else []
        self.cluster_ports.append(cluster_port)
        if self.options.workers:
            command += ["--set", "node.workers=%d" % self.options.workers]
        command += ["--found"] if self.seed is None else ["--seed", "127.0.0.1:%d" % self.seed]
        self.seed = self.seed or peer
        node = Server("n%d" % number, command, drains=engine == "fjall", root=self.options.directory)
        self.nodes.append(node)
        return node

    @property
    def port(self):
        return self.nodes[0].port

    def client(self):
        return self.nodes[0].client()

    def cpu_seconds(self):
        return sum(node.cpu_seconds() for node in self.nodes)

    def schedule(self, policy):
        """As if the nodes had been started by chrt (docs/internals/decisions.md#23-the-scheduling-policy)."""
        for node in self.nodes:
            for thread in os.listdir("/proc/%d/task" % node.process.pid):
                os.sched_setscheduler(int(thread), policy, os.sched_param(0))

    def drain(self):
        return max(node.drain() for node in self.nodes)

    def peer_bytes(self):
        """Bytes that the nodes have sent on the connections to each other that stand now."""
        clients = {node.port for node in self.nodes}
        found = subprocess.run(["ss", "-tinpOH"], capture_output=True, text=True, check=True).stdout
        total = 0
        for line in found.splitlines():
            if not any("pid=%d," % node.process.pid in line for node in self.nodes):
                continue
            ours, theirs = (int(end.rsplit(":", 1)[1]) for end in line.split()[3:5])
            if ours not in clients and theirs not in clients:
                total += sum(int(word[len("bytes_sent:"):]) for word in line.split()
                             if word.startswith("bytes_sent:"))
        return total

    def until_whole(self, running, seconds=60.0):
        """Every one of these reaches all members of the cluster."""
        deadline = time.monotonic() + seconds
        for number in running:
            client = self.nodes[number].client()
            while True:
                status = fields(client.call("RING", "STATUS"))
                if status["members"] == status["reachable"] == len(self.nodes):
                    break
                if time.monotonic() > deadline:
                    raise RuntimeError("no cluster after %d s: %r" % (seconds, status))
                time.sleep(0.02)
            client.close()

    def close(self):
        for node in self.nodes:
            node.close()


class ClusterGenerator(Generator):
    def target(self, server):
        return ["--cluster", "-p", str(server.cluster_ports[0])]


def fields(flat):
    """A map in RESP2."""
    return {flat[at].decode(): flat[at + 1] for at in range(0, len(flat) - 1, 2)}


class Bench:
    def __init__(self, options):
        self.options, self.rows = options, []
        self.generator = Generator(options.benchmark, options.keys, options.seconds)

    def say(self, row, value, unit, figure, holds):
        self.rows.append({"row": row, "value": value, "unit": unit, "figure": figure, "holds": holds})
        verdict = {True: "holds", False: "MISSED", None: ""}[holds]
        print("%-28s %12.2f %-12s %-10s %s" % (row, value, unit, figure, verdict), flush=True)

    def run(self):
        wanted = self.options.rows
        three = [row for row in wanted if row in LOAD_ROWS + ["set-p1-batch", "everysec", *BESIDE_SET, "large"]]
        if three:
            cluster = Cluster(self.options, 3)
            try:
                fill(cluster, self.options.keys)
                self.three(cluster, three)
            finally:
                cluster.close()
        if "cluster-port" in wanted:
            cluster = Cluster(self.options, 3, has_cluster_ports=True)
            try:
                self.cluster_port(cluster)
            finally:
                cluster.close()
        for row in ("non-owner", "detection"):
            if row in wanted:
                cluster = Cluster(self.options, 5)
                try:
                    getattr(self, row.replace("-", "_"))(cluster)
                finally:
                    cluster.close()

    def three(self, cluster, rows):
        for row in rows:
            if row in LOAD_ROWS:
                test, _, depth = row.partition("-p")
                self.load(cluster, row, test, int(depth))
            elif row == "set-p1-batch":
                cluster.schedule(os.SCHED_BATCH)
                self.load(cluster, row, "set", 1)
                cluster.schedule(os.SCHED_OTHER)
            elif row in BESIDE_SET:
                self.beside(row, [(cluster, row, 16), (cluster, "set", 16)])
            elif row == "everysec":
                other = Cluster(self.options, 3, "fjall-everysec")
                try:
                    fill(other, self.options.keys)
                    other.drain()
                    self.beside(row, [(other, "set", 16), (cluster, "set", 16)])
                finally:
                    other.close()
            else:
                self.large(cluster)

    def load(self, cluster, row, test, depth):
        ours = [self.generator.sample(cluster, test, depth) for _ in range(self.options.rounds)]
        self.say(row, median([sample.rate for sample in ours]) / 1000, "thousand/s", "", None)
        self.say(row + " CPU", median([sample.cpu_us for sample in ours]), "us/op", "", None)
        self.say(row + " p99", median([sample.p99_ms for sample in ours]), "ms", "", None)

    def beside(self, row, pair):
        """The median of the ratios of two loads that take turns."""
        ratios = []
        for _ in range(self.options.rounds):
            one, other = (self.generator.sample(*load).rate for load in pair)
            ratios.append(one / other)
        self.say(row, median(ratios), "ratio", "", None)

    def cluster_port(self, cluster):
        """The same load from a cluster client, and through the ordinary port of one node."""
        time.sleep(2.0)  # The owners claim their seats.
        direct = ClusterGenerator(self.options.benchmark, self.options.keys, self.options.seconds)
        for test, depth in (("set", 1), ("set", 16), ("get", 1), ("get", 16)):
            pairs = [[generator.sample(cluster, test, depth) for generator in (direct, self.generator)]
                     for _ in range(self.options.rounds)]
            row = "cluster-port %s-p%d" % (test, depth)
            self.say(row, median([one.rate / other.rate for one, other in pairs]), "ratio", "", None)
            self.say(row + " CPU", median([one.cpu_us / other.cpu_us for one, other in pairs]), "ratio", "", None)

    def detection(self, cluster):
        """From the kill of a node under traffic until another seats each of its partitions."""
        stop, writer = threading.Event(), None
        writer = threading.Thread(target=writes, args=(cluster.nodes[1].port, stop))
        writer.start()
        client = cluster.nodes[1].client()
        time.sleep(0.5)
        began = time.monotonic()
        cluster.nodes[0].kill()
        while True:
            seats = {fields(one)["seat"] for one in client.call("RING", "MAP")}
            if b"n1" not in seats or time.monotonic() - began > 10:
                break
        took = (time.monotonic() - began) * 1000
        stop.set()
        writer.join()
        client.close()
        self.say("detection", took, "ms", "< 500", took < 500)

    def non_owner(self, cluster):
        """The mean time of GET and SET at an owner of the key, and at a node that is none."""
        names = {b"n%d" % (number + 1): number for number in range(5)}
        for command in ("SET", "GET"):
            times = {True: [], False: []}
            clients = [node.client() for node in cluster.nodes]
            for turn in range(self.options.requests):
                key = KEY % (turn % 500)
                if turn < 500:
                    clients[0].call("SET", key, b"x" * VALUE_BYTES)
                owners = {names[name] for name in clients[0].call("RING", "OWNERS", key)}
                number = turn % 5
                words = (command, key) + ((b"y" * VALUE_BYTES,) if command == "SET" else ())
                began = time.perf_counter()
                clients[number].call(*words)
                times[number in owners].append((time.perf_counter() - began) * 1e6)
            for client in clients:
                client.close()
            owner, other = (sum(times[kind]) / len(times[kind]) for kind in (True, False))
            self.say("non-owner: %s at an owner" % command, owner, "us", "", None)
            self.say("non-owner: %s" % command, other / owner, "times", "< 2", other / owner < 2)

    def large(self, cluster):
        """p99 of PINGs and of small SETs all over the ring while 100 MB travel. One of each is due every
        PACE seconds, on a connection of its own, and timed from when it was due: a stall counts for all
        that it holds up."""
        found, done, began = {"PING": [], "SET": []}, threading.Event(), threading.Event()
        refused = []

        def small(kind, node):
            other, turn = node.client(), 0
            start = time.perf_counter()
            while not done.is_set():
                due = start + turn * PACE
                time.sleep(max(0.0, due - time.perf_counter()))
                turn += 1
                try:
                    other.call(*(("PING",) if kind == "PING" else ("SET", "small:%d" % turn, "x")))
                except RuntimeError as error:
                    refused.append(str(error))
                if began.is_set():
                    found[kind].append((time.perf_counter() - due) * 1000)
            other.close()

        value, took = random.Random(7).randbytes(1 << 20) * 100, []
        threads = [threading.Thread(target=small, args=(kind, cluster.nodes[0])) for kind in found]
        for thread in threads:
            thread.start()
        try:
            for turn in range(max(self.options.rounds, 3)):
                client = cluster.nodes[turn % len(cluster.nodes)].client()
                client.call("QUORUM", "TIMEOUT", "60000")
                # Made before: it would hold up this process, and the requests that are timed.
                request = client.encode("SET", "large:%d" % turn, value)
                began.set()
                start = time.perf_counter()
                client.socket.sendall(request)
                client.read()
                took.append(time.perf_counter() - start)
                began.clear()
                try:
                    client.call("DEL", "large:%d" % turn)
                except RuntimeError as error:
                    refused.append(str(error))
                client.close()
        finally:
            done.set()
            for thread in threads:
                thread.join()
        self.say("large: 100 MB in", median(took) * 1000, "ms", "", None)
        self.say("large: others refused", len(refused), "requests", "0", not refused)
        for text in sorted(set(refused)):
            print("  " + text)
        for command, times in found.items():
            tail = percentile(times, 0.99)
            self.say("large: p99 of " + command, tail, "ms", "< 20", tail < 20)
            self.say("large: longest " + command, max(times), "ms", "", None)


def writes(port, stop):
    """SETs one after the other."""
    client, turn = None, 0
    while not stop.is_set():
        turn += 1
        try:
            client = client or Client(port, timeout=5.0)
            client.call("SET", b"w:%d:%d" % (threading.get_ident() % 10007, turn % 5000), b"x" * VALUE_BYTES)
        except (OSError, RuntimeError, ConnectionError) as error:
            if not isinstance(error, RuntimeError):
                client = None


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default=os.path.join(HERE, "..", "target", "release", "dynamo"))
    parser.add_argument("--benchmark", default=tool("redis-benchmark") or "redis-benchmark")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each run")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--workers", type=int, default=0, help="of each node; 0: as shipped")
    parser.add_argument("--rows", default="", help="comma separated; default all of:\n"
                        + ", ".join(LOAD_ROWS + OTHER_ROWS))
    parser.add_argument("--quick", action="store_true", help="a smoke test: 1 s, 1 round, 20,000 keys")
    parser.add_argument("--directory", default=None, help="where the nodes keep their data")
    parser.add_argument("--json", default=None, metavar="FILE", help="every row, as JSON")
    options = parser.parse_args()
    options.requests = 10_000
    if options.quick:
        options.seconds, options.rounds, options.keys = 1.0, 1, 20_000
        options.requests = 2_000
    options.rows = [row for row in options.rows.split(",") if row] or LOAD_ROWS + OTHER_ROWS
    unknown = [row for row in options.rows if row not in LOAD_ROWS + OTHER_ROWS]
    if unknown:
        parser.error("no such row: " + ", ".join(unknown))
    return options


def main():
    options = arguments()
    version = subprocess.run([options.binary, "--version"], capture_output=True, text=True).stdout
    print("%s, %d cores, %d connections, %d-byte values, %d keys, N=3 R=2 W=2"
          % (version.strip(), os.cpu_count(), CONNECTIONS, VALUE_BYTES, options.keys))
    bench = Bench(options)
    bench.run()
    if options.json:
        with open(options.json, "w") as file:
            json.dump(bench.rows, file, indent=1)
    sys.exit(0 if all(row["holds"] is not False for row in bench.rows) else 1)


if __name__ == "__main__":
    main()
