#!/usr/bin/env python3
"""Runs sessions, a queue, counters and strong locks on three nodes, and restarts one node in each period.

    benches/soak.py --binary target/release/dynamo
    benches/soak.py --binary target/release/dynamo --minutes 1 --period 10 --rate 5    # only tries the script

Restarts alternate between kill -9 and a graceful stop. Each period prints a row. Its sizes are the peaks of the sums
over all nodes. A step has one to three requests, and is timed from when it was due.

The exit code is 1 if an acknowledged write is lost, a lock has two holders, over 1 % of the steps fail, or a figure
grows: its median in the last third of the run is over 1.25 times that in the middle third, or twice for a latency.
"""

import argparse
import collections
import contextlib
import itertools
import statistics
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from load import percentile
from peers import DEFAULT_ENGINE, Lab, System, wait_until_complete
from servers import Client, Server, field
from soak_work import STRONG_PREFIX, Counters, Locks, Queue, Sessions, Work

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
            sum(int(field(System([node]).call("INFO", "dynamo"), "tombstones")) for node in self.nodes),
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

    def run(self, periods: int) -> list[str]:
        """Returns what went wrong."""
        works: list[Work] = []
        for client in range(NODES):
            works += [Sessions(client, ttl_s=self.options.period), Counters(client), Queue(client), Locks(client)]
        with ThreadPoolExecutor(len(works)) as pool:
            clients = pool.map(self.drive, works, itertools.cycle(range(NODES)))
            try:
                rows = [self.period(number) for number in range(periods)]
            finally:
                self.stop.set()
            list(clients)  # Raises their exceptions.
        with contextlib.closing(self.connect(0)) as connection:
            for work in works:
                work.finish(connection.call)
        violations = [violation for work in works for violation in work.violations]
        print(f"\n{self.steps:,} steps, {len(violations)} violations, errors: {dict(collections.Counter(self.errors))}")
        is_available = len(self.errors) <= FAILED_SHARE_LIMIT * self.steps
        return violations[:20] + growing(rows) + ([] if is_available else ["too many steps have failed"])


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
    parser.add_argument("--rate", type=int, default=25, help="steps per second of each of the 12 clients")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of all nodes")
    parser.add_argument("--directory", help="where the servers keep their data")
    options = parser.parse_args()
    if options.rate < 1 or not 0 < 3 * options.period <= 60 * options.minutes:
        parser.error("the run needs a positive rate, and at least three periods")
    with Lab(options) as lab:
        nodes = lab.form(DEFAULT_ENGINE, NODES, *options.set).nodes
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
