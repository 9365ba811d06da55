#!/usr/bin/env python3
"""Measures search on one node and on three: tag queries, vector queries, and the building of an index.

    benches/search.py --binary target/release/dynamo

One client sends one query at a time, and fetches ten hits. CPU is the sum over all nodes.

A figure is the median of the rounds. Each index is created over existing keys, while three other clients send a request
every 2 ms. Vectors are `FLOAT32`, with the cosine distance.
"""

import argparse
import array
import contextlib
import random
import statistics
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from peers import EVERYSEC_ENGINE, Lab, System, wait_until
from servers import Client, Server, field, tool

# Of a tag query, at either size of the index.
MATCHES = 100
HITS = 10
# One of these groups is 1 % of the vectors.
GROUPS = 100
# The scan is exact, so repeated values do not make it cheaper.
DISTINCT_VECTORS = 997
PROBE_PAUSE_S = 0.002
SCHEMA = ["SCHEMA", "owner", "TAG", "state", "TAG", "price", "NUMERIC"]

Figures = Iterator[tuple[str, str]]
Work = Callable[[Client], None]


def info(node: Server, name: str) -> int:
    return int(field(System([node]).call("INFO", "dynamo"), name))


def create_index(system: System, documents: int, *definition: object) -> None:
    """Returns when every node has indexed the existing keys, of which it has all."""
    goal = info(system.servers[0], "search_documents") + documents
    system.call("FT.CREATE", *definition)

    def is_built(node: Server) -> bool:
        return info(node, "search_documents") == goal and not info(node, "search_indexes_building")

    wait_until(lambda: all(map(is_built, system.servers)), "the index is built")


def longest_wait_ms(system: System, command: Sequence[object], stop: threading.Event) -> float:
    longest = 0.0
    with contextlib.closing(Client(system.port)) as client:
        while not stop.wait(PROBE_PAUSE_S):
            began = time.monotonic()
            client.call(*command)
            longest = max(longest, time.monotonic() - began)
    return longest * 1000


