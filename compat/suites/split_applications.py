"""Lock and job libraries on five nodes without a policy, through every split of two against three. See run_strong.py.

All locks and tagged queues have the same owners, and each library has clients at two of them. So in every split, some
client is on the side that can decide.

No two holders of a lock may overlap within a lease, and every acknowledged job must run. A second BullMQ queue has no
hash tag, and may stop until the heal. Sidekiq and Celery may lose one job for each fetch that breaks (fetch_relay.py),
as on Redis. BullMQ and Celery have shorter timers for recovery, and BullMQ no practical limit on the retries of stalled
jobs. The test also retries a job that BullMQ has marked as failed because the cluster refused its completion. As a
control, both sides must take the same lock under `READS AVAILABLE`.
"""

import contextlib
import itertools
import os
import random
import re
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis
from clients import Client
from drivers import Loops, Program, eventually, wait_for_progress
from fetch_relay import FetchRelay
from harness import case, cases, equal, main, raises
from recipe_page import Page, call
from recipe_queue import JobQueue

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster, Member, fields

LIBRARIES = os.environ["COMPAT_LIBRARIES"].split()
WRITES = int(os.environ["COMPAT_WRITES"])
ROUNDS = range(int(os.environ["COMPAT_ROUNDS"]))
LOCKS = {"redis_py": ["plain"], "redlock": ["plain"], "redisson": ["plain", "fenced", "write"]}
LEASE_MS = 2000
# Outlasts the suite.
LONG_LEASE_MS = 86_400_000
# The server rounds expiry times, and takes them from another clock than the clients use.
CLOCK_MARGIN_MS = 50
# Celery returns the tasks of a failed worker at most every 100 s.
RECOVERY_S = 150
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


class FetchedJobs(JobQueue):
    """A queue of Sidekiq or Celery, whose workers take each job with BRPOP."""

    def __init__(self, library: str, relays: list[FetchRelay]) -> None:
        page = Page("queue", library)
        page.text, page.tag = re.sub(r"\{\w+\}", TAG, page.text), TAG
        super().__init__(library, page, *relays)
        self.relays = relays
        (self.directory / "gate").touch()

    def __repr__(self) -> str:
        return f"{self.library}, whose log ends with: {self.log.read_text()[-400:]}"

    def produce(self, node: Member) -> None:
        with contextlib.suppress(ConnectionError):
            self.enqueue(node)

    def completed(self) -> int:
        self.supervise()
        return sum(path.name.isdigit() for path in self.directory.iterdir())

    def check_losses(self) -> None:
        deadline = time.monotonic() + RECOVERY_S
        while lost := [name for name in self.acknowledged if not (self.directory / name).exists()]:
            if time.monotonic() > deadline:
                break
            self.supervise()
            time.sleep(0.2)
        broken = [end for relay in self.relays for end in relay.broken_fetches]
        summary = f"{self.library} lost {lost} of {len(self.acknowledged)} jobs, and {len(broken)} fetches broke"
        print(summary)
        assert len(lost) <= len(broken), f"{summary}\n{self.log.read_text()[-4000:]}"


def new_key(prefix: str) -> str:
    return f"{prefix}{TAG}{next(NUMBERS)}"


def wait_for_reachable(counts: list[int]) -> None:
    def reachable(node: Member) -> int:
        return int(fields(node.call("RING", "STATUS"))["reachable"].text)

    eventually(lambda: equal([reachable(node) for node in CLUSTER.nodes], counts, "reachable nodes"))


@contextlib.contextmanager
def split(minority: tuple[Member, ...]) -> Iterator[None]:
    CLUSTER.nodes.sort(key=lambda node: node not in minority)
    CLUSTER.partition(len(minority))
    try:
        wait_for_reachable([2, 2, 3, 3, 3])
        yield
    finally:
        CLUSTER.heal()
    wait_for_reachable([5] * 5)


def check_holders() -> None:
    holds = sorted(hold for one in NEAR + FAR for hold in one.holds)
    print(f"locks were held {len(holds)} times")
    for (key, _, ended), (next_key, began, _) in itertools.pairwise(holds):
        assert key != next_key or ended <= began, f"{key} had two holders for {ended - began:.3f} s"


