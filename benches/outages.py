"""Workloads that run on two of three nodes while the first fails and returns. faults.py reports them.

Each workload is a context manager. It starts its clients on entry, and completes its tally on exit.
"""

import collections
import contextlib
import itertools
import os
import random
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from applications import COMPAT, HERE
from deployment import Clients, Deployment, Node, Recorder, Work, write_and_read
from servers import Client

FAULTS = ("kill", "pause", "cut")
QUEUES = 24
MOVE = "local job = redis.call('LPOP', KEYS[1]) return job and redis.call('RPUSH', KEYS[2], job)"


@dataclass
class Tally:
    requests: int = 0
    errors: collections.Counter[str] = field(default_factory=collections.Counter)
    lost: int = 0
    doubled: int = 0

    def compare(self, expected: Iterable[bytes], found: Sequence[bytes]) -> None:
        self.lost += len(set(expected) - set(found))
        self.doubled += len(found) - len(set(found))


Command = Sequence[object]
Workload = Callable[[Sequence[Node], Tally], contextlib.AbstractContextManager[None]]


def wait_until(is_done: Callable[[], bool], seconds: float) -> bool:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def inflict(cluster: Deployment, fault: str, seconds: float) -> None:
    """Takes the first node away for this long."""
    node = cluster.nodes[0]
    assert node.server.process is not None
    send, set_loss = node.server.process.send_signal, partial(cluster.network.set_loss, cluster.links_of(0))
    steps: dict[str, tuple[Callable[[], object], Callable[[], object]]] = {
        "kill": (node.server.kill, node.start),
        "pause": (partial(send, signal.SIGSTOP), partial(send, signal.SIGCONT)),
        "cut": (partial(set_loss, 1), partial(set_loss, 0)),
    }
    begin, end = steps[fault]
    begin()
    time.sleep(seconds)
    end()


def run(binary: str, settings: Sequence[str], workload: Workload, fault: str, tally: Tally) -> None:
    """One outage on a new cluster. A node that has failed repeatedly keeps no seats, which would hide errors."""
    with contextlib.closing(Deployment(binary, [settings] * 3)) as cluster:
        cluster.start()
        with workload(cluster.nodes[1:], tally):
            time.sleep(0.5)
            inflict(cluster, fault, 4 if fault == "cut" else 1)
            if not wait_until(lambda: all(node.is_ready(3) for node in cluster.nodes), 60):
                raise RuntimeError("the node did not return in 60 s")
            time.sleep(2)  # It takes its seats back, and delivers its stranded writes.


@contextlib.contextmanager
def running(nodes: Sequence[Node], tally: Tally, work: Work, each: int) -> Iterator[None]:
    clients = Clients(work, pause=0.005)
    with clients.running(nodes, each):
        yield
    tally.requests += len(clients.outcomes)
    tally.errors.update(one.error for one in clients.outcomes if one.error)


def fill(client: Client, key: str, count: int) -> list[bytes]:
    jobs = [f"{key}/{number}".encode() for number in range(count)]
    for start in range(0, count, 1000):
        client.call("LPUSH", key, *jobs[start : start + 1000])
    return jobs


def contents(client: Client, keys: Iterable[str]) -> list[bytes]:
    return [job for key in keys for job in client.call("LRANGE", key, 0, -1)]


@contextlib.contextmanager
def pops(nodes: Sequence[Node], tally: Tally) -> Iterator[None]:
    keys, taken = [f"queue:{number}" for number in range(QUEUES)], list[bytes]()

    def pop(client: Client, chance: random.Random, record: Recorder) -> None:
        reply = record("pop", lambda: client.call(chance.choice(["BRPOP", "BLPOP"]), chance.choice(keys), 2))
        if isinstance(reply, list):
            taken.append(reply[1])

    with contextlib.closing(nodes[0].connect()) as client:
        jobs = [job for key in keys for job in fill(client, key, 3000)]
        with running(nodes, tally, pop, each=QUEUES):
            yield
        tally.compare(jobs, taken + contents(client, keys))


def strings(nodes: Sequence[Node], tally: Tally) -> contextlib.AbstractContextManager[None]:
    return running(nodes, tally, write_and_read, each=QUEUES)


