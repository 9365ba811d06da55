"""The locks of redis-py and Redisson, and BullMQ, on strong keys while five nodes split. See run_strong.py.

The first node is the seat of every lock and of the tagged queue. It is also their only owner in the minority.
"""

import contextlib
import itertools
import os
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
from clients import Client
from drivers import Loops, Program, eventually, wait_for_progress
from harness import case, cases, equal, main, raises

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster

LIBRARIES = os.environ["COMPAT_LIBRARIES"].split()
WRITES = int(os.environ["COMPAT_WRITES"])
ROUNDS = range(int(os.environ["COMPAT_ROUNDS"]))
LOCKS = {"redis_py": ["plain"], "redisson": ["plain", "fenced", "write"]}
LEASE_MS = 2000
# Outlasts the suite.
LONG_LEASE_MS = 86_400_000
# The server rounds expiry times, and takes them from another clock than the clients use.
CLOCK_MARGIN_MS = 50
FAILURES = redis.RedisError, ConnectionError


class RedisPyLocks:
    """redis-py's Lock behind the interface of java/LockDriver.java."""

    def __init__(self, port: int) -> None:
        self.client = redis.Redis("127.0.0.1", port)
        self.close = self.client.close

    def call(self, verb: str, _kind: str, key: str, lease_ms: int = 0) -> bool | None:
        if verb == "release":
            return self.lock.release()
        self.lock = self.client.lock(key, timeout=lease_ms / 1000)
        return self.lock.acquire(blocking=False)


class Contender:
    """Takes and releases locks through one node, and records when it was entitled to each."""

    def __init__(self, library: str, port: int, keys: dict[str, str]) -> None:
        self.library, self.port, self.keys = library, port, keys
        self.driver = RedisPyLocks(port) if library == "redis_py" else Program(library, "single", [port])
        self.kinds = itertools.cycle(keys)
        self.holds: list[tuple[str, float, float]] = []
        self.last_error: Exception | None = None

    def __repr__(self) -> str:
        return f"{self.library} at {self.port} (last error: {self.last_error!r})"

    def step(self) -> None:
        kind = next(self.kinds)
        time.sleep(random.uniform(0, 0.1))
        lease_end = time.monotonic() + (LEASE_MS - CLOCK_MARGIN_MS) / 1000
        try:
            if self.driver.call("acquire", kind, self.keys[kind], LEASE_MS):
                began = time.monotonic()
                time.sleep(0.05)
                if began < lease_end:
                    self.holds.append((self.keys[kind], began, min(time.monotonic(), lease_end)))
                self.driver.call("release", kind, self.keys[kind])
        except FAILURES as error:
            self.last_error = error

    def take(self, key: str) -> bool:
        return bool(self.driver.call("acquire", "plain", key, LONG_LEASE_MS))

    def take_new(self, prefix: str = "lock:") -> str:
        """Each attempt has a new key, because a failed attempt may have taken its lock."""

        def attempt() -> str:
            key = new_key(prefix)
            assert self.take(key)
            return key

        return eventually(attempt)


def new_key(prefix: str) -> str:
    return CLUSTER.key_at(prefix, *CLUSTER.nodes[:2])


@contextlib.contextmanager
def split(minority: int = 2) -> Iterator[None]:
    CLUSTER.partition(minority)
    try:
        yield
    finally:
        CLUSTER.heal()


def add_on_both_sides(queue: Program) -> None:
    """On ordinary keys, both sides would hand out the same job IDs, and one job of each ID would be lost."""
    for _ in range(WRITES):
        eventually(lambda: queue.call("add", "1"))
        with contextlib.suppress(ConnectionError):
            queue.call("add", "0")


@cases(*ROUNDS)
def locks_never_have_two_holders_and_no_job_is_lost(number: int) -> None:
    def work(contenders: list[Contender], queues: list[Program]) -> None:
        wait_for_progress(contenders, lambda one: len(one.holds), WRITES)
        wait_for_progress(queues, lambda one: int(one.call("completed")), WRITES)

    CLUSTER.settle()
    with contextlib.ExitStack() as stack:
        names = [new_key("jobs"), f"jobs{number}"] if "bullmq" in LIBRARIES else []
        queues = [stack.enter_context(contextlib.closing(Program("bullmq", name, PORTS))) for name in names]
        with Loops() as loops:
            for one in MINORITY + MAJORITY:
                loops.start(one.step, 0)
            work(MINORITY + MAJORITY, queues)
            # Without a hash tag, a queue needs a majority for all its keys. It has that only in the second split.
            with split(2):
                work(MAJORITY, queues[:1])
                for queue in queues[:1]:
                    add_on_both_sides(queue)
                CLUSTER.partition(1)
                work(MAJORITY, queues)
            work(MINORITY + MAJORITY, queues)
        holds = sorted(hold for one in MINORITY + MAJORITY for hold in one.holds)
        for (key, _, ended), (next_key, began, _) in itertools.pairwise(holds):
            assert key != next_key or ended <= began, f"{key} had two holders for {ended - began:.3f} s"
        for queue in queues:
            equal(eventually(lambda queue=queue: queue.call("finish")), b"", "lost jobs")


@case
def a_lock_stays_with_its_holder_and_the_minority_writes_only_ordinary_keys() -> None:
    def contest(inside: Contender, outside: Contender, held: str) -> str:
        equal(eventually(lambda: outside.take(held)), False, f"{outside} takes a lock that the minority holds")
        taken = outside.take_new()
        raises(FAILURES, "", inside.take, taken)
        return taken

    def write_in_minority() -> str:
        """Each attempt has a new key, because a write may have an unknown outcome until the node notices the split."""
        key = new_key("lock:")
        raises(redis.exceptions.ClusterDownError, "", client, "SET", key, "x")
        return key

    held = [one.take_new() for one in MINORITY]
    with split(), ThreadPoolExecutor() as pool:
        taken = list(pool.map(contest, MINORITY, MAJORITY, held))
        client = Client(port=PORTS[0])
        refused = eventually(write_in_minority)
        raises(redis.ResponseError, "", client, "GET", refused)
        # The control: both sides take the same lock on an ordinary key.
        eventually(lambda: equal(MAJORITY[0].take(MINORITY[0].take_new("ordinary:")), True))
    for one, key in zip(MINORITY + MAJORITY, taken + held, strict=True):
        equal(eventually(lambda one=one, key=key: one.take(key)), False, f"{one} takes a held lock after the split")
    equal(eventually(lambda: client("GET", refused)), None)


with Cluster(os.environ["COMPAT_BINARY"], 5) as CLUSTER:
    # Redisson keeps the fencing token of a lock, and its record of a release, under a prefix of its own.
    for prefix in "lock:", "redisson_", "bull:":
        eventually(lambda prefix=prefix: CLUSTER.nodes[0].call("POLICY", "SET", prefix, "STRONG"))
    PORTS = [CLUSTER.ports[0], CLUSTER.ports[-1]]
    KEYS = {name: {kind: new_key("lock:") for kind in kinds} for name, kinds in LOCKS.items() if name in LIBRARIES}
    MINORITY, MAJORITY = ([Contender(name, port, keys) for name, keys in KEYS.items()] for port in PORTS)
    try:
        main()
    finally:
        for contender in MINORITY + MAJORITY:
            contender.driver.close()