@cases(*ROUNDS)
def locks_never_have_two_holders_and_no_job_is_lost(number: int) -> None:
    def work(bull_queues: list[Program]) -> None:
        wait_for_progress(list(zip(NEAR, FAR, strict=True)), lambda pair: sum(len(one.holds) for one in pair), WRITES)
        wait_for_progress(bull_queues, lambda one: int(one.call("completed")), WRITES)
        wait_for_progress(fetched, FetchedJobs.completed, WRITES)

    equal(call(SIDES[0], "POLICY", "LIST"), [], "policies")
    with contextlib.ExitStack() as stack:
        names = [new_key("jobs"), f"jobs{number}"] if "bullmq" in LIBRARIES else []
        queues = [stack.enter_context(contextlib.closing(Program("bullmq", name, PORTS))) for name in names]
        fetched = [
            stack.enter_context(FetchedJobs(name, [stack.enter_context(FetchRelay(port)) for port in PORTS]))
            for name in ("Sidekiq", "Celery")
            if name in LIBRARIES
        ]
        with Loops() as loops:
            for one in NEAR + FAR:
                loops.start(one.step, 0)
            for jobs, node in itertools.product(fetched, SIDES):
                loops.start(lambda jobs=jobs, node=node: jobs.produce(node), 0.5)
            work(queues)
            for minority in list(itertools.combinations(CLUSTER.nodes, 2)):
                # A queue without a hash tag may stop on both sides.
                with split(minority):
                    work(queues[:1])
                work(queues)
        check_holders()
        for queue in queues:
            equal(eventually(lambda queue=queue: queue.call("finish")), b"", "lost jobs of BullMQ")
        for jobs in fetched:
            jobs.check_losses()


@case
def a_lock_stays_with_its_holder_and_the_minority_only_merges() -> None:
    def contest(inside: Contender, outside: Contender, held: str) -> str:
        equal(eventually(lambda: outside.take(held)), False, f"{outside} takes a lock that the minority holds")
        taken = outside.take_new()
        raises(FAILURES, "", inside.take, taken)
        return taken

    def decide_in_minority() -> str:
        """Each attempt has a new key, because a write may have an unknown outcome until the node notices the split."""
        key = new_key("lock:")
        raises(redis.exceptions.ClusterDownError, "", client, "SET", key, "x", "NX")
        return key

    eventually(lambda: call(SIDES[0], "POLICY", "SET", "available:", "LWW", "READS", "AVAILABLE"))
    for node in CLUSTER.nodes:
        eventually(lambda node=node: equal(len(call(node, "POLICY", "LIST")), 2))  # A prefix and its policy.
    held = [one.take_new() for one in NEAR]
    outsider = next(node for node in CLUSTER.nodes if node.name not in OWNERS)
    with split((SIDES[0], outsider)), ThreadPoolExecutor() as pool:
        taken = list(pool.map(contest, NEAR, FAR, held))
        client = Client(port=PORTS[0])
        refused = eventually(decide_in_minority)
        eventually(lambda: equal(client("SET", new_key("plain:"), "x"), "OK"))
        # The control: both sides take the same lock if its prefix prefers an answer.
        eventually(lambda: equal(FAR[0].take(NEAR[0].take_new("available:")), True))
    for one, key in zip(NEAR + FAR, taken + held, strict=True):
        equal(eventually(lambda one=one, key=key: one.take(key)), False, f"{one} takes a held lock after the split")
    equal(eventually(lambda: client("GET", refused)), None)


with Cluster(os.environ["COMPAT_BINARY"], 5) as CLUSTER:
    TAG, NUMBERS = CLUSTER.key_at("", CLUSTER.nodes[0]), itertools.count()
    OWNERS = call(CLUSTER.nodes[0], "RING", "OWNERS", TAG)
    SIDES = [node for name in OWNERS[:2] for node in CLUSTER.nodes if node.name == name]
    PORTS = [node.port for node in SIDES]
    KEYS = {name: {kind: new_key("lock:") for kind in kinds} for name, kinds in LOCKS.items() if name in LIBRARIES}
    NEAR, FAR = ([Contender(name, port, keys) for name, keys in KEYS.items()] for port in PORTS)
    try:
        main()
    finally:
        for contender in NEAR + FAR:
            contender.driver.close()
