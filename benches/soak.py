#!/usr/bin/env python3
"""Runs sessions, queues, locks, counters, a cache and subscribers on three nodes, and restarts one in each period.

    benches/soak.py --binary target/release/dynamo
    benches/soak.py --binary target/release/dynamo --minutes 1 --period 10 --rate 5 --max-disk-mb 4  # tries the script

Restarts alternate between kill -9 and a graceful stop. Each period prints a row. Its sizes are the peaks of the sums
over all nodes. A step has one to three requests, and is timed from when it was due. In each period, the cache
writes as much as `storage.max_disk`.

The exit code is 1 if an acknowledged write is lost, a lock has two holders, a subscriber misses a message and stays
connected, nothing is evicted, over 1 % of the steps fail, a client falls behind, or a figure grows: its median in the
last third of the run is over 1.25 times that in the middle third, or twice for a latency.
"""

import argparse
import collections
import contextlib
import functools
import statistics
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from load import percentile
from peers import DEFAULT_ENGINE, Lab, System, wait_until_complete
from servers import Client, Server, field
from soak_work import CACHE_PREFIX, STRONG_PREFIX, Cache, Counters, Locks, Messages, Queue, Sessions, Work

NODES = 3
SIZES = ["Memory, MB", "Disk, MB", "Tombstones"]
LATENCIES = {"p50, ms": 0.5, "p99, ms": 0.99, "p99.9, ms": 0.999}
GROWTH_LIMITS = dict.fromkeys(SIZES, 1.25) | dict.fromkeys(LATENCIES, 2.0)
FAILED_SHARE_LIMIT = 0.01


class Soak:
    def __init__(self, nodes: Sequence[Server], options: argparse.Namespace) -> None:
        self.nodes, self.options = nodes, options
        self.stop = threading.Event()
        self.latencies_ms: list[float] = []
        self.errors: list[str] = []
        self.steps = 0

    def drive(self, work: Work, home: int) -> None:
        """Connects anew each second, so that a client returns to its node after a restart."""
        due = time.monotonic()
        while not self.stop.is_set():
            with contextlib.closing(self.connect(home)) as client:
                for _ in range(self.options.rate):
                    due += 1 / self.options.rate
                    time.sleep(max(0, due - time.monotonic()))
                    try:
                        work.step(client.call)
                    except (OSError, RuntimeError) as error:
                        self.errors.append("disconnected" if isinstance(error, OSError) else str(error).split()[0])
                        break
                    finally:
                        self.latencies_ms.append((time.monotonic() - due) * 1000)

    def connect(self, home: int) -> Client:
        for node in *self.nodes[home:], *self.nodes[:home]:
            with contextlib.suppress(OSError, RuntimeError):
                client = Client(node.port)
                client.call("PING")
                return client
        raise RuntimeError("no node accepts a connection")

    def sizes(self) -> list[float]:
        return [
            sum(node.rss_bytes() for node in self.nodes) / 1e6,
            sum(node.disk_bytes() for node in self.nodes) / 1e6,
            self.total("tombstones"),
        ]

    def period(self, number: int) -> list[float]:
        """Restarts a node, and returns the figures of `GROWTH_LIMITS`."""
        ends, node, errors_before = time.monotonic() + self.options.period, self.nodes[number % NODES], len(self.errors)
        (node.stop if number % 2 else node.kill)()
        node.start()
        wait_until_complete(self.nodes)
        sizes = [self.sizes()]
        while time.monotonic() < ends:
            time.sleep(1)
            sizes.append(self.sizes())
        latencies_ms, self.latencies_ms = self.latencies_ms, []
        self.steps += len(latencies_ms)
        figures = [max(column) for column in zip(*sizes, strict=True)]
        figures += [percentile(latencies_ms, share) for share in LATENCIES.values()]
        print_row(number + 1, len(latencies_ms), len(self.errors) - errors_before, *(f"{one:,.1f}" for one in figures))
        return figures

    def works_at(self, home: int) -> list[Work]:
        period_s, limit_bytes = self.options.period, self.options.max_disk_mb << 20
        return [
            Sessions(home, ttl_s=period_s),
            Counters(home),
            Queue(home),
            Locks(home),
            Cache(home, entry_bytes=1 + int(limit_bytes / (NODES * self.options.rate * period_s))),
            Messages(home, connect=functools.partial(self.connect, (home + 1) % NODES)),
        ]

    def total(self, name: str) -> int:
        return sum(int(field(System([node]).call("INFO", "stats", "dynamo"), name)) for node in self.nodes)

    def run(self, periods: int) -> list[str]:
        """Returns what went wrong."""
        works = {work: home for home in range(NODES) for work in self.works_at(home)}
        with ThreadPoolExecutor(len(works)) as pool:
            clients = pool.map(self.drive, works, works.values())
            try:
                rows = [self.period(number) for number in range(periods)]
            finally:
                self.stop.set()
            list(clients)  # Raises their exceptions.
        with contextlib.closing(self.connect(0)) as connection:
            for work in works:
                work.finish(connection.call)
        violations = [violation for work in works for violation in work.violations]
        if not self.total("evicted_keys"):
            violations.append("the cache has evicted nothing")
        print(f"\n{self.steps:,} steps, {len(violations)} violations, errors: {dict(collections.Counter(self.errors))}")
        problems = violations[:20] + growing(rows)
        if len(self.errors) > FAILED_SHARE_LIMIT * self.steps:
            problems.append("too many steps have failed")
        # A backlog that grows steadily does not double between the last two thirds.
        if rows[-1][-1] > 1000 * self.options.period:
            problems.append("some clients are more than a period behind; lower --rate")
        return problems


def growing(rows: Sequence[Sequence[float]]) -> list[str]:
    """The first third is the warm-up."""
    third, found = len(rows) // 3, []
    for (name, limit), column in zip(GROWTH_LIMITS.items(), zip(*rows, strict=True), strict=True):
        middle, last = statistics.median(column[-2 * third : -third]), statistics.median(column[-third:])
        print(f"{name}: {middle:,.1f} in the middle third, {last:,.1f} in the last")
        if last > limit * middle:
            found.append(f"{name} grows")
    return found


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--minutes", type=float, default=90)
    parser.add_argument("--period", type=float, default=150, help="seconds between restarts, and the TTL of a session")
    parser.add_argument("--rate", type=int, default=25, help="steps per second of each of the 18 clients")
    parser.add_argument("--max-disk-mb", type=int, default=64, help="the disk limit of each node")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of all nodes")
    parser.add_argument("--directory", help="where the servers keep their data")
    options = parser.parse_args()
    if options.rate < 1 or not 0 < 3 * options.period <= 60 * options.minutes:
        parser.error("the run needs a positive rate, and at least three periods")
    with Lab(options) as lab:
        cache = "storage.eviction=volatile-lru", f"storage.max_disk={options.max_disk_mb}mb"
        nodes = lab.form(DEFAULT_ENGINE, NODES, *cache, *options.set).nodes
        System(nodes).call("POLICY", "SET", CACHE_PREFIX, "LWW", "TTL", 86_400)
        System(nodes).call("POLICY", "SET", STRONG_PREFIX, "STRONG")
        columns = ["Period", "Steps", "Errors", *GROWTH_LIMITS]
        print_row(*columns)
        print_row(*["---"] * len(columns))
        problems = Soak(nodes, options).run(round(60 * options.minutes / options.period))
    for problem in problems:
        print("FAILED:", problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
