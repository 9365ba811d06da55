"""Rows of faults.py for local writes: two sites of two nodes, 80 ms apart, with N = 4."""

import collections
import contextlib
import itertools
import random
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from cluster import fields
from deployment import Clients, Deployment, Node, Recorder, write_and_read
from load import percentile
from servers import Client

ROUND_TRIP_MS = 80
COUNTERS = [f"count:{number}" for number in range(20)]
CONTESTED = ["hot:value", "cart:hot"]
PIPELINE = 25
CATCH_UP_SECONDS = 10

# Takes a figure, its target, and whether the target is met.
Report = Callable[[str, str, bool], None]


@contextlib.contextmanager
def deploy(binary: str, *settings: str) -> Iterator[Deployment]:
    """Starts the sites without a delay. All keys are local."""
    nodes = [[f"node.zone={zone}", "cluster.n=4", *settings] for zone in ("east", "east", "west", "west")]
    with contextlib.closing(Deployment(binary, nodes)) as cluster:
        cluster.start()
        for prefix, conflict in ("", "LWW"), ("cart:", "SIBLINGS"):
            ask(cluster.nodes[0], "POLICY", "SET", prefix, conflict, "R", "1", "W", "1", "WRITES", "LOCAL")
        time.sleep(2)
        yield cluster


def ask(node: Node, *words: str) -> Any:
    with contextlib.closing(node.connect()) as client:
        return client.call(*words)


def separate(cluster: Deployment, round_trip_ms: int = ROUND_TRIP_MS) -> None:
    cluster.network.set_round_trip(cluster.links_of(0, 1), round_trip_ms / 1000)
    time.sleep(0.5)


def lags(nodes: Sequence[Node]) -> tuple[float, int]:
    """The seconds and bytes by which the other site is behind these nodes."""
    rows = [fields(ask(node, "RING", "LAG")[0]) for node in nodes]
    return max(row["age_ms"] for row in rows) / 1000, sum(row["bytes"] for row in rows)


def own_copies(node: Node, keys: Sequence[str]) -> list[list[bytes]]:
    """The siblings of each key on this node. Reading them repairs nothing."""
    copies: list[list[bytes]] = []
    with contextlib.closing(node.connect()) as client:
        for start in range(0, len(keys), 500):
            batch = keys[start : start + 500]
            client.socket.sendall(b"".join(Client.encode("GETVERSIONS", key, "LOCAL") for key in batch))
            copies += [sorted(client.read()[1]) for _ in batch]
    return copies


def latency(binary: str, seconds: float, report: Report) -> None:
    times: dict[tuple[str, int], list[float]] = collections.defaultdict(list)
    errors = 0
    with deploy(binary) as cluster:
        # The turns alternate, so that other load on the machine affects both alike.
        for round_trip_ms in (0, ROUND_TRIP_MS) * 2:
            separate(cluster, round_trip_ms)
            clients = Clients(write_and_read, pause=0.01)
            with clients.running(cluster.nodes, each=2):
                time.sleep(0.3 * seconds)
            for one in clients.outcomes:
                times[one.kind, round_trip_ms].append((one.ended - one.began) * 1000)
                errors += bool(one.error)
        for kind in ("write", "read"):
            near, far = (percentile(times[kind, ms], 0.99) for ms in (0, ROUND_TRIP_MS))
            text = f"p99 of {kind}s: {far:.2f} ms, and {near:.2f} ms without delay, {errors} errors"
            report(text, "within twice", far <= 2 * near and not errors)
        visibility(cluster, max(10, int(5 * seconds)), report)


def visibility(cluster: Deployment, count: int, report: Report) -> None:
    delays, waits = [], []
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(contextlib.closing(node.connect())) for node in cluster.nodes]
        for number in range(count):
            writer, reader, key = clients[number % 4], clients[(number + 2) % 4], f"seen:{number}"
            began = time.monotonic()
            writer.call("SET", key, 1)
            while reader.call("GET", key) is None and time.monotonic() < began + 5:
                time.sleep(0.001)
            delays.append((time.monotonic() - began) * 1000)
        for number in range(5):
            began = time.monotonic()
            clients[0].call("SET", f"seen:{number}", 2)
            if clients[0].call("WAIT", 2, 5000) < 2:
                raise RuntimeError("WAIT did not confirm a remote copy")
            waits.append((time.monotonic() - began) * 1000)
    text = f"visible in the other site after {percentile(delays, 0.5):.0f} ms, at most {max(delays):.0f} ms"
    report(text, f"{ROUND_TRIP_MS} ms", max(delays) <= ROUND_TRIP_MS)
    report(f"SET and WAIT 2 take {percentile(waits, 0.5):.0f} ms", "", True)


