#!/usr/bin/env python3
"""Measures how commands that write a whole collection delay the clients of other keys.

    benches/whole_collections.py --binary target/release/dynamo
    benches/whole_collections.py --short

At the first size, other clients must wait under a second. At every size, they get no error, no connection closes and
no node is marked down. Within 10 % of the second counts as met. The exit code is 1 if a row misses its target.
"""

import argparse
import contextlib
import itertools
import shutil
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

import servers
from peers import DEFAULT_ENGINE, Lab, System
from servers import Server, tool

WAIT_MAX_S = 1.0
# The other clients use this many keys, so that some share a partition with the collections.
OTHER_KEYS = 500
PAUSE_S = 0.02
AFTERMATH_S = 0.5
MEMBERS_PER_REQUEST = 1_000


@dataclass
class Setup:
    nodes: int = 3
    settings: Sequence[str] = ()
    is_strong: bool = False
    # The start of the name of each collection.
    tag: str = ""


RECIPE = ("cluster.partitions=1", "client.when_cut_off=close", "client.unknown_outcome=close")
SETUPS = {
    "one-node": Setup(nodes=1),
    "three-nodes": Setup(),
    "hash-tag": Setup(tag="{tag}"),
    "one-partition": Setup(settings=RECIPE),
    "strong": Setup(is_strong=True),
    "five-nodes": Setup(nodes=5),
    "recipe": Setup(settings=RECIPE, is_strong=True),
}

# Each command replaces the key `live`. A word that begins with @ is a key. RENAME is last, because it ends its source.
COMMANDS = {
    "copy": "COPY @scores @live REPLACE",
    "zunionstore": "ZUNIONSTORE @live 1 @scores",
    "zinterstore": "ZINTERSTORE @live 2 @scores @scores",
    "zrangestore": "ZRANGESTORE @live @scores 0 -1",
    "sunionstore": "SUNIONSTORE @live @members",
    "sort": "SORT @members ALPHA STORE @live",
    "rename": "RENAME @scores @live",
}
COUNTS: dict[object, str] = {b"zset": "ZCARD", b"set": "SCARD", b"list": "LLEN"}

# What `--short` runs at the first size, and at the later ones.
SHORT_COMMANDS = ["zunionstore", "rename"]
SHORT_LATER_SETUPS, SHORT_LATER_COMMANDS = ["three-nodes", "recipe"], ["rename"]


@dataclass
class Others:
    """What the clients of other keys have met."""

    longest_s: float = 0
    closes: int = 0
    errors: list[str] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    def increment(self, node: Server, stop: threading.Event) -> None:
        client = node.client()
        for number in itertools.count():
            began = time.monotonic()
            try:
                client.call("INCR", f"other:{node.name}:{number % OTHER_KEYS}")
            except RuntimeError as error:
                self.errors.append(str(error))
            except OSError:
                with self.lock:
                    self.closes += 1
                client.close()
                client = node.client()
            with self.lock:
                self.longest_s = max(self.longest_s, time.monotonic() - began)
            if stop.wait(PAUSE_S):
                break
        client.close()


@contextlib.contextmanager
def other_clients(system: System) -> Iterator[Others]:
    """One client on each node."""
    others, stop = Others(), threading.Event()
    with contextlib.ExitStack() as stack:
        for node in system.servers:
            thread = threading.Thread(target=others.increment, args=(node, stop))
            thread.start()
            stack.callback(thread.join)
        stack.callback(stop.set)
        yield others


def figure(node: Server, name: str) -> int:
    return int(servers.field(System([node]).call("INFO", "dynamo"), name) or 0)


def down_marks(system: System) -> int:
    return sum(figure(node, "peers_believed_down") for node in system.servers)


def fill(lab: Lab, system: System, key: str, size: int, has_scores: bool) -> None:
    def request(first: int) -> list[object]:
        numbers = range(first, min(size, first + MEMBERS_PER_REQUEST))
        if has_scores:
            return ["ZADD", key, *(word for number in numbers for word in (number, f"member{number}"))]
        return ["SADD", key, *(f"member{number}" for number in numbers)]

    lab.load(system, map(request, range(0, size, MEMBERS_PER_REQUEST)))


