#!/usr/bin/env python3
"""Measures the headline figures in one run: one node, three nodes and the recipe, each against Valkey.

    benches/headline.py --binary target/release/dynamo --chart benches/chart.svg
    benches/headline.py --binary target/release/dynamo --baseline "$(.ci/build-release ce9c6b50 --optimised)"

It prints the tables of benches/README.md. Use an idle machine. Any error reply ends the run. The first two set-ups have
`everysec`, because their Valkey does not fsync each write. durable.py measures the default, `always`.

After a warm-up, dynamo and Valkey take turns in alternating order, and deferred work ends before the next turn begins.
A rate is the median of the rounds, and the ratio is that of the two rates. CPU is the time per operation of all servers
of a system, including their deferred work and HAProxy. A baseline takes turns too, and adds two columns: dynamo's rate
and CPU over the baseline's.

- One node gets a plain redis-benchmark: its own tests, with 50 connections, one key for each test and values of 3
  bytes.
- Three nodes have 256 partitions, N = 3 and R = W = 2. The client has 48 connections to one node, and random keys with
  values of 64 bytes. The script moves money between two of the keys, after an untimed load that lets the seats gather.
  BullMQ has its default key names: ten producers add the jobs, and one worker then runs them with a concurrency of 10.
  closed_loop.py sends the mix of GET and SET, and the list queue: LPUSH and BRPOP on one list that is never empty.
- The recipe runs the same loads on the unchanged files of `dynamo init --purpose replace-redis`, with no backup.
- At equal durability, Valkey runs behind the same HAProxy, without health checks, and its clients send `WAITAOF 1 1 0`
  with each pipeline of writes. closed_loop.py is the client of both systems, and does not count WAITAOF as an
  operation. BullMQ has no row, because it cannot send WAITAOF.
"""

import argparse
import os
import pathlib
import re
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import applications
import chart
import closed_loop
import compare
from closed_loop import GET, SCRIPT, SET, Command, Load
from compare import BALANCE, KEY, TRANSFER, VALUE
from peers import EVERYSEC_ENGINE, Lab, Sample, System
from programs import Programs

# Of redis-benchmark's tests, these cover each of its data types.
PLAIN_TESTS = ["SET", "GET", "INCR", "LPUSH", "SADD", "HSET", "ZADD"]
DEPTH = 16
DEPTHS = {1: "", DEPTH: f", pipeline of {DEPTH}"}
COLUMNS = ["Work", "dynamo, ops/s", "Valkey, ops/s", "Ratio", "In single rounds", "dynamo's CPU, µs", "Valkey's, µs"]
BASELINE_COLUMNS = ["Rate over the baseline's", "CPU over the baseline's"]


def median_rate(samples: Sequence[Sample]) -> float:
    return statistics.median(one.per_second for one in samples)


def median_cpu(samples: Sequence[Sample]) -> float:
    return statistics.median(one.cpu_us for one in samples)


def cpu_cell(samples: Sequence[Sample]) -> str:
    """The CPU of all servers and, unless one node took it all, that of the busiest node in brackets."""
    total = f"{median_cpu(samples):,.1f}"
    if all(one.busiest_us == one.cpu_us for one in samples):
        return total
    return f"{total} ({statistics.median(one.busiest_us for one in samples):,.1f})"


@dataclass
class Row:
    work: str
    dynamo: list[Sample]
    valkey: list[Sample]
    baseline: Sequence[Sample] = ()

    @property
    def ratio(self) -> float:
        return median_rate(self.dynamo) / median_rate(self.valkey)

    def cells(self) -> list[str]:
        sides = self.dynamo, self.valkey
        ratios = [ours.per_second / theirs.per_second for ours, theirs in zip(*sides, strict=True)]
        return [
            self.work,
            *(f"{median_rate(side):,.0f}" for side in sides),
            f"{self.ratio:.2f}",
            f"{min(ratios):.2f} to {max(ratios):.2f}",
            *map(cpu_cell, sides),
            *(f"{of(self.dynamo) / of(self.baseline):.2f}" for of in (median_rate, median_cpu) if self.baseline),
        ]


def one_node(lab: Lab) -> Iterator[Row]:
    systems = compare.unpersisted(lab)
    for test in PLAIN_TESTS:
        yield Row(test, *compare.take_timed_turns(lab, systems, ["-t", test], 5000))
    for test in "SET", "GET", "LPUSH":
        samples = compare.take_timed_turns(lab, systems, ["-t", test, "-P", DEPTH], 5000 * DEPTH)
        yield Row(f"{test}, pipeline of {DEPTH}", *samples)


def mixed_row(lab: Lab, systems: Sequence[System]) -> Row:
    return Row("90 % GET, 10 % SET", *closed_loop.take_turns(lab, systems, Load([GET] * 9 + [SET])))