class Traffic:
    """Increments, reads, and pipelines of new keys. It remembers what was acknowledged."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.keys: list[str] = []
        self.increments: list[str] = []

    def work(self, client: Client, chance: random.Random, record: Recorder) -> None:
        counter = chance.choice(COUNTERS)
        if record("write", lambda: client.call("INCR", counter)) is not None:
            self.increments.append(counter)
        record("read", lambda: client.call("GET", counter))
        keys = [f"new:{next(self.numbers)}" for _ in range(PIPELINE)]
        client.socket.sendall(b"".join(Client.encode("SET", key, key.ljust(100)) for key in keys))
        self.keys.extend([key for key in keys if record("write", client.read)])

    def wrong_copies(self, node: Node) -> tuple[int, int]:
        """How many keys and how many counters of a node differ from what clients were told."""
        copies = zip(self.keys, own_copies(node, self.keys), strict=True)
        counts = collections.Counter(self.increments)
        sums = zip(counts.values(), own_copies(node, list(counts)), strict=True)
        keys = sum(copy != [key.ljust(100).encode()] for key, copy in copies)
        return keys, sum(copy != [b"%d" % count] for count, copy in sums)


def cut(binary: str, seconds: float, report: Report) -> None:
    traffic = Traffic()
    clients = Clients(traffic.work, pause=0.1)
    with deploy(binary) as cluster:
        separate(cluster)
        with clients.running(cluster.nodes, each=2):
            time.sleep(1)
            cluster.network.set_loss(cluster.links_of(0, 1), 1)
            time.sleep(6 * seconds)
            age, size = lags(cluster.nodes[:2])
            cluster.network.set_loss(cluster.links_of(0, 1), 0)
            healed = time.monotonic()
            while lags(cluster.nodes)[0] > 1 and time.monotonic() < healed + 3 * CATCH_UP_SECONDS:
                time.sleep(0.1)
        while any(lags(cluster.nodes)) and time.monotonic() < healed + 3 * CATCH_UP_SECONDS:
            time.sleep(0.05)
        # The lag is 0 once one owner in the other site has each write. Wait for the second.
        ask(cluster.nodes[0], "WAIT", "3", "9000")
        took = time.monotonic() - healed
        # Cut all links, so that nothing arrives while the copies are checked.
        cluster.network.set_loss(cluster.network.pairs(), 1)
        keys, counters = map(sum, zip(*map(traffic.wrong_copies, cluster.nodes), strict=True))
    errors = collections.Counter(one.error for one in clients.outcomes if one.error)
    slowest = max(one.ended - one.began for one in clients.outcomes) * 1000
    text = f"cut for {6 * seconds:.0f} s: {errors.total()} errors in {len(clients.outcomes)}, slowest {slowest:.0f} ms"
    report(text + (f", {dict(errors)}" if errors else ""), "none", not errors)
    report(f"lag at the heal: {age:.1f} s, {size / 1e6:.1f} MB", "the length of the cut", abs(age - 6 * seconds) < 1)
    text = f"{took:.1f} s after the heal, {keys} wrong copies of {len(traffic.keys)} keys"
    report(text, f"none within {CATCH_UP_SECONDS} s", took <= CATCH_UP_SECONDS and not keys)
    report(f"{counters} wrong counters after {len(traffic.increments)} increments", "none", not counters)


def contest(client: Client, chance: random.Random, record: Recorder) -> None:
    value = chance.randbytes(8).hex()
    words = ("DEL", CONTESTED[0]) if chance.random() < 0.3 else ("SET", CONTESTED[0], value)
    record("write", lambda: client.call(*words))
    reply = record("read", lambda: client.call("GETVERSIONS", CONTESTED[1]))
    if isinstance(reply, list):
        record("write", lambda: client.call("PUTCTX", CONTESTED[1], reply[0], value))


def hot_key(binary: str, seconds: float, report: Report) -> None:
    def records() -> list[dict[str, Any]]:
        pairs = itertools.product(cluster.nodes, CONTESTED)
        return [fields(fields(ask(node, "RING", "EXPLAIN", key))["record"]) for node, key in pairs]

    clients, seen = Clients(contest, pause=0.002), []
    with deploy(binary, "repair.forget_after_ms=3000", "repair.interval_ms=500") as cluster:
        separate(cluster)
        with clients.running(cluster.nodes[::2], each=1):
            for _ in range(20):
                time.sleep(seconds / 40)
                seen += records()
        # The DEL must see the last write of the other site.
        ask(cluster.nodes[0], "WAIT", "3", "9000")
        ask(cluster.nodes[0], "DEL", *CONTESTED)
        deleted = time.monotonic()
        while (left := sum(bool(it["history"]) for it in records())) and time.monotonic() < deleted + 30:
            time.sleep(0.2)
        took = time.monotonic() - deleted
        if left:
            report(f"left on the first node: {records()[: len(CONTESTED)]}", "", True)
    versions, spans = max(it["versions"] for it in seen), max(len(it["history"]) for it in seen)
    writes = sum(not one.error for one in clients.of("write"))
    text = f"{writes} writes to two keys: at most {versions} versions and {spans} spans of history"
    report(text, "one version a site", 0 < versions <= 2)
    report(f"{left} tombstones {took:.1f} s after the last DEL, with repair.forget_after_ms = 3000", "none", not left)
