"""A cluster of real node processes on this machine, with default settings."""

import itertools
import os
import re
import signal
import time

from differential.resp import Connection, parse
from node import COMPANION_PORTS, Node, NodeFailed, free_port

PEER_PORT_OFFSET = COMPANION_PORTS[-1]
# An impaired node takes its seats back after at most 160 s.
SETTLE_TIMEOUT_S = 180
KEY_NUMBERS = itertools.count()


class Member(Node):
    """A node that creates a cluster, or joins the cluster of `seed`."""

    def __init__(self, binary, engine, name, port, seed, has_cluster_port=False):
        super().__init__(binary, engine)
        self.name, self.port, self.seed = name, port, seed
        self.cluster_port = free_port() if has_cluster_port else None
        self.replica_port = None
        self.settings: dict[str, object] = {}

    def command(self):
        entry = ["--seed", f"127.0.0.1:{self.seed.port + PEER_PORT_OFFSET}"] if self.seed else ["--found"]
        if self.cluster_port:
            entry += ["--set", f"client.cluster_port={self.cluster_port}"]
        if self.replica_port:
            entry += ["--set", f"client.replica_port={self.replica_port}"]
        entry += [f"--set={name}={value}" for name, value in self.settings.items()]
        return [*super().command(), "--set", f"node.name={self.name}", "--allow-faults", *entry]

    def kill(self):
        os.kill(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def call(self, *words):
        connection = Connection(self.port)
        try:
            reply = parse(connection.call(*words))
        finally:
            connection.close()
        if reply.kind in "-x":
            raise NodeFailed(f"{self.name} answered {' '.join(words)} with {reply.text!r}")
        return reply

    def is_settled(self, size):
        """True if this node reaches all members, the layout is final, and each first owner is the seat. Under
        transactions across partitions, the node on which the seats have gathered is the seat instead. With one
        partition, any owner is."""
        status = fields(self.call("RING", "STATUS"))
        if not int(status["members"].text) == int(status["reachable"].text) == size:
            return False
        if status["change"].text != b"none":
            return False
        rows = [fields(row) for row in self.call("RING", "MAP").items]
        if len(rows) == 1:
            return rows[0]["seat"].text in [owner.text for owner in rows[0]["owners"].items]
        first_owners = {row["owners"].items[0].text for row in rows}
        gathered = re.search(rb"^seats_gathered_on:(\S+)", self.call("INFO", "dynamo").text, re.MULTILINE)
        seats = [gathered[1] if gathered else row["owners"].items[0].text for row in rows]
        return len(first_owners) == min(size, len(rows)) and seats == [row["seat"].text for row in rows]


def fields(reply):
    return {name.text.decode(): value for name, value in reply.pairs()}


class Cluster:
    """Use it in a `with` statement, or call `start` and `close`."""

    def __init__(self, binary, size, engine="fjall", has_cluster_ports=False):
        first_port = free_port(size)
        self.nodes = []
        for number in range(size):
            seed = self.nodes[0] if self.nodes else None
            self.nodes.append(Member(binary, engine, f"n{number + 1}", first_port + number, seed, has_cluster_ports))
        self.ports = [node.port for node in self.nodes]

    def start(self):
        try:
            for node in self.nodes:
                node.start()
            self.settle()
        except BaseException:
            print(self.logs(), flush=True)
            self.close()
            raise
        return self

    def settle(self):
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while not all(node.is_settled(len(self.nodes)) for node in self.nodes):
            if time.monotonic() > deadline:
                raise NodeFailed(f"the cluster did not settle within {SETTLE_TIMEOUT_S} s")
            time.sleep(0.2)

    def key_at(self, prefix: str, seat: Member, avoiding: Member | None = None) -> str:
        """A fresh key with a hash tag. Its first owner is `seat`, and `avoiding` is not among its owners."""
        for number in itertools.islice(KEY_NUMBERS, 10_000):
            key = f"{prefix}{{{number}}}"
            owners = [owner.text.decode() for owner in seat.call("RING", "OWNERS", key).items]
            if owners[0] == seat.name and not (avoiding and avoiding.name in owners):
                return key
        raise NodeFailed(f"{seat.name} is the first owner of no such key")

    def partition(self, minority):
        """Cuts all links between the first `minority` nodes and the others."""
        left, right = self.nodes[:minority], self.nodes[minority:]
        for side, others in (left, right), (right, left):
            for node in side:
                node.call("RING", "CUT", *(other.name for other in others))

    def heal(self):
        for node in self.nodes:
            node.call("RING", "CUT")

    def logs(self):
        return "\n".join(f"the last lines of {node.name}'s log:\n{node.log_tail()}" for node in self.nodes)

    def close(self):
        for node in self.nodes:
            # A graceful stop would hand seats over to nodes that are about to stop too.
            if node.process is not None and node.process.poll() is None:
                node.kill()
            node.stop()

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.close()
