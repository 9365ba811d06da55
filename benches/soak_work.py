"""The applications of soak.py. Each client has its own instance, which checks that its acknowledged writes stay.

An error ends a step, and leaves the outcome of its request unknown.
"""

import abc
import collections
import contextlib
import itertools
import os
import threading
import time
from collections.abc import Callable
from typing import ClassVar, NamedTuple

from servers import Client

Call = Callable[..., object]

STRONG_PREFIX = "strong:"
CACHE_PREFIX = "cache:"
SESSION_BYTES = 400
LEASE_S = 2
RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"


class Work(abc.ABC):
    def __init__(self, client: int) -> None:
        self.ids = (f"{client}:{number}" for number in itertools.count())
        self.violations: list[str] = []

    @abc.abstractmethod
    def step(self, call: Call) -> None: ...

    @abc.abstractmethod
    def finish(self, call: Call) -> None:
        """The last check, on a healthy cluster."""


class Session(NamedTuple):
    key: str
    value: bytes | None  # None after a logout.
    created: float


class Sessions(Work):
    """A quarter of the sessions end with a logout, and the others expire. Each is read halfway through its TTL."""

    def __init__(self, client: int, ttl_s: float) -> None:
        super().__init__(client)
        self.ttl_s, self.unread = ttl_s, collections.deque[Session]()

    def step(self, call: Call) -> None:
        key, value, now = f"{STRONG_PREFIX}session:{next(self.ids)}", os.urandom(SESSION_BYTES), time.monotonic()
        call("SET", key, value, "PX", int(self.ttl_s * 1000))
        if logs_out := value[0] % 4 == 0:
            call("DEL", key)
        self.unread.append(Session(key, None if logs_out else value, now))
        self.read_until(call, now - self.ttl_s / 2)

    def finish(self, call: Call) -> None:
        self.read_until(call, time.monotonic())

    def read_until(self, call: Call, created: float) -> None:
        while self.unread and self.unread[0].created <= created:
            found = call("GET", self.unread[0].key)
            session = self.unread.popleft()
            # The margin covers the rounding of the server's clock.
            has_expired = found is None and time.monotonic() > session.created + 0.99 * self.ttl_s
            if found != session.value and not has_expired:
                self.violations.append(f"{session.key} is {'lost' if session.value else 'back after its logout'}")


class Cache(Work):
    """An entry may be evicted at any time. It must never be wrong, or return after it was invalidated."""

    # An entry is read after this many later ones, so that a restart can come in between.
    UNREAD = 500

    def __init__(self, client: int, entry_bytes: int) -> None:
        super().__init__(client)
        self.entry_bytes, self.unread = entry_bytes, collections.deque[tuple[str, int | None]]()

    def step(self, call: Call) -> None:
        key, value = f"{CACHE_PREFIX}{next(self.ids)}", os.urandom(self.entry_bytes)
        call("SET", key, value)
        if invalidates := value[0] % 8 == 0:
            call("DEL", key)
        self.unread.append((key, None if invalidates else hash(value)))
        self.read_all_but(call, self.UNREAD)

    def finish(self, call: Call) -> None:
        self.read_all_but(call, 0)

    def read_all_but(self, call: Call, count: int) -> None:
        while len(self.unread) > count:
            found = call("GET", self.unread[0][0])
            key, digest = self.unread.popleft()
            if found is not None and hash(found) != digest:
                self.violations.append(f"{key} is {'back after its DEL' if digest is None else 'wrong'}")


class Subscription(threading.Thread):
    """Collects the messages of one connection, and ends when that closes."""

    def __init__(self, connection: Client, channel: str) -> None:
        super().__init__(daemon=True)
        self.connection, self.heard = connection, set[bytes]()
        connection.call("SUBSCRIBE", channel)
        # A timeout would look like a disconnect, and excuse the silence.
        connection.socket.settimeout(None)
        self.start()

    def run(self) -> None:
        with contextlib.closing(self.connection), contextlib.suppress(OSError):
            while True:
                self.heard.add(self.connection.read()[-1])


