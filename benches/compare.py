#!/usr/bin/env python3
"""Compares dynamo with Valkey, Kvrocks and etcd in one run, prints a table, and draws the README's chart.

    benches/compare.py --binary target/dist/dynamo --chart benches/chart.svg
    benches/compare.py --binary NEW --baseline OLD --rows bullmq,transfer

The peers are in conda-forge, as valkey-server, kvrocks and etcd. The row `locks` also needs Go. Within 10 % of a target
counts as met. The exit code is 1 if a row misses its target.
"""

import argparse
import pathlib
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import applications
import chart
from peers import CONNECTIONS, RANDOM, Lab, Sample, System, is_complete, key, sets, wait_until, wipe
from servers import tool

KEY = f"key:{RANDOM}"
VALUE = "v" * 64
FIELDS = [word for number in range(5) for word in (f"field{number}", f"value-{number:010}")]
MEMBERS = [f"item-{number}" for number in range(5)]
COLLECTIONS = {
    "hash": ["HSET", *FIELDS],
    "set": ["SADD", *MEMBERS],
    "sorted set": ["ZADD", *(word for score, member in enumerate(MEMBERS) for word in (str(score), member))],
    "list": ["RPUSH", *MEMBERS],
}
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n"
TRANSFER = """
if tonumber(redis.call('GET', KEYS[1])) < 1 then return 0 end
redis.call('DECR', KEYS[1])
return redis.call('INCR', KEYS[2])
"""
DURABLE_PEER = "Valkey, AOF, 2 replicas"
DEFAULT_ENGINE = "fjall-everysec"
RATE, MEMORY, CPU = "ops/s", "B/key", "CPU s"


@dataclass
class Result:
    work: str
    peer: str
    unit: str
    pairs: list[tuple[float, float]]
    target: float | None = None
    tolerance: float = 0.1
    cpu_us: Sequence[float] = ()
    p99_ms: Sequence[float] = ()

    @property
    def ratio(self) -> float:
        return statistics.median(ours / theirs for ours, theirs in self.pairs)

    @property
    def is_met(self) -> bool:
        if self.target is None:
            return True
        if self.unit == RATE:
            return self.ratio >= self.target * (1 - self.tolerance)
        return self.ratio <= self.target * (1 + self.tolerance)

    def line(self) -> str:
        ours, theirs = (statistics.median(side) for side in zip(*self.pairs, strict=True))
        digits = 1 if self.unit == CPU else 0
        bound = "at least" if self.unit == RATE else "at most"
        target = "" if self.target is None else f"{bound} {self.target}" + ("" if self.is_met else ": MISSED")
        figures = f"{ours:,.{digits}f} | {theirs:,.{digits}f} | {self.unit} | {self.ratio:.2f}"
        cpu, p99 = (" / ".join(f"{one:,.1f}" for one in pair) for pair in (self.cpu_us, self.p99_ms))
        return f"| {self.work} | {self.peer} | {figures} | {target} | {cpu} | {p99} |"


def take_turns(lab: Lab, systems: Sequence[System], run: Callable[[System, int], Sample]) -> list[list[Sample]]:
    """The samples of each system, one for each round. The order of the systems alternates."""
    samples = {system: list[Sample]() for system in systems}
    for number in range(lab.options.rounds):
        for system in systems[::-1] if number % 2 else systems:
            samples[system].append(run(system, number))
    return list(samples.values())


def benchmark(
    lab: Lab, systems: Sequence[System], command: Sequence[str], depth: int = 16, keys: int | None = None
) -> list[list[Sample]]:
    """Runs redis-benchmark in turns. Warm-up runs find the number of requests that fills a turn."""
    key_count, requests = keys or lab.options.keys, dict.fromkeys(systems, 200 * depth)
    for system in systems:
        # A short run understates the rate, because it includes opening the connections. With TLS, that takes 0.3 s.
        seconds = 0.0
        while seconds < lab.options.seconds / 2:
            rate, _ = lab.rate(system, command, key_count, depth, requests[system])
            seconds = requests[system] / rate
            requests[system] = max(200 * depth, int(rate * lab.options.seconds))
        system.drain()

    def run(system: System, _: int) -> Sample:
        before = system.cpu_seconds()
        rate, p99_ms = lab.rate(system, command, key_count, depth, requests[system])
        return system.sample(rate, requests[system], before)._replace(p99_ms=p99_ms)

    return take_turns(lab, systems, run)


