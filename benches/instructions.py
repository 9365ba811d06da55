#!/usr/bin/env python3
"""Compares the instructions per operation of two builds, on one node and on three. Needs valgrind.

    benches/instructions.py --binary target/dist/dynamo

The count covers all threads of all nodes, but not the kernel. What idle nodes spend in the same time is subtracted.
The exit code is 1 if an operation takes more than `--tolerance` per cent above the baseline.
"""

import argparse
import contextlib
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import Cluster, fields
from compare import LIMITER
from peers import is_complete, wait_until
from servers import Client, Server

ROOT = Path(__file__).resolve().parent.parent
KEYS, PIPELINE, PASSES = 400, 50, 36
IDLE_S = 10
CALLGRIND = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--instr-atstart=no", "--callgrind-out-file=profile"]
# A node runs about fifty times slower. These settings keep timeouts, the slow log and most timer work out of the count.
SETTINGS = [
    "cluster.partitions=64",
    "cluster.request_timeout_ms=20000",
    "repair.interval_ms=3600000",
    "slowlog-log-slower-than=60000000",
]

# The command for a key in a pass. Every write changes its key.
OPERATIONS: dict[str, Callable[[int, int], list[object]]] = {
    "GET": lambda key, _: ["GET", f"string:{key}"],
    "SET": lambda key, turn: ["SET", f"string:{key}", f"{turn:064}"],
    "HSET": lambda key, turn: ["HSET", f"hash:{key}", *(w for n in range(5) for w in (f"field{n}", f"{turn:016}"))],
    "SADD": lambda key, turn: ["SADD", f"set:{key}", f"item-{turn}"],
    "EVAL": lambda key, _: ["EVAL", LIMITER, 1, f"limit:{key}"],
}


def output_of(*command: object) -> str:
    return subprocess.check_output(list(map(str, command)), cwd=ROOT, text=True).strip()


def last_release() -> str:
    commits = [path.name for path in (ROOT / "tests/fixtures/releases").iterdir()]
    latest = output_of("git", "rev-list", "--topo-order", "--max-count=1", *commits)
    return output_of(ROOT / ".ci/build-release", latest[:8], "--optimised")


def control(nodes: Sequence[Server], *words: str) -> str:
    """Sends a command to the callgrind of each node, and returns their replies."""

    def ask(node: Server) -> str:
        assert node.process is not None
        command = ["vgdb", "--max-invoke-ms=0", f"--pid={node.process.pid}", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout

    with ThreadPoolExecutor() as pool:
        return "\n".join(pool.map(ask, nodes))


def count_during(nodes: Sequence[Server], work: Callable[[], None]) -> tuple[int, float]:
    """Instructions and seconds. Dumping a profile instead would stall a node until its peers take its seats."""

    def total() -> int:
        return sum(map(int, re.findall(r"^events-\d+: (\d+)", control(nodes, "status", "internal"), re.MULTILINE)))

    before, began = total(), time.monotonic()
    work()
    return total() - before, time.monotonic() - began


def has_seats_at_first_owners(client: Client) -> bool:
    return all(row["seat"] == row["owners"][0] for row in map(fields, client.call("RING", "MAP")))


def send(clients: Sequence[Client], operation: str, turns: range) -> None:
    """Each pass uses the next node, so exactly a third of the commands start at their key's seat."""
    for turn in turns:
        client = clients[turn % len(clients)]
        for first in range(0, KEYS, PIPELINE):
            commands = [OPERATIONS[operation](key, turn) for key in range(first, first + PIPELINE)]
            client.socket.sendall(b"".join(Client.encode(*command) for command in commands))
            if None in [client.read() for _ in commands]:
                raise RuntimeError(f"{operation} replied with nil")


def warm_up(clients: Sequence[Client], operation: str) -> None:
    """Makes valgrind translate the operation's code. A node stalls meanwhile, so a request may miss its quorum."""
    for turn, client in enumerate(clients):
        for key in range(KEYS, KEYS + 10):
            with contextlib.suppress(RuntimeError):
                client.call(*OPERATIONS[operation](key, turn))


def measure(options: argparse.Namespace, size: int, side: str) -> dict[str, float]:
    settings = argparse.Namespace(binary=getattr(options, side), workers=1, directory=None)
    with contextlib.closing(Cluster(settings, 0, options.engine)) as cluster:
        nodes = [cluster.prepare() for _ in range(size)]
        for node in nodes:
            node.command = [*CALLGRIND, *node.command, *(f"--set={setting}" for setting in SETTINGS)]
            node.start()
        clients = [node.client() for node in nodes]

        def settle() -> None:
            if size > 1:
                wait_until(lambda: all(map(is_complete, nodes)), "three nodes form a cluster")
                wait_until(lambda: all(map(has_seats_at_first_owners, clients)), "the seats settle")

        settle()
        for operation in ("SET", "HSET", "SADD", "EVAL"):
            warm_up(clients, operation)
            settle()
            send(clients, operation, range(1))
        control(nodes, "instrumentation", "on")
        samples = {}
        for dump, operation in enumerate(options.rows.upper().split(","), 1):
            warm_up(clients, operation)
            settle()
            if options.profiles:
                control(nodes, "zero")
            samples[operation] = count_during(nodes, partial(send, clients, operation, range(1, 1 + PASSES)))
            if options.profiles:
                control(nodes, "dump")
                options.profiles.mkdir(parents=True, exist_ok=True)
                for node in nodes:
                    name = f"{side}-{operation}-{node.name}-of-{size}"
                    shutil.copy(Path(node.directory, f"profile.{dump}"), options.profiles / name)
        settle()
        idle, idle_s = count_during(nodes, partial(time.sleep, IDLE_S))
        return {name: (count - idle * seconds / idle_s) / (KEYS * PASSES) for name, (count, seconds) in samples.items()}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/dist/dynamo")
    parser.add_argument("--baseline", help="default: the last release, which is built once from git history")
    parser.add_argument("--rows", default=",".join(OPERATIONS), help="some of %(default)s")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="only this size")
    parser.add_argument("--engine", default="memory", help="memory, fjall-everysec, fjall-always or fjall-os")
    parser.add_argument("--tolerance", type=float, default=3.0, help="three nodes get 2 more, as their batches vary")
    parser.add_argument("--profiles", type=Path, help="a folder in which to keep the files for callgrind_annotate")
    options = parser.parse_args()
    if unknown := [row for row in options.rows.upper().split(",") if row not in OPERATIONS]:
        parser.error(f"unknown rows: {', '.join(unknown)}")
    programs = ("valgrind", "vgdb", options.binary, options.baseline)
    if absent := [one for one in programs if one and not shutil.which(one)]:
        parser.error(f"not found: {', '.join(absent)}")
    options.baseline = options.baseline or last_release()
    print("| Operation | Nodes | Instructions | Baseline | Change |\n|---|---|---|---|---|")
    has_failed = False
    for size in [options.nodes] if options.nodes else [1, 3]:
        with ThreadPoolExecutor() as pool:
            ours, theirs = pool.map(partial(measure, options, size), ["binary", "baseline"])
        for operation, count in ours.items():
            change = 100 * (count / theirs[operation] - 1)
            has_failed |= change > options.tolerance + (0 if size == 1 else 2)
            print(f"| {operation} | {size} | {count:,.0f} | {theirs[operation]:,.0f} | {change:+.1f} % |", flush=True)
    return 1 if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
