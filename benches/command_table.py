#!/usr/bin/env python3
"""Reads commands.txt, whose head explains its language.

As a script, it checks that each command of docs/commands.md has a row there, or a reason why it has none.
"""

import functools
import json
import math
import pathlib
import random
import re
import struct
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

TABLE = pathlib.Path(__file__).with_name("commands.txt")
REFERENCE = pathlib.Path(__file__).parents[1] / "docs" / "commands.md"
WORD = re.compile(r"'[^']*'|\S+")
KEY = re.compile(r"@(\w+)")

Variables = dict[str, Any]


def text(seed: int, count: int) -> str:
    """Words with the frequencies of a language."""
    return " ".join(f"w{int(20000 ** (hash((seed, place)) % 10007 / 10007))}" for place in range(count))


@functools.cache
def document(size: int) -> str:
    """A JSON document of about `size` values."""
    items = [{"id": n, "name": f"item{n}", "price": n % 97 + 0.5, "ok": True} for n in range(max(size // 5, 1))]
    user = {"name": "ann", "visits": 1, "on": True}
    return json.dumps({"title": "order", "items": items, "tags": ["a"], "user": user})


@functools.cache
def noise(size: int, seed: int = 0) -> bytes:
    """Without a carriage return, no part of it looks like an error reply."""
    return random.Random(seed).randbytes(size).replace(b"\r", b" ")


FUNCTIONS: Variables = {
    "V": "v" * 16,
    "text": text,
    "document": document,
    "noise": noise,
    "letters": lambda size, seed: "".join(random.Random(seed).choices("acgt", k=size)),
    "vector": lambda seed: struct.pack("64f", *(byte / 255 for byte in noise(64, seed % 997))),
    "lon": lambda n: round(13 + n * 7919 % 10007 / 10007, 5),
    "lat": lambda n: round(52 + n * 104729 % 10009 / 10009, 5),
    "rand": random.randrange,
}


def key(name: str) -> str:
    return "{t}" + name if name.startswith("t_") else name


def to_python(words: list[str]) -> str:
    """The items of a list display."""
    items = []
    for word in words:
        word = word[1:-1] if word[0] == "'" else KEY.sub(lambda found: key(found[1]), word)
        pieces = [f"({piece})" if at % 2 else repr(piece.encode()) for at, piece in enumerate(word.split("`")) if piece]
        joined = "+".join(piece if piece[0] == "b" else f"str{piece}.encode()" for piece in pieces)
        items.append(pieces[0] if len(pieces) == 1 else joined or "b''")
    return "".join(f"{item}," for item in items)


@functools.cache
def compile_command(command: str) -> Callable[[Variables], Iterator[list[object]]]:
    words = WORD.findall(command)

    def repeated(some: list[str], numbers: str) -> str:
        return f"*[word for e in {numbers} for word in ({to_python(some)})],"

    if words[0] == "EACH":
        source = f"([{to_python(words[1:])}] for e in range(N))"
    elif "..." in words:
        at = words.index("...")
        items = repeated(words[at + 1 :], "range(first, min(first + 500, N))")
        source = f"([{to_python(words[:at])}{items}] for first in range(0, N, 500))"
    elif at := next((at for at, word in enumerate(words) if re.fullmatch(r"\*.+\(", word)), 0):
        end = words.index(")")
        items = repeated(words[at + 1 : end], f"range({words[at][1:-1]})")
        source = f"[[{to_python(words[:at])}{items}{to_python(words[end + 1 :])}]]"
    else:
        source = f"[[{to_python(words)}]]"
    return functools.partial(eval, compile(source, TABLE.name, "eval"))


def expand(source: str, variables: Variables) -> Iterator[list[object]]:
    """The commands of a part of a row. `variables` must include FUNCTIONS and `N`."""
    for command in filter(None, source.split(" ; ")):
        yield from compile_command(command)(variables)


def side(source: str, is_dynamo: bool) -> str:
    return source.split(" <> ")[0 if is_dynamo else -1]


@dataclass(frozen=True)
class Row:
    weight: float
    largest: float
    source: str

    @property
    def has_peer(self) -> bool:
        return side(self.source, is_dynamo=False) != "NOTHING"

    @property
    def keys(self) -> list[str]:
        return KEY.findall(re.sub("'[^']*'", "", self.source))

    def parts(self, is_dynamo: bool) -> tuple[str, str]:
        """What prepares an operation, and what is timed."""
        before, _, timed = side(self.source, is_dynamo).rpartition(" => ")
        return before, timed

    def timed_commands(self) -> Iterator[list[str]]:
        """The first two words of each."""
        for command in self.parts(is_dynamo=True)[1].split(" ; "):
            yield command.removeprefix("EACH ").split()[:2]


@dataclass
class Family:
    sizes: list[int]
    port: str
    data: dict[str, str] = field(default_factory=dict)
    rows: list[Row] = field(default_factory=list)


def parse(table: str) -> tuple[dict[str, Family], list[str]]:
    """The families, and the commands that have no row."""
    timed, _, untimed = table.replace("\\\n    ", "").partition("\n[untimed]\n")
    families: dict[str, Family] = {}
    for line in timed.splitlines():
        if header := re.fullmatch(r"\[(\S+)\] ([\d ]+?)(?: on the (\w+) port)?", line):
            family = families[header[1]] = Family([int(size) for size in header[2].split()], header[3] or "plain")
        elif definition := re.fullmatch(r"(\w+) = (.+)", line):
            family.data[definition[1]] = definition[2]
        elif row := re.fullmatch(r"([\d.]+) \| (?:(\d+) \| )?(.+)", line):
            family.rows.append(Row(float(row[1]), float(row[2] or math.inf), row[3]))
        elif line and not line.startswith("#"):
            raise ValueError(f"{TABLE.name}: this is no row: {line}")
    names: list[str] = []
    for line in filter(None, untimed.splitlines()):
        if not (entry := re.fullmatch(r"([^:]+): \w.+", line)):
            raise ValueError(f"{TABLE.name}: give the reason after a colon: {line}")
        names += entry[1].split(", ")
    return families, names


def documented_commands() -> set[str]:
    """Subcommands stand for their container. dynamo's own commands have headings, and the others rows of a table."""
    found = re.findall(r"^(?:### ([A-Z ]+)$|\| ([A-Z][A-Z_. -]+) \| \d)", REFERENCE.read_text(), re.MULTILINE)
    names = {heading or row for heading, row in found}
    return names - {name.split()[0] for name in names if " " in name}


def faults(table: str) -> list[str]:
    families, untimed = parse(table)
    known = documented_commands()
    rows = (row for family in families.values() for row in family.rows)
    pairs = {" ".join(words) for row in rows for words in row.timed_commands()}
    timed = {pair if pair in known else pair.split()[0] for pair in pairs}
    return [
        *(f"{name} needs a row, or a reason under [untimed]" for name in sorted(known - timed - set(untimed))),
        *(f"{name} has a row, and is under [untimed]" for name in untimed if name in timed),
        *(f"{name} is no command" for name in untimed if name not in known),
    ]


def main() -> int:
    table = TABLE.read_text()
    found = faults(table)
    # The check must notice a missing row of each kind that the reference has.
    for name in "HSETNX", "XINFO STREAM", "MGETVERSIONS", "RING MAP":
        if not any(fault.startswith(f"{name} needs") for fault in faults(table.replace(name, "PING"))):
            found.append(f"the check overlooks {name}")
    for fault in found:
        print(f"benches/{TABLE.name}: {fault}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