def rates(work: str, peer: str, samples: list[list[Sample]], target: float | None = None) -> Iterator[Result]:
    """Compares the first system with the peer, and with the baseline if there is a third system."""
    ours, *others = samples
    for theirs, (name, bound, tolerance) in zip(others, [(peer, target, 0.1), ("baseline", 0.95, 0)], strict=False):
        pairs = [(a.per_second, b.per_second) for a, b in zip(ours, theirs, strict=True)]
        cpu_us = [statistics.median(one.cpu_us for one in side) for side in (ours, theirs)]
        p99_ms = [statistics.median(one.p99_ms or 0 for one in side) for side in (ours, theirs) if side[0].p99_ms]
        yield Result(work, name, RATE, pairs, bound, tolerance, cpu_us, p99_ms)


def bytes_per_key(lab: Lab, systems: Sequence[System], command: Sequence[str]) -> list[float]:
    """Writes every key into fresh processes, and returns the growth of each one's resident set."""
    grown = []
    with lab.requests([command[0], key(number), *command[1:]] for number in range(lab.options.keys)) as send:
        for system in systems:
            before = system.servers[0].rss_bytes()
            send(system)
            grown.append((system.servers[0].rss_bytes() - before) / lab.options.keys)
    return grown


def strings(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders("memory")
    ours, valkey, *baseline = bytes_per_key(lab, systems, ["SET", VALUE])
    yield Result("String of 64 bytes", "Valkey", MEMORY, [(ours, valkey)], 1.3)
    for size in baseline:
        yield Result("String of 64 bytes", "baseline", MEMORY, [(ours, size)], 1.05, tolerance=0)
    for command in (["GET", KEY], ["SET", KEY, VALUE]):
        for depth, how, target in ((1, ", no pipeline", 1.0), (16, "", 1.0), (64, ", pipeline of 64", 1.4)):
            yield from rates(command[0] + how, "Valkey", benchmark(lab, systems, command, depth), target)


def logged(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders(DEFAULT_ENGINE)
    yield from rates("SET, default engine", "Valkey, AOF", benchmark(lab, systems, ["SET", KEY, VALUE]), 1.9)
    bytes_per_key(lab, systems, ["SET", VALUE])
    yield from rates("GET, default engine", "Valkey, AOF", benchmark(lab, systems, ["GET", KEY]), 1.0)


def fsynced(lab: Lab) -> Iterator[Result]:
    samples = benchmark(lab, lab.contenders("fjall-always"), ["SET", KEY, VALUE], depth=1)
    yield from rates("SET with fsync, no pipeline", "Valkey, AOF always", samples, 1.0)


def tls(lab: Lab) -> Iterator[Result]:
    systems = lab.over_tls()
    bytes_per_key(lab, systems, ["SET", VALUE])
    for command in (["GET", KEY], ["SET", KEY, VALUE]):
        yield from rates(f"{command[0]} over TLS", "Valkey, TLS", benchmark(lab, systems, command), 1.0)


def collections(lab: Lab) -> Iterator[Result]:
    for name, command in COLLECTIONS.items():
        with Lab(lab.options) as fresh:
            systems = [fresh.dynamo("memory"), fresh.valkey()]
            ours, theirs = bytes_per_key(fresh, systems, command)
            target = 1.4 if name == "hash" else 1.7
            yield Result(f"{name.capitalize()} of 5", "Valkey", MEMORY, [(ours, theirs)], target)


def hset(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders("memory")
    bytes_per_key(lab, systems, COLLECTIONS["hash"])
    yield from rates("HSET of 5 fields", "Valkey", benchmark(lab, systems, ["HSET", KEY, *FIELDS]), 1.1)


def consume(lab: Lab, system: System, entries: int) -> float:
    """Entries per second that a new group reads and acknowledges one by one, in one pipeline."""
    system.call("XGROUP", "CREATE", "jobs", "group", 0)
    read = ["XREADGROUP", "GROUP", "group", "consumer", "COUNT", "1", "STREAMS", "jobs", ">"]
    commands = (one for number in range(entries) for one in (read, ["XACK", "jobs", "group", f"1-{number}"]))
    seconds = lab.load(system, commands)
    if system.call("XPENDING", "jobs", "group", "-", "+", 1):
        raise RuntimeError("an entry was not acknowledged")
    system.call("XGROUP", "DESTROY", "jobs", "group")
    return entries / seconds


def streams(lab: Lab) -> Iterator[Result]:
    systems, entries, grown = [lab.dynamo("memory"), lab.valkey()], lab.options.keys, []
    with lab.requests(["XADD", "jobs", f"1-{number}", *FIELDS] for number in range(entries)) as send:
        for system in systems:
            before = system.servers[0].rss_bytes()
            send(system)
            grown.append((system.servers[0].rss_bytes() - before) / entries)
    yield Result("Stream entry of 5 fields", "Valkey", MEMORY, [(grown[0], grown[1])], 2.0)
    pairs = [(consume(lab, systems[0], entries), consume(lab, systems[1], entries)) for _ in range(lab.options.rounds)]
    yield Result("XREADGROUP with XACK", "Valkey", RATE, pairs, 0.8)
    yield from rates("XADD of 5 fields", "Valkey", benchmark(lab, systems, ["XADD", "events", "*", *FIELDS]), 0.8)


def replicated(lab: Lab) -> Iterator[Result]:
    systems, peer = lab.contenders("memory", nodes=3), "Valkey, 2 replicas"
    bytes_per_key(lab, systems, COLLECTIONS["hash"])
    yield from rates("HSET of 5 fields, 3 nodes", peer, benchmark(lab, systems, ["HSET", KEY, *FIELDS]), 0.9)
    bytes_per_key(lab, systems, ["SET", VALUE])
    for command in (["GET", KEY], ["SET", KEY, VALUE], ["EVAL", LIMITER, "1", f"limit:{RANDOM}"]):
        yield from rates(f"{command[0]}, 3 nodes", peer, benchmark(lab, systems, command), 0.9)


def scripts(lab: Lab) -> Iterator[Result]:
    setups = (("memory", "", "Valkey", 1.0), (DEFAULT_ENGINE, ", default engine", "Valkey, AOF", 0.9))
    for engine, how, peer, target in setups:
        with Lab(lab.options) as fresh:
            samples = benchmark(fresh, fresh.contenders(engine), ["EVAL", LIMITER, "1", KEY])
            yield from rates(f"EVAL of a rate limiter{how}", peer, samples, target)


def transfer(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders(DEFAULT_ENGINE, nodes=3)
    bytes_per_key(lab, systems, ["SET", "1000000"])
    for depth, how, target in ((1, ", no pipeline", 0.35), (16, "", 0.25)):
        samples = benchmark(lab, systems, ["EVAL", TRANSFER, "2", KEY, KEY], depth)
        yield from rates(f"EVAL on two keys{how}, 3 nodes", DURABLE_PEER, samples, target)


def strong(lab: Lab) -> Iterator[Result]:
    """Both clusters acknowledge a write once two nodes have fsynced it."""
    keys = max(1, lab.options.keys // 10)
    systems = [lab.with_policy(policy, keys) for policy in ("STRONG", "LWW DW 2")]
    for command, target in ((["GET", KEY], 0.6), (["SET", KEY, VALUE], 0.25)):
        for depth, how in ((1, ", no pipeline"), (16, "")):
            samples = benchmark(lab, systems, command, depth, keys)
            yield from rates(f"Strong {command[0]}{how}, 3 nodes", "ordinary keys, DW 2", samples, target)


def locks(lab: Lab) -> Iterator[Result]:
    applications.build_locks(lab.options.go)
    protocols, rounds = {lab.with_policy("STRONG"): "redis", lab.etcd(): "etcd"}, {}
    for system, protocol in protocols.items():
        warm_up = applications.locks(system, protocol, 5)
        rounds[system] = max(5, int(warm_up.per_second * lab.options.seconds / CONNECTIONS))
    samples = take_turns(lab, list(protocols), lambda one, _: applications.locks(one, protocols[one], rounds[one]))
    yield from rates("Taking and releasing a strong lock, 3 nodes", "etcd, 3 nodes", samples)


def bullmq(lab: Lab, how: str, target: float, queue: str = "jobs%d", workers: int = 1) -> Iterator[Result]:
    """Each round has a new queue, so the rounds are alike and the queue's seats vary."""

    def run(system: System, number: int) -> Sample:
        return applications.bullmq(system, queue % number, lab.options.jobs, system.write_ports[:workers])

    samples = take_turns(lab, lab.contenders(DEFAULT_ENGINE, nodes=3), run)
    yield from rates(f"BullMQ, {how}, 3 nodes", DURABLE_PEER, samples, target)


def bullmq_backlog(lab: Lab) -> Iterator[Result]:
    systems, waiting = lab.contenders(DEFAULT_ENGINE, nodes=3), lab.options.keys // 2
    for system in systems:
        applications.fill_bullmq(lab, system, "jobs", waiting)
    samples = take_turns(lab, systems, lambda one, _: applications.bullmq(one, "jobs", lab.options.jobs, [one.port]))
    yield from rates(f"BullMQ, {waiting:,} waiting, 3 nodes", DURABLE_PEER, samples, 0.3)


def python_jobs(lab: Lab, library: str) -> Iterator[Result]:
    """The client limits the rate, so the figure to watch is the servers' CPU."""

    def run(system: System, number: int) -> Sample:
        return applications.python_library(system, library.lower(), f"jobs{number}", max(1, lab.options.jobs // 4))

    samples = take_turns(lab, lab.contenders(DEFAULT_ENGINE, nodes=3), run)
    yield from rates(f"{library}, 3 nodes", DURABLE_PEER, samples)


def larger_than_memory(lab: Lab) -> Iterator[Result]:
    keys = 5 * lab.options.keys
    systems, seconds = [lab.dynamo(DEFAULT_ENGINE, "storage.cache_bytes=64mb"), lab.kvrocks(64)], []
    with lab.requests(sets(0, keys, 400)) as send:
        for system in systems:
            seconds.append(send(system))
            system.drain()
    yield Result("Load beyond the cache", "Kvrocks", RATE, [(keys / seconds[0], keys / seconds[1])], 1.5)
    yield from rates("GET beyond the cache", "Kvrocks", benchmark(lab, systems, ["GET", KEY], keys=keys), 1.0)


def replicated_load(lab: Lab) -> Iterator[Result]:
    cluster, batch = lab.three_nodes(DEFAULT_ENGINE, cache="64mb"), lab.options.keys // 2
    before = lab.load(cluster, sets(0, batch, 400))
    lab.load(cluster, sets(batch, 2 * batch, 400))
    cluster.call("SAVE")
    cluster.drain()
    after = lab.load(cluster, sets(3 * batch, batch, 400))
    yield Result("Load beyond the cache, 3 nodes", "within the cache", RATE, [(batch / after, batch / before)], 0.5)


def rebuild_cpu(options: argparse.Namespace, keys: int) -> float:
    """CPU time of all nodes until a wiped one has its data again."""
    with Lab(options) as lab:
        cluster = lab.three_nodes(DEFAULT_ENGINE, cache="8mb")
        lab.load(cluster, sets(0, keys, 64))
        cluster.drain()
        node = cluster.servers[1]
        before = cluster.cpu_seconds() - node.cpu_seconds()
        wipe(node)
        node.start()
        wait_until(partial(is_complete, node), "the wiped node is rebuilt")
        cluster.drain()
        return float(cluster.cpu_seconds() - before)


def rebuild(lab: Lab) -> Iterator[Result]:
    small, large = (rebuild_cpu(lab.options, factor * lab.options.keys) for factor in (1, 10))
    yield Result("Rebuild of a wiped node", "a tenth of the keys", CPU, [(large, small)], 12)


ROWS: dict[str, Callable[[Lab], Iterator[Result]]] = {
    "strings": strings,
    "logged": logged,
    "fsynced": fsynced,
    "tls": tls,
    "collections": collections,
    "hset": hset,
    "streams": streams,
    "replicated": replicated,
    "scripts": scripts,
    "transfer": transfer,
    "strong": strong,
    "locks": locks,
    "bullmq": partial(bullmq, how="default names", target=0.4),
    "bullmq-spread": partial(bullmq, how="a worker per node", target=0.3, workers=3),
    "bullmq-backlog": bullmq_backlog,
    "bullmq-tagged": partial(bullmq, how="hash tag", target=0.9, queue="{jobs%d}"),
    "rq": partial(python_jobs, library="RQ"),
    "celery": partial(python_jobs, library="Celery"),
    "cold": larger_than_memory,
    "cold-cluster": replicated_load,
    "rebuild": rebuild,
}


def draw(results: Sequence[Result]) -> str:
    def bars(unit: str) -> list[tuple[str, float]]:
        shown = (one for one in results if one.unit == unit and one.peer.startswith(("Valkey", "Kvrocks", "etcd")))
        return [(f"{one.work} ({one.peer})", one.ratio) for one in shown]

    return chart.draw(
        [
            ("Throughput relative to the peer (higher is better)", True, bars(RATE)),
            ("Memory per key relative to the peer (lower is better)", False, bars(MEMORY)),
        ]
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/dist/dynamo")
    parser.add_argument("--baseline", help="another build that takes turns too: rates must stay within 5 %% of it")
    parser.add_argument("--rows", default=",".join(ROWS), help="some of %(default)s")
    parser.add_argument("--chart", type=pathlib.Path, help="where to write the chart")
    parser.add_argument("--keys", type=int, default=200_000, help="the rows on disk use multiples of this")
    parser.add_argument("--jobs", type=int, default=2000, help="in one run of BullMQ; RQ and Celery run a quarter")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5, help="length of one run")
    parser.add_argument("--directory", help="where the servers keep their data")
    programs = {"valkey": "valkey-server", "kvrocks": "kvrocks", "benchmark": "redis-benchmark", "cli": "redis-cli"}
    programs |= {"etcd": "etcd", "go": "go"}
    for flag, program in programs.items():
        parser.add_argument(f"--{flag}", default=tool(program) or program, help=f"the path of {program}")
    options = parser.parse_args()
    rows = options.rows.split(",")
    if unknown := [row for row in rows if row not in ROWS]:
        parser.error(f"unknown rows: {', '.join(unknown)}")
    for flag, row in ("kvrocks", "cold"), ("etcd", "locks"), ("go", "locks"):
        if row not in rows:
            del programs[flag]
    if absent := [path for flag in ("binary", *programs) if not shutil.which(path := getattr(options, flag))]:
        parser.error(f"not found: {', '.join(absent)}")
    print("| Work | Peer | dynamo | Peer | Unit | Ratio | Target | Server CPU, µs/op | p99, ms |\n" + "|---" * 9 + "|")
    results, has_failed, began = [], False, time.monotonic()
    for row in rows:
        try:
            with Lab(options) as lab:
                for result in ROWS[row](lab):
                    results.append(result)
                    print(result.line(), flush=True)
        except RuntimeError as error:
            has_failed = True
            print(f"{row} failed: {error}", flush=True)
    print(f"\n{(time.monotonic() - began) / 60:.1f} minutes")
    if options.chart:
        options.chart.write_text(draw(results))
    return 1 if has_failed or not all(result.is_met for result in results) else 0


if __name__ == "__main__":
    sys.exit(main())