def queue_row(lab: Lab, systems: Sequence[System]) -> Row:
    """The list is long enough that no pop waits."""
    for system in systems:
        lab.load(system, (["LPUSH", "queue", *[VALUE] * 100] for _ in range(200)))
    load = Load([Command("LPUSH", "queue", VALUE), Command("BRPOP", "queue", 2, reply_lines=5)])
    return Row("A list queue", *closed_loop.take_turns(lab, systems, load))


def cluster_rows(lab: Lab, systems: Sequence[System]) -> Iterator[Row]:
    lab.fill(systems, VALUE)
    for depth, how in DEPTHS.items():
        for command in ["SET", KEY, VALUE], ["GET", KEY]:
            yield Row(command[0] + how, *compare.benchmark(lab, systems, command, depth))
    yield mixed_row(lab, systems)
    yield queue_row(lab, systems)
    # Transactions gather the seats on one node, so they come last.
    lab.fill(systems, BALANCE)
    transfer = ["EVAL", TRANSFER, "2", KEY, KEY]
    for system in systems[0], *systems[2:]:
        load = [lab.options.benchmark, *system.client_flags, "-l", "-r", lab.options.keys, *transfer]
        compare.gather_seats(lab, system, load)
    yield Row("A script on two keys", *compare.benchmark(lab, systems, transfer, depth=1))
    yield Row("BullMQ", *compare.take_turns(lab, systems, partial(compare.bullmq_round, lab, "jobs%d", 1)))


def three_nodes(lab: Lab) -> Iterator[Row]:
    return cluster_rows(lab, lab.contenders(EVERYSEC_ENGINE, replicated=True))


def recipe_beside(lab: Lab, valkey: System) -> list[System]:
    baseline = [lab.recipe(lab.options.baseline)] if lab.options.baseline else []
    return [lab.recipe(), valkey, *baseline]


def recipe(lab: Lab) -> Iterator[Row]:
    return cluster_rows(lab, recipe_beside(lab, lab.fsyncing_valkey()))


def equal_durability(lab: Lab) -> Iterator[Row]:
    """BullMQ has no row, because it cannot send WAITAOF."""
    systems = recipe_beside(lab, lab.waiting_valkey())
    lab.fill(systems, VALUE)
    for depth, how in DEPTHS.items():
        for name, command in ("SET", SET), ("GET", GET):
            yield Row(name + how, *closed_loop.take_turns(lab, systems, Load([command], depth)))
    yield mixed_row(lab, systems)
    yield queue_row(lab, systems)
    lab.fill(systems, BALANCE)
    yield Row("A script on two keys", *closed_loop.take_turns(lab, systems, Load([SCRIPT])))


@dataclass
class Setup:
    title: str
    measure: Callable[[Lab], Iterator[Row]]


SETUPS = {
    "one-node": Setup("One node with everysec, relative to a Valkey without persistence", one_node),
    "three-nodes": Setup("Three nodes with everysec, relative to a Valkey with AOF and two replicas", three_nodes),
    "recipe": Setup("The recipe, relative to a Valkey that fsyncs each write and has two replicas", recipe),
    "equal-durability": Setup(
        "The recipe, relative to a Valkey behind HAProxy that waits for a replica's fsync", equal_durability
    ),
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--baseline", help="another build, such as the last release")
    parser.add_argument("--setup", action="append", choices=list(SETUPS), help="only this set-up")
    parser.add_argument("--chart", type=pathlib.Path, help="where to write the chart")
    parser.add_argument("--keys", type=int, default=200_000, help="in a cluster")
    parser.add_argument("--jobs", type=int, default=4000, help="in one round of BullMQ")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3, help="for each system in one round")
    parser.add_argument("--directory", help="where the servers keep their data")
    programs = Programs(parser, "haproxy")
    parser.set_defaults(nodes=3, producers=10)
    options = parser.parse_args()
    if min(options.keys, options.jobs, options.rounds, options.seconds) <= 0:
        parser.error("--keys, --jobs, --rounds and --seconds must be positive")
    programs.require(options)
    return options


def print_machine(options: argparse.Namespace) -> None:
    model = re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text())
    print(f"{len(os.sched_getaffinity(0))} cores: {model[1] if model else os.uname().machine}")
    commands = [[program, "--version"] for program in (options.binary, options.valkey, options.benchmark)]
    for command in *commands, [options.haproxy, "-v"]:
        print(subprocess.check_output(command, text=True).splitlines()[0])


def main() -> None:
    options, began = parse_options(), time.monotonic()
    applications.require_job_libraries("node")
    print_machine(options)
    groups, columns = [], COLUMNS + (BASELINE_COLUMNS if options.baseline else [])
    for setup in (SETUPS[name] for name in options.setup or SETUPS):
        print(f"\n{setup.title}\n\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
        bars = []
        with Lab(options) as lab:
            for row in setup.measure(lab):
                print(f"| {' | '.join(row.cells())} |", flush=True)
                bars.append((row.work, row.ratio))
        groups.append((setup.title, True, bars))
    print(f"\n{(time.monotonic() - began) / 60:.1f} minutes")
    if options.chart:
        options.chart.write_text(chart.draw(groups))


if __name__ == "__main__":
    main()
