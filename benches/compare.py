#!/usr/bin/env python3
"""Compares dynamo with Valkey, Kvrocks and etcd in one run, and prints a table. headline.py has the main figures.

    benches/compare.py --binary target/dist/dynamo
    benches/compare.py --binary NEW --baseline OLD --rows bullmq,transfer

compat/setup.py installs Valkey. The row `cold` needs Kvrocks, and the row `locks` needs etcd and Go:

    micromamba create -y -p target/peers -c conda-forge kvrocks etcd
    PATH=$PATH:$PWD/target/peers/bin

- Unless a row says otherwise, redis-benchmark uses 48 connections to one node, random keys and a pipeline of 16.
- The disk engine has `everysec`, as Valkey's AOF has, except in `fsynced`. durable.py measures the default, `always`.
- `plain` and `plain-pipelined` run every test of redis-benchmark.
- `cold` loads a million random values of 400 bytes, with 64 MB of cache. Its GETs need rounds of at least 1.5 s.
- In `locks`, each of 48 clients takes and releases its own lock: on dynamo with go-redis, by SET NX and a script, and
  on etcd with its Go client's Mutex.
- `steady` spreads 48 connections over the nodes, and times each SET from when it was due. The delays of its Python
  client count for both systems. `tail` does the same with GETs and expiring SETs, on new servers in each round.
- With `--nodes 5`, both systems still keep three copies.
- `--baseline` takes part in `memory`, and in the rows that have a Valkey and measure a rate, except `streams`.

A ratio is the median of the rounds' ratios. Within 10 % of a target counts as met. The exit code is 1 if a row misses
its target.

Memory is the growth of a fresh process's resident set with the memory engine, for each key, element or stream entry.
In `memory`, the collections hold 400,000 elements of 10 bytes in all, a hash field has a value of 8 bytes, and YCSB's
record is a hash of ten values of 100 bytes. In `tail`, a preceding load makes the LSM tree merge, and Valkey rewrite
its AOF, during the measurement.
"""

import argparse
import pathlib
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import applications
import chart
import steady
from peers import (
    CONNECTIONS,
    DEFAULT_ENGINE,
    EVERYSEC_ENGINE,
    RANDOM,
    Lab,
    Sample,
    System,
    key,
    sets,
    wait_until,
    wait_until_complete,
    wipe,
)
from programs import Programs
from servers import field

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
# The command that adds to each type, and its arguments for one element.
ELEMENTS = {"list": "RPUSH {name}", "set": "SADD {name}", "hash": "HSET {name} 12345678", "sorted set": "ZADD 1 {name}"}
LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n"
BALANCE = "1000000"  # Of each key before the transfers.
TRANSFER = """
if tonumber(redis.call('GET', KEYS[1])) < 1 then return 0 end
redis.call('DECR', KEYS[1])
return redis.call('INCR', KEYS[2])
"""
DURABLE_PEER = "Valkey, AOF, 2 replicas"
FSYNCED_PEER = "Valkey, AOF always, 2 replicas"
RATE, MEMORY, CPU, CPU_PER_OPERATION, LATENCY = "ops/s", "B/key", "CPU s", "CPU µs/op", "ms"
# Each kind of write, and the command that gives each key something to remove before each run.
WRITES: dict[str, tuple[list[str], list[str]]] = {
    "SET": (["SET", KEY, VALUE], []),
    "INCR": (["INCR", f"counter:{RANDOM}"], []),
    "HSET": (["HSET", f"hash:{RANDOM}", *FIELDS], []),
    "RPUSH": (["RPUSH", f"list:{RANDOM}", VALUE], []),
    "LPOP": (["LPOP", f"list:{RANDOM}"], ["RPUSH", f"list:{RANDOM}", VALUE]),
    "DEL": (["DEL", KEY], ["SET", KEY, VALUE]),
    "DEL of 2": (["DEL", KEY, KEY], ["SET", KEY, VALUE]),
    "MSET of 2": (["MSET", KEY, VALUE, KEY, VALUE], []),
    "EVAL on one key": (["EVAL", LIMITER, "1", f"limit:{RANDOM}"], []),
}
TAGGED_QUEUE = "{jobs%d}"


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
        digits = {CPU: 1, LATENCY: 2}.get(self.unit, 0)
        bound = "at least" if self.unit == RATE else "at most"
        target = "" if self.target is None else f"{bound} {self.target}" + ("" if self.is_met else ": MISSED")
        figures = f"{ours:,.{digits}f} | {theirs:,.{digits}f} | {self.unit} | {self.ratio:.2f}"
        cpu, p99 = (" / ".join(f"{one:,.1f}" for one in pair) for pair in (self.cpu_us, self.p99_ms))
        return f"| {self.work} | {self.peer} | {figures} | {target} | {cpu} | {p99} |"


