#!/usr/bin/env python3
"""Times every command on dynamo and on Valkey, at three sizes, and ranks the gaps. commands.txt has the rows.

    benches/commands.py --binary target/release/dynamo --out one-node.tsv
    benches/commands.py --binary target/release/dynamo --nodes 5 --out five-nodes.tsv
    benches/commands.py --binary NEW --baseline OLD --families list,set --rows 'LTRIM|RENAME' --sizes 300 30000

A figure is the CPU time of all nodes per operation, less their idle use, so a busy machine changes it little. It leaves
out the threads that flush the log and merge the tree, and is the lowest of the rounds. The rounds are short: trust the
geometric mean, but repeat a single row before you act on it. figures.py explains the report.

- dynamo has `everysec`, and its peer an AOF that is fsynced as often.
- All systems take turns, with the same pipelines of 16 operations.
- In a round, one client visits each node in turn, so that it meets every placement of the keys.
- An operation that takes over 1.5 ms for each node, with its preparation, gets no pipeline. Over 30 ms, it runs only
  twice, at two nodes. Over 0.5 s, it runs once.
- Redis 8 is the peer for the commands that Valkey refuses. JSON, search and Bloom commands have a peer only if a module
  supplies them. Debian's `redis-redisearch` does for search.

The exit code is 1 if dynamo has answered a row with an error.
"""

import argparse
import contextlib
import itertools
import random
import re
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

import figures
from command_table import FUNCTIONS, TABLE, Family, Row, Variables, expand, parse, side
from figures import Figure
from meter import (
    AOF,
    Connection,
    Meter,
    add_flags,
    pipelines,
    require,
    start_builds,
    start_peer,
    start_sentinel,
    start_valkey_cluster,
)
from peers import Lab
from servers import Client, tool

DEPTH = 16
# Seconds of CPU per operation, as in the help.
PIPELINED_MAX, SLOW, VERY_SLOW = 0.0015, 0.03, 0.5
# A round has as many pipelines as fit into these seconds of CPU, including their preparation.
ROUND = 0.008
# After a longer pipeline, a cluster finishes its copies within the visit. That wait would distort a short one.
SETTLED_MIN = 0.003
NEXT_CURSOR = re.compile(rb"\*2\r\n\$\d+\r\n([^\r]+)")
COUNTER = itertools.count(1_000_000)