def longest_waits_ms(system: System, commands: Sequence[Sequence[object]], work: Callable[[], None]) -> list[float]:
    """Repeats each command on a connection of its own while `work` runs."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(commands)) as pool:
        probes = [pool.submit(longest_wait_ms, system, command, stop) for command in commands]
        try:
            work()
        finally:
            stop.set()
        return [probe.result() for probe in probes]


def build_index(system: System, documents: int, *definition: object) -> Figures:
    def memory() -> tuple[int, int]:
        return info(system.servers[0], "search_memory_bytes"), system.servers[0].rss_bytes()

    memory_before, cpu_before, began = memory(), system.cpu_seconds(), time.monotonic()
    create_index(system, documents, *definition)
    yield "Building the index, s", f"{time.monotonic() - began:.1f}"
    yield "Its CPU per document, µs", f"{(system.cpu_seconds() - cpu_before) / documents * 1e6:.0f}"
    counted, resident = ((after - before) / documents for after, before in zip(memory(), memory_before, strict=True))
    yield "Index memory per document and node, bytes", f"{counted:,.0f}"
    yield "Growth of the resident memory, likewise", f"{resident:,.0f}"


def cpu_ms(system: System, work: Work, seconds: float) -> float:
    with contextlib.closing(Client(system.port)) as client:
        work(client)
        before, count, end = system.cpu_seconds(), 0, time.monotonic() + seconds
        while time.monotonic() < end:
            work(client)
            count += 1
    return (system.cpu_seconds() - before) / count * 1000


def median_cpu_ms(lab: Lab, system: System, work: Work) -> float:
    system.drain()
    return statistics.median(cpu_ms(system, work, lab.options.seconds) for _ in range(lab.options.rounds))


def vector_field(dimensions: int) -> list[object]:
    return ["v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", dimensions, "DISTANCE_METRIC", "COSINE"]


def knn_query(condition: str, wanted: bytes, *returned: str) -> list[object]:
    """The arguments of FT.SEARCH on the index `vectors`."""
    query = f"{condition}=>[KNN {HITS} @v $wanted AS distance]"
    return ["vectors", query, "PARAMS", 2, "wanted", wanted, "RETURN", len(returned), *returned, "DIALECT", 2]


def query_cpu_ms(lab: Lab, system: System, total: int, *query: object) -> str:
    def search(client: Client) -> None:
        reply = client.call("FT.SEARCH", *query)
        assert (reply[0], len(reply)) == (total, 1 + 2 * HITS), reply

    return f"{median_cpu_ms(lab, system, search):.2f}"


def tags(lab: Lab, system: System) -> Figures:
    """The smaller index covers the first tenth of the keys. Each owner has the same number of documents."""
    documents = lab.options.documents
    tenth = documents // 10

    def write(number: int) -> list[object]:
        key = f"doc:{'first' if number < tenth else 'other'}:{number}"
        return ["HSET", key, "owner", f"u{number // MATCHES}", "state", f"s{number % 5}", "price", number % 10_000]

    lab.load(system, map(write, range(documents)))
    system.drain()
    probes: dict[str, list[object]] = {"GET": ["GET", "probe"], "SET": ["SET", "probe", 1]}
    probes["HSET of an indexed key"] = write(0)
    built: list[tuple[str, str]] = []
    before = longest_waits_ms(system, list(probes.values()), partial(time.sleep, lab.options.seconds))
    build = build_index(system, documents, "all", "PREFIX", 1, "doc:", *SCHEMA)
    during = longest_waits_ms(system, list(probes.values()), partial(built.extend, build))
    yield from built
    for name, busy, idle in zip(probes, during, before, strict=True):
        yield f"Longest {name} during the build (before it), ms", f"{busy:.0f} ({idle:.0f})"
    create_index(system, tenth, "tenth", "PREFIX", 1, "doc:first:", *SCHEMA)
    for index, size in ("tenth", tenth), ("all", documents):
        cpu_ms = query_cpu_ms(lab, system, MATCHES, index, "@owner:{u0}")
        yield f"CPU of a query with {MATCHES} matches among {size:,}, ms", cpu_ms


def vectors(lab: Lab, system: System) -> Figures:
    count, dimensions, chance = lab.options.vectors, lab.options.dimensions, random.Random(0)
    wanted, *values = (
        array.array("f", (chance.uniform(-1, 1) for _ in range(dimensions))).tobytes()
        for _ in range(1 + DISTINCT_VECTORS)
    )

    def write(number: int) -> list[object]:
        return ["HSET", f"vector:{number}", "group", f"g{number % GROUPS}", "v", values[number % DISTINCT_VECTORS]]

    lab.load(system, map(write, range(count)))
    system.drain()
    vector = vector_field(dimensions)
    yield from build_index(system, count, "vectors", "PREFIX", 1, "vector:", "SCHEMA", "group", "TAG", *vector)
    for name, condition in ("without a filter", "*"), ("with a filter that passes 1 %", "@group:{g0}"):
        query = knn_query(condition, wanted, "group", "distance")
        yield f"CPU of a KNN query {name}, ms", query_cpu_ms(lab, system, HITS, *query)


def common_parser(description: str | None, seconds: float) -> argparse.ArgumentParser:
    """The flags that vectors.py has too."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--vectors", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=seconds, help="length of one round of queries")
    parser.add_argument("--directory", help="where to keep the data")
    parser.set_defaults(nodes=3, cli=tool("redis-cli") or "redis-cli")
    return parser


def main() -> None:
    parser = common_parser(__doc__, seconds=1)
    parser.add_argument("--rows", nargs="+", choices=["tags", "vectors"], default=["tags", "vectors"])
    parser.add_argument("--sizes", nargs="+", type=int, choices=[1, 3], default=[1, 3], help="numbers of nodes")
    parser.add_argument("--documents", type=int, default=1_000_000, help="with tags")
    parser.add_argument("--dimensions", type=int, default=768)
    options = parser.parse_args()
    if options.documents < 10 * MATCHES or options.vectors < GROUPS * HITS:
        parser.error(f"the queries need at least {10 * MATCHES} documents and {GROUPS * HITS} vectors")
    tables = {
        "tags": (tags, f"{options.documents:,} hashes with two tags and a number"),
        "vectors": (vectors, f"{options.vectors:,} hashes with a tag and {options.dimensions} dimensions"),
    }
    for measure, title in (tables[name] for name in options.rows):
        columns = []
        for size in options.sizes:
            with Lab(options) as lab:
                start = lab.dynamo if size == 1 else lab.cluster
                columns.append(dict(measure(lab, start(EVERYSEC_ENGINE))))
        heads = ["One node" if size == 1 else "Three nodes" for size in options.sizes]
        print(f"| {title} | {' | '.join(heads)} |\n" + "|---" * (1 + len(heads)) + "|")
        for name in columns[0]:
            print(f"| {name} | {' | '.join(column[name] for column in columns)} |")
        print(flush=True)


if __name__ == "__main__":
    main()