@contextlib.contextmanager
def counters(nodes: Sequence[Node], tally: Tally) -> Iterator[None]:
    """Two-key EXECs throughout, and plain INCRs once the node is away. An INCR in flight to a failing seat has an
    unknown outcome, so those show only whether its return is quiet."""
    keys, increments = [f"counter:{number}" for number in range(4 * QUEUES)], list[tuple[int, bool]]()
    plain_from = time.monotonic() + 1.4

    def increment(client: Client, chance: random.Random, record: Recorder) -> None:
        first = 2 * chance.randrange(len(keys) // 2)
        client.call("MULTI")
        for key in keys[first : first + 2]:
            client.call("INCR", key)
        increments.append((2, record("exec", lambda: client.call("EXEC")) is not None))
        if time.monotonic() > plain_from:
            increments.append((1, record("incr", lambda: client.call("INCR", chance.choice(keys))) is not None))

    with running(nodes, tally, increment, each=6):
        yield
    with contextlib.closing(nodes[0].connect()) as client:
        total = sum(int(value or 0) for value in client.call("MGET", *keys))
    tally.lost += max(0, sum(amount for amount, is_acknowledged in increments if is_acknowledged) - total)
    tally.doubled += max(0, total - sum(amount for amount, _ in increments))


@contextlib.contextmanager
def moves(nodes: Sequence[Node], tally: Tally) -> Iterator[None]:
    pairs = [(f"waiting:{number}", f"active:{number}") for number in range(QUEUES)]

    def move(client: Client, chance: random.Random, record: Recorder) -> None:
        for keys in itertools.permutations(chance.choice(pairs)):
            record("move", partial(client.call, "EVAL", MOVE, 2, *keys))

    with contextlib.closing(nodes[0].connect()) as client:
        jobs = [job for waiting, _ in pairs for job in fill(client, waiting, 20)]
        with running(nodes, tally, move, each=QUEUES // 2):
            yield
        tally.compare(jobs, contents(client, itertools.chain(*pairs)))


@contextlib.contextmanager
def library(producer: Command, worker: Command, nodes: Sequence[Node], tally: Tally) -> Iterator[None]:
    """A real job library. Its processes print `added ID`, `ran ID` and `error TEXT`."""
    if not Path(str(worker[0])).exists():
        raise RuntimeError("the job libraries are missing: run compat/setup.py")
    with tempfile.NamedTemporaryFile("ab") as journal, contextlib.ExitStack() as stack:

        def start(node: Node, command: Command) -> subprocess.Popen[bytes]:
            environment = dict(os.environ, REDIS_URL=f"redis://127.0.0.1:{node.server.port}", PYTHONPATH=str(HERE))
            with node.host.entered():
                process = subprocess.Popen(list(map(str, command)), env=environment, stdout=journal, stderr=journal)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        def events(prefix: bytes) -> list[bytes]:
            lines = Path(journal.name).read_bytes().splitlines()
            return [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]

        def missing() -> int:
            return len(set(events(b"added ")) - set(events(b"ran ")))

        def progresses() -> bool:
            before = missing()
            return wait_until(lambda: missing() < before, 10)

        workers = [start(node, worker) for node in nodes]
        producers = [start(node, producer) for node in nodes]
        if not wait_until(lambda: len(events(b"ran ")) > 20, 60):
            raise RuntimeError(f"no jobs ran: {events(b'')[-10:]}")
        yield
        for process in producers:
            process.kill()
        # A job counts as lost once the workers have run nothing for ten seconds.
        while missing() and progresses():
            pass
        tally.requests += len(events(b"added "))
        tally.errors.update(text.decode() for text in events(b"error "))
        tally.errors.update(text.decode() for text in events(b"redis.exceptions."))
        tally.errors.update("a worker exited" for process in workers if process.poll() is not None)
        tally.compare(events(b"added "), events(b"ran "))


RQ = [COMPAT / "venv/bin/python", HERE / "outage_rq.py"]
RUBY, SIDEKIQ_JOBS = COMPAT / "bin/ruby", HERE / "outage_sidekiq.rb"
SIDEKIQ = [RUBY, COMPAT / "ruby/usr/bin/sidekiq", "--require", SIDEKIQ_JOBS]

WORKLOADS: dict[str, Workload] = {
    "pops": pops,
    "strings": strings,
    "rq": partial(library, [*RQ, "produce"], [*RQ, "work"]),
    "sidekiq": partial(library, [RUBY, SIDEKIQ_JOBS], SIDEKIQ),
    "counters": counters,
    "moves": moves,
}