def take_turns[T](lab: Lab, systems: Sequence[System], run: Callable[[System, int], T]) -> list[list[T]]:
    """The samples of each system, one for each round. The order of the systems alternates."""
    samples = {system: list[T]() for system in systems}
    for number in range(lab.options.rounds):
        for system in systems[::-1] if number % 2 else systems:
            samples[system].append(run(system, number))
    return list(samples.values())


def take_timed_turns(
    lab: Lab, systems: Sequence[System], flags: Sequence[object], least_requests: int = 200
) -> list[list[Sample]]:
    """Runs redis-benchmark in turns. Warm-up runs find the number of requests that fills a turn."""
    requests = dict.fromkeys(systems, least_requests)

    def measure(system: System) -> dict[str, str]:
        return lab.run_benchmark(system, "-n", requests[system], *flags)[-1]

    for system in systems:
        # A short run understates the rate, because it includes opening the connections. With TLS, that takes 0.3 s.
        seconds = 0.0
        while seconds < lab.options.seconds / 2:
            rate = float(measure(system)["rps"])
            seconds = requests[system] / rate
            requests[system] = max(least_requests, int(rate * lab.options.seconds))
        system.drain()

    def run(system: System, _: int) -> Sample:
        before = system.cpu_by_server()
        row = measure(system)
        return system.sample(float(row["rps"]), requests[system], before)._replace(p99_ms=float(row["p99_latency_ms"]))

    return take_turns(lab, systems, run)


def benchmark(
    lab: Lab, systems: Sequence[System], command: Sequence[str], depth: int = 16, keys: int | None = None
) -> list[list[Sample]]:
    """One command on random keys."""
    flags = ["-c", CONNECTIONS, "-P", depth, "-r", keys or lab.options.keys, *command]
    return take_timed_turns(lab, systems, flags, 200 * depth)


def rates(work: str, peer: str, samples: list[list[Sample]], target: float | None = None) -> Iterator[Result]:
    """Compares the first system with the peer, and with the baseline if there is a third system."""
    ours, *others = samples
    for theirs, (name, bound, tolerance) in zip(others, [(peer, target, 0.1), ("baseline", 0.95, 0)], strict=False):
        pairs = [(a.per_second, b.per_second) for a, b in zip(ours, theirs, strict=True)]
        cpu_us = [statistics.median(one.cpu_us for one in side) for side in (ours, theirs)]
        p99_ms = [statistics.median(one.p99_ms or 0 for one in side) for side in (ours, theirs) if side[0].p99_ms]
        yield Result(work, name, RATE, pairs, bound, tolerance, cpu_us, p99_ms)


def bytes_per_item(lab: Lab, systems: Sequence[System], commands: Iterable[Sequence[str]], items: int) -> list[float]:
    """Writes into fresh processes, and returns the growth of each one's resident set."""
    grown = []
    with lab.requests(commands) as send:
        for system in systems:
            before = system.servers[0].rss_bytes()
            send(system)
            grown.append((system.servers[0].rss_bytes() - before) / items)
    return grown


def bytes_per_key(lab: Lab, systems: Sequence[System], command: Sequence[str]) -> list[float]:
    commands = ([command[0], key(number), *command[1:]] for number in range(lab.options.keys))
    return bytes_per_item(lab, systems, commands, lab.options.keys)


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
    systems = lab.contenders(EVERYSEC_ENGINE)
    yield from rates("SET, everysec", "Valkey, AOF", benchmark(lab, systems, ["SET", KEY, VALUE]), 1.9)
    bytes_per_key(lab, systems, ["SET", VALUE])
    yield from rates("GET, everysec", "Valkey, AOF", benchmark(lab, systems, ["GET", KEY]), 1.0)