class Trial(contextlib.ExitStack):
    """One row at one size on one system. It has its own connections, because a command can change their state."""

    def __init__(self, meter: Meter, port: str, row: Row, size: int) -> None:
        super().__init__()
        self.meter, self.size = meter, size
        self.before, self.timed = row.parts(meter.is_dynamo)
        self.connections = [self.enter_context(contextlib.closing(Connection.to(one))) for one in meter.ports[port]]
        self.is_cluster = len(self.connections) > 1
        self.reply_bytes = 0
        # What the last visit's operations took beside their timed part: this script's CPU, and their preparation.
        self.untimed_seconds = 0.0
        self.variables: Variables = {**FUNCTIONS, "N": size, "H": size // 2}
        for connection in self.connections:
            connection.call("PING")

    def prepare(self, connection: Connection, count: int) -> list[list[list[object]]]:
        """Sends what precedes `count` operations, and returns the commands of each."""
        self.variables["ask"] = connection.call
        variables = [self.variables | {"R": random.randrange(self.size), "I": next(COUNTER)} for _ in range(count)]
        for requests in pipelines(words for one in variables for words in expand(self.before, one)):
            connection.exchange(requests)
        operations = [list(expand(self.timed, one)) for one in variables]
        if self.before and self.is_cluster:
            self.meter.settle()
        return operations

    def visit(self, node: int, depth: int = 1, count: int = 1, settles: bool = True) -> float:
        """Sends `count` pipelines to a node, and returns the CPU seconds per operation."""
        connection = self.connections[node % len(self.connections)]
        began = time.process_time() + self.meter.request_seconds()
        operations = self.prepare(connection, depth * count)
        groups = itertools.batched(operations, depth, strict=True)
        batches = [[words for operation in group for words in operation] for group in groups]
        requests = [b"".join(Client.encode(*words) for words in batch) for batch in batches]
        self.untimed_seconds = (time.process_time() + self.meter.request_seconds() - began) / len(operations)

        def work() -> None:
            for batch, request in zip(batches, requests, strict=True):
                replied = walk(connection, batch[0]) if self.has_cursor else connection.exchange(request)
                self.reply_bytes = replied // depth
            if settles and self.is_cluster:
                self.meter.settle()

        return self.meter.cost(work) / len(operations)

    @property
    def has_cursor(self) -> bool:
        return " CURSOR" in self.timed


def walk(connection: Connection, words: Sequence[object]) -> int:
    cursor, length = b"0", 0
    while True:
        length += connection.exchange(Client.encode(*(cursor if word == b"CURSOR" else word for word in words)))
        if not (found := NEXT_CURSOR.match(connection.head)):
            raise RuntimeError(f"no cursor in {connection.head[:40]!r}")
        if (cursor := found[1]) == b"0":
            return length


def take_turns(trials: Sequence[Trial], first: Sequence[float], rounds: int) -> list[float]:
    """The CPU seconds per operation of each trial, given those of its first operation."""

    def whole(times: Iterable[float]) -> float:
        return max(seconds + trial.untimed_seconds for trial, seconds in zip(trials, times, strict=True))

    if (alone := whole(first)) > VERY_SLOW:
        return list(first)
    # The first operation also warms the caches, so only the second shows whether the row is slow.
    estimates = [trial.visit(0) for trial in trials]
    if (alone := min(alone, whole(estimates))) > SLOW:
        triples = zip(trials, first, estimates, strict=True)
        return [statistics.mean(pair) if trial.is_cluster else min(pair) for trial, *pair in triples]
    nodes, depth = len(trials[0].connections), 1
    if alone < PIPELINED_MAX * nodes and not trials[0].has_cursor:
        depth = DEPTH
        estimates = [trial.visit(0, depth, settles=False) for trial in trials]
    pipeline, settles = depth * whole(estimates), depth * max(estimates) > SETTLED_MIN
    most = (4 if depth > 1 else 16) // (4 if nodes > 1 else 1)
    count = max(1, min(most, int(ROUND / pipeline)))
    times: list[list[list[float]]] = [[[] for _ in trial.connections] for trial in trials]
    # A round that is long by itself is not repeated.
    for _ in range(rounds if pipeline * nodes < 0.1 else 1):
        for trial, by_node in zip(trials, times, strict=True):
            for node, samples in enumerate(by_node):
                samples.append(trial.visit(node, depth, count, settles))
    return [statistics.mean(map(min, by_node)) for by_node in times]


class Stage:
    """One family at one size. A system gets each key of its data once, when a row first needs it."""

    def __init__(self, name: str, family: Family, size: int, builds: list[Meter], peers: list[Meter]) -> None:
        self.name, self.family, self.size, self.builds, self.peers = name, family, size, builds, peers
        self.encoded: dict[str, list[bytes]] = {}
        self.loaded: set[tuple[Meter, str]] = set()
        for meter in (*builds, *peers):
            if meter.is_dynamo or family.port != "sentinel":
                meter.connections[0].call("FLUSHALL")

    def load(self, meter: Meter, row: Row) -> None:
        for name in row.keys:
            if name in self.family.data and (meter, name) not in self.loaded:
                source = side(self.family.data[name], meter.is_dynamo)
                if source not in self.encoded:
                    self.encoded[source] = pipelines(expand(source, {**FUNCTIONS, "N": self.size}))
                meter.load(self.encoded[source])
                meter.settle()
                self.loaded.add((meter, name))

    def begin(self, stack: contextlib.ExitStack, meter: Meter, row: Row) -> tuple[Trial, float]:
        self.load(meter, row)
        meter.wait_for_frees()
        trial = stack.enter_context(Trial(meter, self.family.port, row, self.size))
        return trial, trial.visit(1)

    def measure(self, row: Row, rounds: int) -> Figure:
        nodes = len(self.builds[0].servers)
        figure = Figure(nodes, self.name, self.size, row.weight, 0.0, 0.0, 0.0, 0.0, "no peer", row.source)
        with contextlib.ExitStack() as stack:
            try:
                begun = [self.begin(stack, meter, row) for meter in self.builds]
                for peer in self.peers if row.has_peer else ():
                    try:
                        begun.append(self.begin(stack, peer, row))
                        break
                    except RuntimeError as refusal:
                        figure = figure._replace(note=f"no peer: {refusal}"[:80])
                trials, first = zip(*begun, strict=True)
                seconds = take_turns(trials, first, rounds)
            except RuntimeError as error:
                return figure._replace(note=str(error)[:100])
        cpu_us = {trial.meter.name: 1e6 * one for trial, one in zip(trials, seconds, strict=True)}
        figure = figure._replace(cpu_us=cpu_us["binary"], baseline_us=cpu_us.get("baseline", 0.0))
        ours, last = trials[0], trials[-1]
        if last.meter.is_dynamo:
            return figure
        is_alike = 0.5 < (ours.reply_bytes + 20) / (last.reply_bytes + 20) < 2
        note = last.meter.name + ("" if is_alike else f", replies of {ours.reply_bytes} and {last.reply_bytes} bytes")
        peer_us = cpu_us[last.meter.name]
        ratio = figures.ratio(figure.cpu_us, peer_us, nodes, is_write(ours.meter.connections[0], row))
        return figure._replace(ratio=ratio, peer_us=peer_us, note=note)


def is_write(connection: Connection, row: Row) -> bool:
    """A script that only reads has a command of its own."""
    commands = list(row.timed_commands())
    names = [name for words in commands for name in (words[0], "|".join(words))]
    has_flag = any(spec and b"write" in spec[2] for spec in connection.call("COMMAND", "INFO", *names))
    return has_flag or any(words[0] in ("EVAL", "EVALSHA", "FCALL") for words in commands)


def run(lab: Lab, families: dict[str, Family]) -> Iterator[Figure]:
    options = lab.options
    builds, servers = start_builds(lab), []
    for name in ("valkey", "redis") if options.redis else ("valkey",):
        modules = (word for path in getattr(options, f"{name}_module") for word in ("--loadmodule", path))
        servers.append(start_peer(lab, name, *AOF, *modules))
    peers_by_port: dict[str, Callable[[Lab], list[Meter]]] = {
        "plain": lambda _: servers,
        "cluster": lambda own: [start_valkey_cluster(own)],
        "sentinel": lambda own: [start_sentinel(own, start_peer(own, "valkey"))],
    }
    for name, family in families.items():
        if not (rows := [row for row in family.rows if re.search(options.rows, row.source)]):
            continue
        began = time.monotonic()
        with Lab(options) as own:
            peers = peers_by_port[family.port](own)
            for size in options.sizes or family.sizes:
                stage = Stage(name, family, size, builds, peers)
                yield from (stage.measure(row, options.rounds) for row in rows if size <= row.largest)
        print(f"{name}: {time.monotonic() - began:.0f} s", file=sys.stderr)


def main() -> int:
    families, _ = parse(TABLE.read_text())
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_flags(parser)
    parser.add_argument("--redis", default=tool("redis-server-8"), help="the path of Redis 8")
    parser.add_argument("--valkey-module", action="append", default=[], metavar="FILE")
    parser.add_argument("--redis-module", action="append", default=[], metavar="FILE")
    parser.add_argument("--families", default=",".join(families), help=f"some of {', '.join(families)}")
    options = parser.parse_args()
    chosen = options.families.split(",")
    if unknown := [name for name in chosen if name not in families]:
        parser.error(f"unknown families: {', '.join(unknown)}")
    require(parser, options.binary, options.baseline, options.valkey, options.redis)
    with Lab(options) as lab:
        return figures.record(run(lab, {name: one for name, one in families.items() if name in chosen}), options.out)


if __name__ == "__main__":
    sys.exit(main())
