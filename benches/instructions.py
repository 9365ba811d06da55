#!/usr/bin/env python3
"""Compares the instructions per operation of two builds, on one node and on three. Needs valgrind.

    benches/instructions.py --binary target/dist/dynamo

Unlike a rate, the count hardly depends on what else the machine does. It covers all threads of all nodes, but not the
kernel. The exit code is 1 if an operation takes more than `--tolerance` per cent above the baseline.
"""

import argparse
import contextlib
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import Cluster, fields
from compare import LIMITER
from peers import is_complete, wait_until
from servers import Client, Server

ROOT = Path(__file__).resolve().parent.parent
KEYS, PIPELINE, PASSES = 1000, 100, 6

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


def control(nodes: Sequence[Server], *words: str) -> None:
    """Sends a command to the callgrind of each node."""
    for node in nodes:
        assert node.process is not None
        subprocess.run(["vgdb", f"--pid={node.process.pid}", *words], check=True, capture_output=True)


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


def measure(options: argparse.Namespace, size: int, side: str) -> dict[str, float]:
    settings = argparse.Namespace(binary=getattr(options, side), workers=1, directory=None)
    with contextlib.closing(Cluster(settings, 0, options.engine)) as cluster:
        nodes = [cluster.prepare() for _ in range(size)]
        for node in nodes:
            node.command[:0] = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--callgrind-out-file=profile"]
            node.command += ["--set", "cluster.request_timeout_ms=20000", "--set", "repair.interval_ms=3600000"]
            node.start()
        clients = [node.client() for node in nodes]
        if size > 1:
            wait_until(lambda: all(map(is_complete, nodes)), "three nodes form a cluster")
            wait_until(lambda: all(map(has_seats_at_first_owners, clients)), "the seats settle")
        counts = {}
        for dump, operation in enumerate(options.rows.upper().split(","), 1):
            send(clients, "SET" if operation == "GET" else operation, range(1))
            control(nodes, "zero")
            send(clients, operation, range(1, 1 + PASSES))
            control(nodes, "dump")
            total = 0
            for node in nodes:
                profile = Path(node.directory, f"profile.{dump}")
                total += int(profile.read_text().rpartition("totals:")[2])
                if options.profiles:
                    options.profiles.mkdir(parents=True, exist_ok=True)
                    shutil.copy(profile, options.profiles / f"{side}-{operation}-{node.name}-of-{size}")
            counts[operation] = total / (KEYS * PASSES)
        return counts


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/dist/dynamo")
    parser.add_argument("--baseline", help="default: the last release, which is built once from git history")
    parser.add_argument("--rows", default=",".join(OPERATIONS), help="some of %(default)s")
    parser.add_argument("--nodes", type=int, choices=(1, 3), help="only this size")
    parser.add_argument("--engine", default="memory", help="memory, fjall-everysec, fjall-always or fjall-os")
    parser.add_argument("--tolerance", type=float, default=3.0)
    parser.add_argument("--profiles", type=Path, help="a folder in which to keep the files for callgrind_annotate")
    options = parser.parse_args()
    if unknown := [row for row in options.rows.upper().split(",") if row not in OPERATIONS]:
        parser.error(f"unknown rows: {', '.join(unknown)}")
    programs = ("valgrind", "vgdb", options.binary, options.baseline)
    if absent := [one for one in programs if one and not shutil.which(one)]:
        parser.error(f"not found: {', '.join(absent)}")
    options.baseline = options.baseline or last_release()
    print("| Operation | Nodes | Instructions | Baseline | Change |\n|---|---|---|---|---|")
    changes = []
    for size in [options.nodes] if options.nodes else [1, 3]:
        with ThreadPoolExecutor() as pool:
            ours, theirs = pool.map(partial(measure, options, size), ["binary", "baseline"])
        for operation, count in ours.items():
            changes.append(100 * (count / theirs[operation] - 1))
            print(f"| {operation} | {size} | {count:,.0f} | {theirs[operation]:,.0f} | {changes[-1]:+.1f} % |")
    return 1 if max(changes) > options.tolerance else 0


if __name__ == "__main__":
    sys.exit(main())