def unpersisted(lab: Lab) -> list[System]:
    """Neither server waits for a disk: dynamo has `everysec`, and Valkey no persistence."""
    baseline = [lab.dynamo(EVERYSEC_ENGINE, binary=lab.options.baseline)] if lab.options.baseline else []
    return [lab.dynamo(EVERYSEC_ENGINE), lab.valkey(), *baseline]


def plain(lab: Lab, depth: int) -> Iterator[Result]:
    """Every test of redis-benchmark, in its order, with its own keys, values and connections."""
    systems = unpersisted(lab)
    titles = (row["test"] for row in lab.run_benchmark(systems[1], "-n", 100))
    for test in dict.fromkeys(title.split()[0] for title in titles):
        # A reply of LRANGE has hundreds of elements.
        requests = int(lab.options.seconds * (4000 if test.startswith("LRANGE") else 25_000 * min(depth, 12)))

        def run(system: System, _: int, test: str = test, requests: int = requests) -> Sample:
            before = system.cpu_by_server()
            row = lab.run_benchmark(system, "-t", test.lower(), "-P", depth, "-n", requests)[-1]
            return system.sample(float(row["rps"]), requests, before)._replace(p99_ms=float(row["p99_latency_ms"]))

        how = ", no pipeline" if depth == 1 else ""
        yield from rates(f"redis-benchmark's {test}{how}", "Valkey", take_turns(lab, systems, run), 0.9)


def expiring(lab: Lab) -> Iterator[Result]:
    systems, arguments = unpersisted(lab), [VALUE, "EX", "3600"]
    bytes_per_key(lab, systems, ["SET", *arguments])
    yield from rates("SET with EX, everysec", "Valkey", benchmark(lab, systems, ["SET", KEY, *arguments]), 0.9)


def fsynced(lab: Lab) -> Iterator[Result]:
    samples = benchmark(lab, lab.contenders(DEFAULT_ENGINE), ["SET", KEY, VALUE], depth=1)
    yield from rates("SET with fsync, no pipeline", "Valkey, AOF always", samples, 1.0)


def collections(lab: Lab) -> Iterator[Result]:
    for name, command in COLLECTIONS.items():
        with Lab(lab.options) as fresh:
            systems = [fresh.dynamo("memory"), fresh.valkey()]
            ours, theirs = bytes_per_key(fresh, systems, command)
            target = 1.4 if name == "hash" else 1.7
            yield Result(f"{name.capitalize()} of 5", "Valkey", MEMORY, [(ours, theirs)], target)