class Messages(Work):
    """A subscriber hears every acknowledged message, or is disconnected."""

    DELAY_MAX_S = 15

    def __init__(self, client: int, connect: Callable[[], Client]) -> None:
        super().__init__(client)
        self.channel, self.connect = f"channel:{client}", connect
        self.subscription = Subscription(connect(), self.channel)
        self.unheard = collections.deque[tuple[bytes, float]]()
        self.heard = self.disconnects = 0

    def step(self, call: Call) -> None:
        self.check()
        message = next(self.ids).encode()
        call("PUBLISH", self.channel, message)
        self.unheard.append((message, time.monotonic()))

    def finish(self, call: Call) -> None:
        self.step(call)
        while self.unheard:
            time.sleep(0.1)
            self.check()
        print(f"{self.channel}: {self.heard:,} messages heard, {self.disconnects} disconnects")
        if not self.heard:
            self.violations.append(f"{self.channel} has delivered nothing")

    def check(self) -> None:
        if not self.subscription.is_alive():
            self.subscription = Subscription(self.connect(), self.channel)
            self.unheard.clear()
            self.disconnects += 1
        while self.unheard:
            message, acknowledged = self.unheard[0]
            if message in self.subscription.heard:
                self.heard += 1
            elif time.monotonic() > acknowledged + self.DELAY_MAX_S:
                self.violations.append(f"message {message!r} is lost on an open connection")
            else:
                return
            self.unheard.popleft()


class Counters(Work):
    def __init__(self, client: int) -> None:
        super().__init__(client)
        self.keys = itertools.cycle([f"counter:{next(self.ids)}" for _ in range(500)])
        self.sent, self.acknowledged = collections.Counter[str](), collections.Counter[str]()

    def step(self, call: Call) -> None:
        key = next(self.keys)
        self.sent[key] += 1
        call("INCR", key)
        self.acknowledged[key] += 1

    def finish(self, call: Call) -> None:
        for key, sent in self.sent.items():
            if (found := call("INCRBY", key, 0)) not in range(self.acknowledged[key], sent + 1):
                self.violations.append(f"{key} is {found} after {self.acknowledged[key]} to {sent} increments")


class Queue(Work):
    """A strong queue with a backlog. A job stays in a second list while it runs, so a lost reply loses no job."""

    BACKLOG = 100

    def __init__(self, client: int) -> None:
        super().__init__(client)
        self.waiting, self.active = (f"{STRONG_PREFIX}{{queue{client}}}:{name}" for name in ("waiting", "active"))
        self.unfinished: set[object] = set()

    def step(self, call: Call) -> None:
        job = next(self.ids).encode()
        length = call("RPUSH", self.waiting, job)
        self.unfinished.add(job)
        assert isinstance(length, int)
        for _ in range(length - self.BACKLOG):
            if taken := call("LMOVE", self.waiting, self.active, "LEFT", "RIGHT"):
                self.unfinished.discard(taken)
                call("LREM", self.active, 1, taken)

    def finish(self, call: Call) -> None:
        for key in self.waiting, self.active:
            jobs = call("LRANGE", key, 0, -1)
            assert isinstance(jobs, list)
            self.unfinished.difference_update(jobs)
        self.violations += [f"job {job!r} is lost" for job in self.unfinished]


class Locks(Work):
    """All clients compete for a few strong locks. Each holds its lock until its next step."""

    # The end of the lease of each lock that a client holds.
    leases: ClassVar[dict[str, float]] = {}

    def __init__(self, client: int) -> None:
        super().__init__(client)
        self.held: tuple[str, str] | None = None

    def step(self, call: Call) -> None:
        self.finish(call)
        key, token = f"{STRONG_PREFIX}lock:{os.urandom(1)[0] % 8}", next(self.ids)
        lease_end = time.monotonic() + 0.95 * LEASE_S
        if call("SET", key, token, "NX", "EX", LEASE_S):
            if min(lease_end, self.leases.get(key, 0)) > time.monotonic():
                self.violations.append(f"{key} has two holders")
            self.leases[key], self.held = lease_end, (key, token)

    def finish(self, call: Call) -> None:
        if self.held:
            (key, token), self.held = self.held, None
            self.leases.pop(key, None)
            call("EVAL", RELEASE, 1, key, token)
