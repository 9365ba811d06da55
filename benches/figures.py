#!/usr/bin/env python3
"""Ranks the figures that commands.py and interfaces.py have written with `--out`.

    benches/figures.py one-node.tsv five-nodes.tsv

A later file replaces the same rows of an earlier one, so a short run can repeat doubtful rows.

A ratio is dynamo's CPU time over its peer's. On a cluster, a write is compared with the peer's time for three copies.
The score ranks the gaps by how much they matter: it is the ratio less 1, times the row's weight, and a key of a hundred
times the size counts as a fifth as common. A row without a peer is shown with its growth from its smallest size.
"""

import argparse
import csv
import pathlib
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

COPIES = 3
LIMITS = (2, 5, 20)


class Figure(NamedTuple):
    """Times are microseconds of CPU per operation. A figure of 0 was not measured."""

    nodes: int
    family: str
    size: int
    weight: float
    ratio: float
    cpu_us: float
    peer_us: float
    baseline_us: float
    note: str
    row: str

    @property
    def score(self) -> float:
        return float((self.ratio - 1) * self.weight * (max(self.size, 10) / 10) ** -0.35)

    @property
    def change(self) -> float:
        return self.cpu_us / self.baseline_us


def ratio(cpu_us: float, peer_us: float, nodes: int, is_write: bool) -> float:
    return cpu_us / peer_us / (min(nodes, COPIES) if is_write else 1) if peer_us else 0.0


def read(path: pathlib.Path) -> Iterator[Figure]:
    with path.open(newline="") as file:
        for cells in list(csv.reader(file, "excel-tab"))[1:]:
            kinds = Figure.__annotations__.values()
            yield Figure(*(kind(cell) for kind, cell in zip(kinds, cells, strict=True)))


def record(figures: Iterable[Figure], path: pathlib.Path | None) -> int:
    """Writes each figure as it arrives, and prints the report. Returns the exit code, which is 1 if a row failed."""
    found = []
    with (path or pathlib.Path("/dev/null")).open("w", newline="", buffering=1) as file:
        writer = csv.writer(file, "excel-tab", lineterminator="\n")
        writer.writerow(Figure._fields)
        for figure in figures:
            writer.writerow(f"{cell:.6g}" if isinstance(cell, float) else cell for cell in figure)
            found.append(figure)
    report(found)
    return 0 if found and all(figure.cpu_us for figure in found) else 1


def table(title: str, columns: Sequence[str], lines: Iterable[Sequence[object]]) -> None:
    def show(cell: object) -> str:
        return f"{cell:,.{2 if cell < 100 else 0}f}" if isinstance(cell, float) else str(cell)[:110]

    if body := [f"| {' | '.join(map(show, line))} |" for line in lines]:
        print(f"\n{title}\n\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|", *body, sep="\n")


def summary(name: str, ratios: Sequence[float]) -> Sequence[object]:
    beyond = (sum(one > limit for one in ratios) for limit in LIMITS)
    return [name, len(ratios), statistics.geometric_mean(ratios), *beyond]


def summaries(figures: Sequence[Figure]) -> Iterator[Sequence[object]]:
    if figures:
        yield summary("All", [one.ratio for one in figures])
    if before := [one.ratio / one.change for one in figures if one.baseline_us]:
        yield summary("All, baseline", before)
    for family in dict.fromkeys(one.family for one in figures):
        yield summary(family, [one.ratio for one in figures if one.family == family])


def report(figures: Iterable[Figure], top: int = 100) -> None:
    by_nodes = defaultdict[int, list[Figure]](list)
    for figure in {(one.nodes, one.family, one.size, one.row): one for one in figures}.values():
        by_nodes[figure.nodes].append(figure)
    for nodes, some in sorted(by_nodes.items()):
        print(f"\n# {nodes} node{'s' * (nodes > 1)}")
        report_one(some, top)


def report_one(figures: Sequence[Figure], top: int) -> None:
    compared = [one for one in figures if one.ratio]
    table("Ratios", ["Family", "Rows", "Geometric mean", *(f"Beyond {one}" for one in LIMITS)], summaries(compared))

    def rank(title: str, name: str, some: Iterable[Figure], by: Callable[[Figure], float], count: int) -> None:
        worst = sorted(some, key=by, reverse=True)[:count]
        lines = ([by(one), one.size, one.cpu_us, one.peer_us or "", one.baseline_us or "", one.row] for one in worst)
        table(title, [name, "Size", "dynamo, µs", "Peer, µs", "Baseline, µs", "Row"], lines)

    rank("The highest ratios", "Ratio", compared, lambda one: one.ratio, top)
    rank("The highest scores", "Score", (one for one in compared if one.score > 0), lambda one: one.score, top // 3)
    if changed := [one for one in figures if one.cpu_us and one.baseline_us]:
        mean = statistics.geometric_mean(one.change for one in changed)
        title = f"The largest losses to the baseline. The geometric mean of all {len(changed)} rows is {mean:.2f}"
        rank(title, "Over the baseline", (one for one in changed if one.change > 1), lambda one: one.change, top // 3)
    alone = [one for one in figures if one.cpu_us and not one.ratio]
    smallest = {one.row: one.cpu_us for one in sorted(alone, key=lambda one: -one.size)}
    title = f"The slowest of the {len(alone)} rows without a peer"
    slowest = sorted(alone, key=lambda one: -one.cpu_us)[: top // 2]
    rank(title, "Growth", slowest, lambda one: one.cpu_us / smallest[one.row], top)
    table("Failed", ["Size", "Error", "Row"], ([one.size, one.note, one.row] for one in figures if not one.cpu_us))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("files", nargs="+", type=pathlib.Path)
    parser.add_argument("--top", type=int, default=100, help="the length of the longest list")
    options = parser.parse_args()
    report((figure for path in options.files for figure in read(path)), options.top)


if __name__ == "__main__":
    main()