def memory_loads(count: int) -> Iterator[tuple[str, int, float, Iterable[Sequence[str]]]]:
    """The name of each item, their number, the target, and the commands that write them."""
    size, step = 10_000, 100
    for kind, form in ELEMENTS.items():
        command, arguments = form.split(maxsplit=1)
        words = [arguments.format(name=f"m{number:09}") for number in range(count)]
        adds = ([command, key(at // size), *" ".join(words[at : at + step]).split()] for at in range(0, count, step))
        yield f"Element of a {kind} of {size:,}", count, 1.5, adds
    pushes = (["RPUSH", key(at), *map(str, range(at, at + 200))] for at in range(0, count, 200))
    yield "Element of a list of 200 integers", count, 1.5, pushes
    entries = (["XADD", "events", f"{n + 1}", "user", f"u{n}", "event", "click"] for n in range(count // 2))
    yield "Stream entry of 2 fields", count // 2, 1.5, entries
    yield "Stream entry of 5 fields", count // 2, 1.5, (["XADD", "jobs", f"1-{n}", *FIELDS] for n in range(count // 2))
    record = [word for number in range(10) for word in (f"field{number}", "v" * 100)]
    yield "YCSB's record", count // 20, 1.0, (["HSET", key(number), *record] for number in range(count // 20))


def memory(lab: Lab) -> Iterator[Result]:
    """Twice as many elements as `--keys`."""
    for name, items, target, commands in memory_loads(2 * lab.options.keys):
        with Lab(lab.options) as fresh:
            ours, valkey, *baseline = bytes_per_item(fresh, fresh.contenders("memory"), commands, items)
            yield Result(name, "Valkey", MEMORY, [(ours, valkey)], target)
            for size in baseline:
                yield Result(name, "baseline", MEMORY, [(ours, size)], 1.05, tolerance=0)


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
    systems, entries = [lab.dynamo("memory"), lab.valkey()], lab.options.keys
    adds = (["XADD", "jobs", f"1-{number}", *FIELDS] for number in range(entries))
    with lab.requests(adds) as send:
        for system in systems:
            send(system)
    pairs = [(consume(lab, systems[0], entries), consume(lab, systems[1], entries)) for _ in range(lab.options.rounds)]
    yield Result("XREADGROUP with XACK", "Valkey", RATE, pairs, 0.8)
    yield from rates("XADD of 5 fields", "Valkey", benchmark(lab, systems, ["XADD", "events", "*", *FIELDS]), 0.8)


def replicated(lab: Lab) -> Iterator[Result]:
    systems, peer = lab.contenders("memory", replicated=True), "Valkey, 2 replicas"
    bytes_per_key(lab, systems, COLLECTIONS["hash"])
    yield from rates(f"HSET of 5 fields, {lab.size}", peer, benchmark(lab, systems, ["HSET", KEY, *FIELDS]), 0.9)
    bytes_per_key(lab, systems, ["SET", VALUE])
    for command in (["GET", KEY], ["SET", KEY, VALUE], ["EVAL", LIMITER, "1", f"limit:{RANDOM}"]):
        yield from rates(f"{command[0]}, {lab.size}", peer, benchmark(lab, systems, command), 0.9)
    yield from rates(f"MGET of 10, {lab.size}", peer, benchmark(lab, systems, ["MGET", *[KEY] * 10]), 0.9)
    for command, target in ((["GET", KEY], 0.9), (["SET", KEY, VALUE], 0.8)):
        yield from rates(f"{command[0]}, no pipeline, {lab.size}", peer, benchmark(lab, systems, command, 1), target)


def publish(lab: Lab) -> Iterator[Result]:
    """Every server has a subscriber. Valkey does not wait for its replicas, so there is no target against it."""
    systems = lab.contenders("memory", replicated=True)
    for system in systems:
        for server in system.servers:
            command = [lab.options.cli, "-p", str(server.port), "SUBSCRIBE", "news"]
            lab.callback(lab.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).kill)
    for depth, how in ((1, ", no pipeline"), (16, "")):
        samples = benchmark(lab, systems, ["PUBLISH", "news", VALUE], depth)
        yield from rates(f"PUBLISH{how}, {lab.size}", "Valkey, 2 replicas", samples)


def scripts(lab: Lab) -> Iterator[Result]:
    setups = (("memory", "", "Valkey", 1.0), (EVERYSEC_ENGINE, ", everysec", "Valkey, AOF", 0.9))
    for engine, how, peer, target in setups:
        with Lab(lab.options) as fresh:
            samples = benchmark(fresh, fresh.contenders(engine), ["EVAL", LIMITER, "1", KEY])
            yield from rates(f"EVAL of a rate limiter{how}", peer, samples, target)


def gather_seats(lab: Lab, system: System, load: Sequence[object]) -> None:
    """Seats gather after 5 s of transactions across partitions, and a turn is shorter. A row measures the steady
    state, so this runs an endless load, untimed, until they have. Valkey, older builds and one partition need none."""

    def is_spread() -> bool:
        info = system.call("INFO")
        return bool(field(info, "seats_gathered_on") == "" and field(info, "partitions") != "1")

    if lab.options.nodes == 3 and is_spread():
        with subprocess.Popen(list(map(str, load)), stdout=subprocess.DEVNULL) as driver:
            try:
                wait_until(lambda: not is_spread(), "the seats gather", timeout_s=60)
            finally:
                driver.kill()
        system.drain()


def transfer(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders(EVERYSEC_ENGINE, replicated=True)
    bytes_per_key(lab, systems, ["SET", BALANCE])
    command = ["EVAL", TRANSFER, "2", KEY, KEY]
    # Long pipelines leave the seats spread.
    yield from rates(f"EVAL on two keys, {lab.size}", DURABLE_PEER, benchmark(lab, systems, command), 0.3)
    for one in systems:
        gather_seats(lab, one, [lab.options.benchmark, "-p", one.port, "-l", "-r", lab.options.keys, *command])
    samples = benchmark(lab, systems, command, depth=1)
    yield from rates(f"EVAL on two keys, no pipeline, {lab.size}", DURABLE_PEER, samples, 0.35)


def strong(lab: Lab) -> Iterator[Result]:
    """Both clusters acknowledge a write once two nodes have fsynced it."""
    keys = max(1, lab.options.keys // 10)
    systems = [lab.with_policy(policy, keys) for policy in ("STRONG", "LWW DW 2")]
    for command, target in ((["GET", KEY], 0.6), (["SET", KEY, VALUE], 0.25)):
        for depth, how in ((1, ", no pipeline"), (16, "")):
            samples = benchmark(lab, systems, command, depth, keys)
            yield from rates(f"Strong {command[0]}{how}, {lab.size}", "ordinary keys, DW 2", samples, target)


def strong_set(lab: Lab) -> Iterator[Result]:
    systems = lab.strong_contenders()
    for depth, how, target in ((1, ", no pipeline", 0.5), (16, "", 0.35)):
        samples = benchmark(lab, systems, ["SET", KEY, VALUE], depth)
        yield from rates(f"Strong SET{how}, {lab.size}", FSYNCED_PEER, samples, target)


def safe_set(lab: Lab) -> Iterator[Result]:
    systems = lab.contenders(EVERYSEC_ENGINE, "client.safe_writes=all", replicated=True)
    samples = benchmark(lab, systems, ["SET", KEY, VALUE], depth=1)
    yield from rates(f"Safe SET, no pipeline, {lab.size}", DURABLE_PEER, samples, 0.4)


def safe_cost(lab: Lab) -> Iterator[Result]:
    """One cluster takes turns with itself, under two values of `client.safe_writes`."""
    nodes, keys = lab.cluster(EVERYSEC_ENGINE).servers, max(1, lab.options.keys // 4)
    settings, peer = {System(nodes): "all", System(nodes): "consumers"}, "plain writes"

    def configure(setting: str) -> None:
        for node in nodes:
            System([node]).call("CONFIG", "SET", "client.safe_writes", setting)

    def write(kind: str, depth: int, system: System, _: int) -> Sample:
        command, refill = WRITES[kind]
        if refill:
            configure("consumers")
            lab.load(system, ([word.replace(RANDOM, f"{number:012}") for word in refill] for number in range(keys)))
            system.drain()
        configure(settings[system])
        # With more requests, many removals would find nothing.
        requests, before = max(CONNECTIONS * depth, keys // 4), system.cpu_by_server()
        rate, p99_ms = lab.rate(system, command, keys, depth, requests)
        return system.sample(rate, requests, before)._replace(p99_ms=p99_ms)

    def run_jobs(system: System, number: int) -> Sample:
        configure(settings[system])
        return bullmq_round(lab, TAGGED_QUEUE + settings[system], 1, system, number)

    for kind in WRITES:
        for depth, how in ((1, ", no pipeline"), (16, "")):
            samples = take_turns(lab, list(settings), partial(write, kind, depth))
            yield from rates(f"Safe {kind}{how}, {lab.size}", peer, samples)
    yield from rates(f"Safe BullMQ, hash tag, {lab.size}", peer, take_turns(lab, list(settings), run_jobs))


def steady_rate(lab: Lab) -> Iterator[Result]:
    """A run is long enough to include the flushes of the disk engine."""
    systems, rate = lab.contenders(EVERYSEC_ENGINE, replicated=True), lab.options.rate
    requests = max(1, int(20 * lab.options.seconds * rate))
    ours, *others = take_turns(lab, systems, lambda one, _: steady.measure(one, rate, requests, lab.options.keys))
    work = f"{rate:,} SETs of 1 kB a second, {lab.size}"
    for theirs, (peer, target) in zip(others, [(DURABLE_PEER, 1.5), ("baseline", None)], strict=False):
        runs = list(zip(ours, theirs, strict=True))
        for share in 0.5, 0.99, 0.999:
            pairs = [(a.latency_ms(share), b.latency_ms(share)) for a, b in runs]
            yield Result(f"p{100 * share:g} at {work}", peer, LATENCY, pairs)
        yield Result(work, peer, CPU_PER_OPERATION, [(a.cpu_us, b.cpu_us) for a, b in runs], target)


def tail_run(options: argparse.Namespace, is_ours: bool) -> steady.Run:
    """An LSM tree merges after ten flushes. Nine precede the load, so that a merge falls within it."""
    with Lab(options) as lab:
        system = lab.cluster(EVERYSEC_ENGINE) if is_ours else lab.valkey("--appendonly", "yes", replicas=2)
        batch = max(1, options.keys // 20)
        for number in range(9):
            lab.load(system, sets(options.keys + number * batch, batch, steady.VALUE_BYTES))
            system.drain()
        requests = max(1, int(20 * options.seconds * options.rate))
        return steady.measure(system, options.rate, requests, options.keys, steady.use_cache)


def tail(lab: Lab) -> Iterator[Result]:
    runs = [(tail_run(lab.options, True), tail_run(lab.options, False)) for _ in range(lab.options.rounds)]
    for name, share in ("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("Maximum", 1):
        pairs = [(a.latency_ms(share), b.latency_ms(share)) for a, b in runs]
        yield Result(f"{name} at {lab.options.rate:,} GETs and SETs a second, {lab.size}", DURABLE_PEER, LATENCY, pairs)


def locks(lab: Lab) -> Iterator[Result]:
    applications.build_locks(lab.options.go)
    protocols, rounds = {lab.with_policy("STRONG"): "redis", lab.etcd(): "etcd"}, {}
    for system, protocol in protocols.items():
        warm_up = applications.locks(system, protocol, 5)
        rounds[system] = max(5, int(warm_up.per_second * lab.options.seconds / CONNECTIONS))
    samples = take_turns(lab, list(protocols), lambda one, _: applications.locks(one, protocols[one], rounds[one]))
    yield from rates(f"Taking and releasing a strong lock, {lab.size}", "etcd, 3 nodes", samples)


def bullmq_round(lab: Lab, queue: str, workers: int, system: System, number: int) -> Sample:
    """With `%d` in its name, each round has a new queue. The rounds are then alike, and the queue's seats vary."""
    name, ports = queue.replace("%d", str(number)), system.write_ports[:workers]
    if "{" not in queue:
        gather_seats(lab, system, applications.bullmq_command(system, "warm-up", sys.maxsize, lab.options.producers))
    return applications.bullmq(system, name, lab.options.jobs, lab.options.producers, ports)


def bullmq(lab: Lab, how: str, target: float, queue: str = "jobs%d", workers: int = 1) -> Iterator[Result]:
    systems = lab.contenders(EVERYSEC_ENGINE, replicated=True)
    samples = take_turns(lab, systems, partial(bullmq_round, lab, queue, workers))
    yield from rates(f"BullMQ, {how}, {lab.size}", DURABLE_PEER, samples, target)


def bullmq_strong(lab: Lab) -> Iterator[Result]:
    samples = take_turns(lab, lab.strong_contenders(), partial(bullmq_round, lab, TAGGED_QUEUE, 1))
    yield from rates(f"BullMQ, strong keys, hash tag, {lab.size}", FSYNCED_PEER, samples, 0.7)


def bullmq_backlog(lab: Lab) -> Iterator[Result]:
    systems, waiting = lab.contenders(EVERYSEC_ENGINE, replicated=True), lab.options.keys // 2
    for system in systems:
        applications.fill_bullmq(lab, system, "jobs", waiting)
    samples = take_turns(lab, systems, partial(bullmq_round, lab, "jobs", 1))
    yield from rates(f"BullMQ, {waiting:,} waiting, {lab.size}", DURABLE_PEER, samples, 0.3)


def python_jobs(lab: Lab, library: str) -> Iterator[Result]:
    """The client limits the rate, so the figure to watch is the servers' CPU."""

    def run(system: System, number: int) -> Sample:
        return applications.python_library(system, library.lower(), f"jobs{number}", max(1, lab.options.jobs // 4))

    samples = take_turns(lab, lab.contenders(EVERYSEC_ENGINE, replicated=True), run)
    yield from rates(f"{library}, {lab.size}", DURABLE_PEER, samples)


def larger_than_memory(lab: Lab) -> Iterator[Result]:
    keys = 5 * lab.options.keys
    systems, seconds = [lab.dynamo(EVERYSEC_ENGINE, "storage.cache_bytes=64mb"), lab.kvrocks(64)], []
    with lab.requests(sets(0, keys, 400)) as send:
        for system in systems:
            seconds.append(send(system))
            system.drain()
    yield Result("Load beyond the cache", "Kvrocks", RATE, [(keys / seconds[0], keys / seconds[1])], 1.5)
    yield from rates("GET beyond the cache", "Kvrocks", benchmark(lab, systems, ["GET", KEY], keys=keys), 1.0)


def replicated_load(lab: Lab) -> Iterator[Result]:
    cluster, batch = lab.cluster(EVERYSEC_ENGINE, "storage.cache_bytes=64mb"), lab.options.keys // 2
    before = lab.load(cluster, sets(0, batch, 400))
    lab.load(cluster, sets(batch, 2 * batch, 400))
    cluster.call("SAVE")
    cluster.drain()
    after = lab.load(cluster, sets(3 * batch, batch, 400))
    pair = batch / after, batch / before
    yield Result(f"Load beyond the cache, {lab.size}", "within the cache", RATE, [pair], 0.5)


def rebuild_cpu(options: argparse.Namespace, keys: int) -> float:
    """CPU time of all nodes until a wiped one has its data again."""
    with Lab(options) as lab:
        cluster = lab.cluster(EVERYSEC_ENGINE, "storage.cache_bytes=8mb")
        lab.load(cluster, sets(0, keys, 64))
        cluster.drain()
        node = cluster.servers[1]
        before = cluster.cpu_seconds() - node.cpu_seconds()
        wipe(node)
        node.start()
        wait_until_complete(cluster.servers)
        cluster.drain()
        return float(cluster.cpu_seconds() - before)


def rebuild(lab: Lab) -> Iterator[Result]:
    small, large = (rebuild_cpu(lab.options, factor * lab.options.keys) for factor in (1, 10))
    yield Result("Rebuild of a wiped node", "a tenth of the keys", CPU, [(large, small)], 12)


ROWS: dict[str, Callable[[Lab], Iterator[Result]]] = {
    "strings": strings,
    "logged": logged,
    "plain": partial(plain, depth=1),
    "plain-pipelined": partial(plain, depth=16),
    "expiring": expiring,
    "fsynced": fsynced,
    "collections": collections,
    "memory": memory,
    "hset": hset,
    "streams": streams,
    "replicated": replicated,
    "scripts": scripts,
    "publish": publish,
    "transfer": transfer,
    "strong": strong,
    "strong-set": strong_set,
    "safe-set": safe_set,
    "safe-cost": safe_cost,
    "steady": steady_rate,
    "tail": tail,
    "locks": locks,
    "bullmq": partial(bullmq, how="default names", target=0.5),
    "bullmq-spread": partial(bullmq, how="a worker per node", target=0.3, workers=3),
    "bullmq-backlog": bullmq_backlog,
    "bullmq-tagged": partial(bullmq, how="hash tag", target=0.9, queue=TAGGED_QUEUE),
    "bullmq-strong": bullmq_strong,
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
    parser.add_argument("--producers", type=int, default=10, help="of BullMQ")
    parser.add_argument("--nodes", type=int, default=3, help="in a cluster; targets apply only with 3")
    parser.add_argument("--rate", type=int, default=4000, help="requests per second in `steady` and `tail`")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5, help="of one run; `steady` and `tail` take 20 times that")
    parser.add_argument("--directory", help="where the servers keep their data")
    rows_by_program = {"kvrocks": "cold", "etcd": "locks", "go": "locks"}
    programs = Programs(parser, *rows_by_program)
    options = parser.parse_args()
    if options.nodes < 3 or min(options.producers, options.rate) < 1:
        parser.error("--nodes must be at least 3, and --producers and --rate at least 1")
    rows = options.rows.split(",")
    if unknown := [row for row in rows if row not in ROWS]:
        parser.error(f"unknown rows: {', '.join(unknown)}")
    programs.require(options, unused=[name for name, row in rows_by_program.items() if row not in rows])
    print("| Work | Peer | dynamo | Peer | Unit | Ratio | Target | Server CPU, µs/op | p99, ms |\n" + "|---" * 9 + "|")
    results, has_failed, began = [], False, time.monotonic()
    for row in rows:
        try:
            with Lab(options) as lab:
                for result in ROWS[row](lab):
                    if options.nodes != 3 and result.peer != "baseline":
                        result.target = None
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