def start(lab: Lab, setup: Setup) -> System:
    if setup.nodes == 1:
        return lab.dynamo(DEFAULT_ENGINE, *setup.settings)
    system = System(lab.form(DEFAULT_ENGINE, setup.nodes, *setup.settings).nodes)
    if setup.is_strong:
        system.call("POLICY", "SET", "", "STRONG")
    return system


def measure(system: System, words: Sequence[str], size: int, wait_max_s: float) -> tuple[str, bool]:
    """Runs a command at the node with the fewest seats. Returns the row's cells, and whether it meets its targets."""
    node = System([min(system.servers, key=lambda one: figure(one, "partitions_seated"))])
    marks, cpu_s = down_marks(system), system.cpu_seconds()
    with other_clients(system) as others:
        began = time.monotonic()
        try:
            node.call(*words)
        except (RuntimeError, OSError) as error:
            others.errors.append(f"{words[0]}: {error}")
        took_s = time.monotonic() - began
        # The last replica and the flush to the disk can delay clients too.
        for server in system.servers:
            with contextlib.suppress(RuntimeError, OSError):
                System([server]).call("SAVE")
        time.sleep(AFTERMATH_S)
    marks, cpu_s = down_marks(system) - marks, system.cpu_seconds() - cpu_s
    live = next(word for word in words if word.endswith("live"))
    count = COUNTS.get(node.call("TYPE", live))
    if count is None or node.call(count, live) != size:
        others.errors.append("the result has another size")
    is_met = others.longest_s <= 1.1 * wait_max_s and not (others.closes or marks or others.errors)
    remark = "" if is_met else " ".join(["MISSED", *others.errors[:1]])
    cells = f"{took_s:.2f} | {cpu_s:.1f} | {others.longest_s:.2f} | {others.closes} | {marks} | {remark}"
    return cells, is_met


def run(options: argparse.Namespace, name: str, size: int, commands: Sequence[str], wait_max_s: float) -> bool:
    setup, are_met = SETUPS[name], True
    with Lab(options) as lab:
        system = start(lab, setup)
        for key in "scores", "members":
            if any(f"@{key}" in COMMANDS[command] for command in commands):
                fill(lab, system, setup.tag + key, size, has_scores=key == "scores")
        system.drain()
        for command in commands:
            cells, is_met = measure(system, COMMANDS[command].replace("@", setup.tag).split(), size, wait_max_s)
            print(f"| {name} | {command.upper()} | {size:,} | {cells} |", flush=True)
            are_met &= is_met
    return are_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--setups", default=",".join(SETUPS), help="some of %(default)s")
    parser.add_argument("--commands", default=",".join(COMMANDS), help="some of %(default)s")
    parser.add_argument("--sizes", default="300000,1000000", help="the members of each collection (%(default)s)")
    parser.add_argument("--short", action="store_true", help="fewer commands, and fewer set-ups at later sizes")
    parser.add_argument("--directory", help="where the servers keep their data")
    parser.add_argument("--cli", default=tool("redis-cli") or "redis-cli", help="the path of redis-cli")
    options = parser.parse_args()
    setups, named = options.setups.split(","), options.commands.split(",")
    if unknown := [name for name in setups if name not in SETUPS] + [name for name in named if name not in COMMANDS]:
        parser.error(f"unknown: {', '.join(unknown)}")
    if absent := [path for path in (options.binary, options.cli) if not shutil.which(path)]:
        parser.error(f"not found: {', '.join(absent)}")
    commands = later_commands = [name for name in COMMANDS if name in named]
    if options.short:
        commands, later_commands = SHORT_COMMANDS, SHORT_LATER_COMMANDS
    first, *later = map(int, options.sizes.split(","))
    print("| Set-up | Command | Members | Its time, s | CPU, s | Others wait, s | Closes | Down-marks | |")
    print("|---" * 9 + "|")
    are_met = True
    for name in setups:
        are_met &= run(options, name, first, commands, WAIT_MAX_S)
        for size in later if name in SHORT_LATER_SETUPS or not options.short else []:
            are_met &= run(options, name, size, later_commands, float("inf"))
    return 0 if are_met else 1


if __name__ == "__main__":
    sys.exit(main())
