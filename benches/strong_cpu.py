#!/usr/bin/env python3
"""Compares the CPU time that several builds need for requests on strong keys.

    benches/strong_cpu.py OLD NEW --rows set script

Each build runs three nodes on the files of its own `dynamo init --purpose replace-redis`. The clients connect to the
seat, without HAProxy. The builds take turns, in an order that alternates. CPU is the time of the three nodes per
operation, including the work that they defer. A ratio is the median of the rounds' ratios to the first build.

In the row `get-beside-writer`, one more client sends one SET of another key at a time. Its CPU counts towards the GETs,
so the row is an upper bound of their cost. A faster disk allows more commits: try `--directory /dev/shm`.
"""

import argparse
import contextlib
import shutil
import statistics
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import closed_loop
import compare
from closed_loop import GET, SCRIPT, SET, Load
from peers import CONNECTIONS, Lab, Sample, System, is_seat
from servers import tool

DEPTH = 16
COLUMNS = ["Work", "Build", "Ops/s", "CPU, µs", "Busiest node, µs", "Ratio of CPU", "In single rounds"]


def repeat(command: closed_loop.Command, depth: int, lab: Lab, systems: Sequence[System]) -> list[list[Sample]]:
    if command is not SET:
        lab.fill(systems, compare.BALANCE if command is SCRIPT else compare.VALUE)
    return closed_loop.take_turns(lab, systems, Load([command], depth, lab.options.connections))


def write(system: System, stop: threading.Event) -> None:
    with contextlib.closing(system.servers[0].client()) as client:
        while not stop.is_set():
            client.call("SET", "other", compare.VALUE)


def get_beside_writer(lab: Lab, systems: Sequence[System]) -> list[list[Sample]]:
    lab.fill(systems, compare.VALUE)
    load = Load([GET], DEPTH, lab.options.connections)
    pipelines = load.pipelines(lab.options.keys, needs_waitaof=False)

    def measure(system: System, _: int) -> Sample:
        before, stop = system.cpu_by_server(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write, system, stop)
            try:
                rate, operations = closed_loop.run(system, load, pipelines, lab.options.seconds)
            finally:
                stop.set()
            writer.result()
        return system.sample(rate, operations, before)

    return compare.take_turns(lab, systems, measure)


def bullmq(lab: Lab, systems: Sequence[System]) -> list[list[Sample]]:
    return compare.take_turns(lab, systems, partial(compare.bullmq_round, lab, "jobs%d", 1))


ROWS: dict[str, Callable[[Lab, Sequence[System]], list[list[Sample]]]] = {
    "get-pipelined": partial(repeat, GET, DEPTH),
    "get-beside-writer": get_beside_writer,
    "set": partial(repeat, SET, 1),
    "set-pipelined": partial(repeat, SET, DEPTH),
    "script": partial(repeat, SCRIPT, 1),
    "bullmq": bullmq,
}


def cells(samples: Sequence[Sample], baseline: Sequence[Sample]) -> list[str]:
    ratios = [ours.cpu_us / theirs.cpu_us for ours, theirs in zip(samples, baseline, strict=True)]
    return [
        f"{statistics.median(one.per_second for one in samples):,.0f}",
        f"{statistics.median(one.cpu_us for one in samples):,.2f}",
        f"{statistics.median(one.busiest_us for one in samples):,.2f}",
        f"{statistics.median(ratios):.2f}",
        f"{min(ratios):.2f} to {max(ratios):.2f}",
    ]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binaries", nargs="+", help="the first is the baseline")
    parser.add_argument("--rows", nargs="+", choices=list(ROWS), default=list(ROWS))
    parser.add_argument("--keys", type=int, default=20_000)
    parser.add_argument("--connections", type=int, default=CONNECTIONS, help="in all rows but BullMQ")
    parser.add_argument("--jobs", type=int, default=1000, help="in one round of BullMQ")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="for each build in one round")
    parser.add_argument("--directory", help="where the servers keep their data")
    parser.set_defaults(nodes=3, producers=10, cli=tool("redis-cli") or "redis-cli")
    options = parser.parse_args()
    if min(options.keys, options.connections, options.jobs, options.rounds, options.seconds) <= 0:
        parser.error("--keys, --connections, --jobs, --rounds and --seconds must be positive")
    if absent := [one for one in (*options.binaries, options.cli) if not shutil.which(one)]:
        parser.error(f"not found: {', '.join(absent)}")
    return options


def main() -> None:
    options = parse_options()
    with Lab(options) as lab:
        clusters = [lab.recipe_nodes(binary).nodes for binary in options.binaries]
        print(f"| {' | '.join(COLUMNS)} |\n{'|---' * len(COLUMNS)}|")
        for row in options.rows:
            systems = [System(sorted(nodes, key=is_seat, reverse=True)) for nodes in clusters]
            samples = ROWS[row](lab, systems)
            for binary, system, own in zip(options.binaries, systems, samples, strict=True):
                work = row if is_seat(system.servers[0]) else f"{row}: INVALID, the seat moved"
                print(f"| {' | '.join([work, binary, *cells(own, samples[0])])} |", flush=True)


if __name__ == "__main__":
    main()
