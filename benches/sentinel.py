"""The same writers against dynamo and against Valkey with Sentinel, while the first of three hosts fails.

Each host has one writer, which sets new keys and never repeats a request. With Valkey it asks its host's Sentinel for
the primary after every error. With dynamo it uses its host's node.
"""

import contextlib
import itertools
import socket
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from deployment import Deployment, Node
from outages import inflict, wait_until
from servers import Client, Server, tool

# Sentinel's default is 30 s. It pings once a second, so much less than this causes needless failovers.
DOWN_AFTER_MS = 1000
CLIENT_TIMEOUT_SECONDS = 2.0
OUTAGE_SECONDS = 5

Connect = Callable[[Node], Client]


class HostClient(Client):
    """A client on a node's host, connected to any host."""

    def __init__(self, node: Node, address: str, port: int) -> None:
        with node.host.entered():
            self.socket = socket.create_connection((address, port), timeout=CLIENT_TIMEOUT_SECONDS)
        self.file = self.socket.makefile("rb")


@dataclass
class Writer:
    node: Node
    errors: int = 0
    acknowledged: dict[str, float] = field(default_factory=dict)

    def run(self, connect: Connect, stop: threading.Event) -> None:
        numbers = itertools.count()
        while not stop.is_set():
            try:
                with contextlib.closing(connect(self.node)) as client:
                    while not stop.wait(0.005):
                        key = f"{self.node.host.address}:{next(numbers)}"
                        client.call("SET", key, 1)
                        self.acknowledged[key] = time.monotonic()
            except (OSError, RuntimeError):
                self.errors += 1
                time.sleep(0.1)


@dataclass
class Result:
    # These two concern the writers of the healthy hosts.
    errors: int
    seconds_without_writes: float
    lost: int


def measure(cluster: Deployment, connect: Connect, fault: str) -> Result:
    writers, stop = [Writer(node) for node in cluster.nodes], threading.Event()
    with contextlib.ExitStack() as stack:
        for writer in writers:
            thread = threading.Thread(target=writer.run, args=(connect, stop))
            thread.start()
            stack.callback(thread.join)
        stack.callback(stop.set)
        began = time.monotonic()
        time.sleep(1)
        inflict(cluster, fault, OUTAGE_SECONDS)
        time.sleep(3)
        ended = time.monotonic()
    keys = [key for writer in writers for key in writer.acknowledged]
    with contextlib.closing(connect(cluster.nodes[1])) as client:
        lost = len(keys) - client.call("EXISTS", *keys)
    times = [[began, *writer.acknowledged.values(), ended] for writer in writers[1:]]
    gap = max(later - earlier for each in times for earlier, later in itertools.pairwise(each))
    return Result(sum(writer.errors for writer in writers[1:]), gap, lost)


def dynamo(binary: str, settings: Sequence[str], fault: str) -> Result:
    with contextlib.closing(Deployment(binary, [settings] * 3)) as cluster:
        cluster.start()
        return measure(cluster, lambda node: HostClient(node, "127.0.0.1", node.server.port), fault)


def valkey(fault: str) -> Result:
    if not (binary := tool("valkey-server")):
        raise RuntimeError("valkey-server is missing: run compat/setup.py")
    sentinels: dict[Node, Server] = {}

    def ask(node: Node) -> contextlib.closing[HostClient]:
        return contextlib.closing(HostClient(node, "127.0.0.1", sentinels[node].port))

    def connect(node: Node) -> Client:
        with ask(node) as sentinel:
            address, port = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary")
        return HostClient(node, address.decode(), int(port))

    def is_ready(node: Node) -> bool:
        with ask(node) as sentinel:
            return b"slaves=2,sentinels=3" in sentinel.call("INFO", "sentinel")

    with contextlib.closing(Deployment(binary, [()] * 3)) as cluster, contextlib.ExitStack() as stack:
        primary = [cluster.nodes[0].host.address, str(cluster.nodes[0].server.port)]
        for number, node in enumerate(cluster.nodes):
            options = f"--port {node.server.port} --protected-mode no --appendonly yes --repl-diskless-sync-delay 0"
            node.server.command = [binary, *options.split(), *(["--replicaof", *primary] if number else [])]
            node.start()
        for node in cluster.nodes:
            server = sentinels[node] = Server("sentinel", [binary, "{dir}/sentinel.conf", "--sentinel"])
            stack.callback(server.close)
            Path(server.directory, "sentinel.conf").write_text(
                f"port {server.port}\nsentinel monitor primary {' '.join(primary)} 2\n"
                f"sentinel down-after-milliseconds primary {DOWN_AFTER_MS}\n"
            )
            with node.host.entered():
                server.start()
        if not wait_until(lambda: all(map(is_ready, cluster.nodes)), 60):
            raise RuntimeError("the Sentinels did not find each other in 60 s")
        return measure(cluster, connect, fault)
