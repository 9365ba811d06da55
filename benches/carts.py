"""The Dynamo paper's shopping cart on five default nodes, while two are killed or cut off. faults.py reports it.

The client is redis-py with its retries turned off, so that every failure counts. Each update adds a new item.
"""

import contextlib
import itertools
import random
import site
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from importlib import import_module
from typing import Any

from applications import COMPAT, require_job_libraries
from cluster import fields
from deployment import Deployment, Node, Outcome
from peers import wait_until

CARTS = [f"cart:{number}" for number in range(500)]
PAUSE_S = 0.01
TIMEOUT_S = 60


@dataclass
class Request(Outcome):
    side_size: int
    has_owner: bool  # On its side.


def reachable(node: Node) -> int:
    with contextlib.closing(node.connect()) as client:
        return int(fields(client.call("RING", "STATUS"))["reachable"])


def merge(siblings: Sequence[bytes]) -> set[bytes]:
    return {item for sibling in siblings for item in sibling.split()}


class Shop:
    def __init__(self, cluster: Deployment) -> None:
        require_job_libraries("python")
        site.addsitedir(str(next(COMPAT.glob("venv/lib/*/site-packages"))))
        self.redis, self.cluster = import_module("redis"), cluster
        self.added = {cart: set[bytes]() for cart in CARTS}
        self.items = itertools.count()
        with contextlib.closing(cluster.nodes[0].connect()) as client:
            client.call("POLICY", "SET", "cart:", "SIBLINGS")
            self.owners = {cart: fields(client.call("RING", "EXPLAIN", cart))["owners"] for cart in CARTS}

    @contextlib.contextmanager
    def connect(self, node: Node) -> Iterator[Any]:
        never = self.redis.retry.Retry(self.redis.backoff.NoBackoff(), 0)
        with node.host.entered(), self.redis.Redis("127.0.0.1", node.server.port, retry=never) as client:
            yield client

    def add_items(self, node: Node, side: Sequence[Node], stop: threading.Event) -> list[Request]:
        requests = list[Request]()

        def send(kind: str, command: str, cart: str, *arguments: bytes) -> Any:
            began, reply, error = time.monotonic(), None, None
            try:
                reply = client.execute_command(command, cart, *arguments)
            except self.redis.RedisError as failure:
                error = str(failure)
            has_owner = any(one.server.name.encode() in self.owners[cart] for one in side)
            requests.append(Request(kind, began, time.monotonic(), error, len(side), has_owner))
            return reply

        with self.connect(node) as client:
            while not stop.wait(PAUSE_S):
                cart, item = random.choice(CARTS), b"%d" % next(self.items)
                # The empty context replaces nothing, so a client can add to a cart that it cannot read.
                context, siblings = send("read", "GETVERSIONS", cart) or (b"", [])
                if send("write", "PUTCTX", cart, context, b" ".join(merge(siblings) | {item})) is not None:
                    self.added[cart].add(item)
        return requests

    def lose(self, pair: tuple[int, int], is_split: bool, seconds: float) -> list[Request]:
        """Adds items throughout an outage. Returns the requests from its detection, at time 0, to its end."""
        nodes, network, stop = self.cluster.nodes, self.cluster.network, threading.Event()
        two = [nodes[number] for number in pair]
        three = [node for node in nodes if node not in two]
        sides = {node: side for side in ([three, two] if is_split else [three]) for node in side}
        killed = [] if is_split else two
        with ThreadPoolExecutor(len(sides)) as pool:
            clients = [pool.submit(self.add_items, node, side, stop) for node, side in sides.items()]
            try:
                time.sleep(0.5)
                network.set_loss(self.cluster.links_of(*pair), int(is_split))
                for node in killed:
                    node.server.kill()
                wait_until(lambda: all(reachable(one) == len(sides[one]) for one in sides), "detection", TIMEOUT_S)
                detected = time.monotonic()
                time.sleep(seconds)
                ended = time.monotonic()
                network.set_loss(network.pairs(), 0)
                for node in killed:
                    node.start()
                wait_until(lambda: all(one.is_ready(len(nodes)) for one in nodes), "the nodes return", TIMEOUT_S)
            finally:
                stop.set()
        requests = [one for client in clients for one in client.result() if detected <= one.began < ended]
        # A later answer may have needed the nodes that returned.
        requests = [one for one in requests if one.error or one.ended < ended]
        return [replace(one, began=one.began - detected, ended=one.ended - detected) for one in requests]

    def missing_items(self, node: Node) -> set[bytes]:
        with self.connect(node) as client:
            pipeline = client.pipeline(transaction=False)
            for cart in CARTS:
                pipeline.execute_command("GETVERSIONS", cart)
            found = [merge(one[1] if isinstance(one, list) else []) for one in pipeline.execute(raise_on_error=False)]
        return {item for cart, items in zip(CARTS, found, strict=True) for item in self.added[cart] - items}

    def wait_for_items(self) -> set[bytes]:
        """Returns the acknowledged items that some node never shows. Reads can be stale until the hints arrive."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            missing = {item for node in self.cluster.nodes for item in self.missing_items(node)}
            if not missing or time.monotonic() > deadline:
                return missing
            time.sleep(1)
