"""A cluster with one host for each node, and clients that record the outcome of every request."""

import contextlib
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from cluster import fields
from network import Network
from servers import Client, Server

PEER_PORT = 30000
KEYS = 2000


class Node:
    """A server on a host. Its clients connect from the same host, so faults affect only the links between nodes."""

    def __init__(self, binary: str, network: Network, number: int, settings: Sequence[str], seed: str = "") -> None:
        self.binary, self.host = os.path.abspath(binary), network.hosts[number]
        command = [self.binary, "server", "--port", "{port}", "--data-dir", "{dir}/data"]
        command += ["--seed", seed or f"{network.hosts[0].address}:{PEER_PORT}"] if number else ["--found"]
        common = [f"peer.bind={self.host.address}", f"peer.port={PEER_PORT}", "peer.secret=" + "5f" * 16]
        for setting in (*common, f"node.name=n{number + 1}", *settings):
            command += ["--set", setting]
        self.server = Server(f"n{number + 1}", command)

    def start(self) -> None:
        with self.host.entered():
            self.server.start()

    def connect(self) -> Client:
        with self.host.entered():
            return Client(self.server.port, timeout=10.0)

    def is_ready(self, members: int) -> bool:
        with contextlib.closing(self.connect()) as client:
            status = fields(client.call("RING", "STATUS"))
        is_complete = status["members"] == status["reachable"] == members
        return bool(is_complete and status["change"] == b"none" and status["partitions_lacking_data"] == 0)

    def doctor(self) -> str:
        with self.host.entered():
            command = [self.binary, "admin", "--addr", f"127.0.0.1:{self.server.port}", "doctor"]
            return subprocess.run(command, capture_output=True, text=True, timeout=60).stdout


class Deployment:
    def __init__(self, binary: str, settings: Sequence[Sequence[str]], seed: str = "") -> None:
        """Prepares one node for each list of settings. `seed` is another address of the first."""
        self.network = Network(len(settings))
        self.nodes = [Node(binary, self.network, number, own, seed) for number, own in enumerate(settings)]

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        deadline = time.monotonic() + 120
        while not all(node.is_ready(len(self.nodes)) for node in self.nodes):
            if time.monotonic() > deadline:
                raise RuntimeError("the cluster did not form in 120 s")
            time.sleep(0.1)
        time.sleep(2)  # The owners claim their seats.

    def links_of(self, *numbers: int) -> list[tuple[int, int]]:
        """The links between these nodes and the others."""
        return [pair for pair in self.network.pairs() if (pair[0] in numbers) != (pair[1] in numbers)]

    def close(self) -> None:
        for node in self.nodes:
            node.server.close()
        self.network.close()


@dataclass
class Outcome:
    kind: str
    began: float
    ended: float
    error: str | None


# Sends requests on a connection, and passes each to the recorder with its kind.
Recorder = Callable[[str, Callable[[], object]], object]
Work = Callable[[Client, random.Random, Recorder], None]


def write(client: Client, chance: random.Random, record: Recorder) -> None:
    record("write", lambda: client.call("SET", f"key:{chance.randrange(KEYS)}", chance.randbytes(64)))


def write_and_read(client: Client, chance: random.Random, record: Recorder) -> None:
    write(client, chance, record)
    record("read", lambda: client.call("GET", f"key:{chance.randrange(KEYS)}"))


class Clients:
    """Connections that each repeat one piece of work, with a pause. They reconnect, but never retry a request."""

    def __init__(self, work: Work, pause: float = 0.02, quorum: Sequence[str] = ()) -> None:
        self.work, self.pause, self.quorum = work, pause, quorum
        self.outcomes: list[Outcome] = []
        self.stop = threading.Event()

    @contextlib.contextmanager
    def running(self, nodes: Sequence[Node], each: int = 4) -> Iterator[None]:
        threads = [threading.Thread(target=self.run, args=pair) for pair in enumerate([*nodes] * each)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self.stop.set()
            for thread in threads:
                thread.join()

    def run(self, seed: int, node: Node) -> None:
        chance = random.Random(seed)
        while not self.stop.is_set():
            try:
                with contextlib.closing(node.connect()) as client:
                    if self.quorum:
                        client.call("QUORUM", *self.quorum)
                    while not self.stop.wait(self.pause):
                        self.work(client, chance, self.record)
            except OSError:
                time.sleep(0.1)

    def record(self, kind: str, request: Callable[[], object]) -> object:
        """Returns the reply, or None after an error reply."""
        began, reply, error = time.monotonic(), None, None
        try:
            reply = request()
        except RuntimeError as refusal:
            error = str(refusal).split()[0]
        except OSError:
            error = "disconnected"
            raise
        finally:
            self.outcomes.append(Outcome(kind, began, time.monotonic(), error))
        return reply

    def of(self, kind: str, since: float = 0.0, until: float = float("inf")) -> list[Outcome]:
        return [one for one in self.outcomes if one.kind == kind and since <= one.began < until]
