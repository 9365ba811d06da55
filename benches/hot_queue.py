"""The rate of BRPOP on one list in a healthy cluster of three nodes, on loopback. faults.py reports it."""

import argparse
import contextlib
import itertools
import selectors
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass

from cluster import Cluster, fields
from servers import Client

ROUNDS = 3
BACKLOG = 30_000


@dataclass
class Shape:
    consumers: int
    # Without producers, the consumers work off a backlog.
    producers: int
    uses_seat: bool

    def __str__(self) -> str:
        source = f"{self.producers} producers" if self.producers else "a backlog"
        return f"{self.consumers} consumers, {source}, {'all nodes' if self.uses_seat else 'not at the seat'}"


SHAPES = [Shape(1, 0, False), Shape(48, 0, False), Shape(48, 0, True), Shape(48, 6, False), Shape(48, 6, True)]


def sample(cluster: Cluster, shape: Shape, key: str, seconds: float) -> float:
    with contextlib.closing(cluster.client()) as client:
        for _ in range(0 if shape.producers else BACKLOG // 1000):
            client.call("LPUSH", key, *range(1000))
        seat = fields(client.call("RING", "EXPLAIN", key))["seat"].decode()
    nodes = itertools.cycle(node for node in cluster.nodes if shape.uses_seat or node.name != seat)
    pop, push = Client.encode("BRPOP", key, 1), Client.encode("LPUSH", key, "job")
    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        began, pops = time.monotonic(), 0
        for request in [pop] * shape.consumers + [push] * shape.producers:
            client = stack.enter_context(contextlib.closing(next(nodes).client()))
            selector.register(client.socket, selectors.EVENT_READ, (client, request))
            client.socket.sendall(request)
        while time.monotonic() < began + seconds and pops < BACKLOG:
            for ready, _ in selector.select(seconds):
                client, request = ready.data
                pops += isinstance(client.read(), list)
                client.socket.sendall(request)
        return pops / (time.monotonic() - began)


def rates(binaries: Sequence[str], shape: Shape, seconds: float) -> list[float]:
    """The median rate of each build. They take turns."""
    with contextlib.ExitStack() as stack:
        options = [argparse.Namespace(binary=binary, workers=0, directory=None) for binary in binaries]
        clusters = [stack.enter_context(contextlib.closing(Cluster(one, 3, "fjall-everysec"))) for one in options]
        time.sleep(2)  # The owners claim their seats.
        rounds = [[sample(one, shape, f"queue:{n}", seconds / ROUNDS) for one in clusters] for n in range(ROUNDS)]
    return [statistics.median(samples) for samples in zip(*rounds, strict=True)]
