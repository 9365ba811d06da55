"""Reads, merges and writes the siblings of dynamo over redis-py. docs/siblings.md has the rules."""

import json
import random
import time
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from datetime import timedelta
from typing import Any, Generic, TypeVar

from redis import Redis, RedisCluster, exceptions

__all__ = ["OutcomeUnknownError", "Siblings", "WrongTypeError", "is_transient"]

T = TypeVar("T")

_CLIENT_ERRORS = (exceptions.RedisError, exceptions.RedisClusterException)


class WrongTypeError(exceptions.RedisError):
    """The key holds a collection. Nothing was written."""

    def __str__(self) -> str:
        return f"the key {self.args[0]!r} holds a collection"


class OutcomeUnknownError(exceptions.RedisError):
    """The write was not acknowledged, and may still take effect."""


def is_transient(error: Exception) -> bool:
    """Whether a command that redis-py failed with this error can succeed without an operator's help."""
    if isinstance(error, exceptions.AuthenticationError):
        return False
    # redis-py removes the first word from the errors that have a class of their own.
    return str(error).startswith(("NOQUORUM ", "BUSY ", "THROTTLED ")) or isinstance(
        error,
        exceptions.ConnectionError
        | exceptions.TimeoutError
        | exceptions.InvalidResponse
        | exceptions.TryAgainError
        | exceptions.ClusterError
        | exceptions.RedisClusterException,
    )


@dataclass(frozen=True)
class _Versions:
    """What a read has seen. The values and their TTLs are those of the live siblings, newest first."""

    context: bytes
    values: list[bytes]
    ttls_ms: list[int]


class _Backoff:
    """The pauses between the attempts of one call."""

    def __init__(self, limit: timedelta) -> None:
        self._deadline = time.monotonic() + limit.total_seconds()
        self._pause_s = 0.05

    def wait(self) -> bool:
        """Pauses, or returns False if the time is up."""
        left_s = self._deadline - time.monotonic()
        if left_s <= 0:
            return False
        time.sleep(min(left_s, self._pause_s * random.uniform(0.5, 1)))
        self._pause_s = min(2 * self._pause_s, 1)
        return True


@dataclass(frozen=True)
class Siblings(Generic[T]):
    """The keys that share one resolver. Threads may share an instance."""

    client: Redis | RedisCluster
    resolve: Callable[[list[T]], T]
    """Merges two or more concurrent values. Their order and any duplicates must not affect the result."""
    _: KW_ONLY
    encode: Callable[[T], str | bytes] = json.dumps
    decode: Callable[[bytes], T] = json.loads
    ttl: timedelta | None = None
    """The TTL that each update sets. By default, the key keeps its own."""
    retry_for: timedelta = timedelta(seconds=10)
    """How long a call retries after transient errors."""

    def get(self, key: str | bytes) -> T | None:
        """Returns the merged value, or None for a missing key. It writes nothing."""
        return self._merge(self._read(key, _Backoff(self.retry_for)))

    def update(self, key: str | bytes, change: Callable[[T | None], T]) -> T:
        """Passes the merged value to `change`, and stores and returns the result. Concurrent writes survive."""
        backoff = _Backoff(self.retry_for)
        while True:
            versions = self._read(key, backoff)
            expiry = self._expiry(key, versions.ttls_ms, backoff)
            value = change(self._merge(versions))
            if value is None:
                raise TypeError("the change returned None instead of the new value")
            if self._write(backoff, "PUTCTX", key, versions.context, self.encode(value), *expiry):
                return value

    def delete(self, key: str | bytes) -> None:
        """Deletes the values that a read finds. Concurrent writes survive."""
        backoff = _Backoff(self.retry_for)
        while True:
            versions = self._read(key, backoff)
            if not versions.values or self._write(backoff, "DELCTX", key, versions.context):
                return

    def _merge(self, versions: _Versions) -> T | None:
        values = [self.decode(value) for value in versions.values]
        if len(values) < 2:
            return values[0] if values else None
        merged = self.resolve(values)
        if merged is None:
            raise TypeError("the resolver returned None instead of the merged value")
        return merged

    def _read(self, key: str | bytes, backoff: _Backoff) -> _Versions:
        context, entries = self._query(backoff, "GETVERSIONS", key, "WITHMETA")
        versions = _Versions(context, [], [])
        for entry in entries:
            fields = entry if isinstance(entry, dict) else dict(zip(entry[::2], entry[1::2], strict=True))
            if b"type" in fields:
                raise WrongTypeError(key)
            if not fields[b"tombstone"]:
                versions.values.append(fields[b"value"])
                versions.ttls_ms.append(fields[b"ttl"])
        # A collection has no values, but its context covers its elements.
        # In lower case, the command bypasses redis-py's client-side cache, whose answer could be stale.
        if context and not versions.values and self._query(backoff, "type", key) not in (b"none", b"string"):
            raise WrongTypeError(key)
        return versions

    def _expiry(self, key: str | bytes, ttls_ms: list[int], backoff: _Backoff) -> list[str | int]:
        """KEEPTTL alone would drop the TTL of a key that expires or is deleted before the write."""
        if self.ttl is not None:
            return ["PX", self.ttl // timedelta(milliseconds=1)]
        if not ttls_ms or -1 in ttls_ms:
            return ["KEEPTTL"]
        # An absolute time does not drift with each update, but the server reports only the newest sibling's.
        if ttls_ms[0] == max(ttls_ms) and (at_ms := self._query(backoff, "PEXPIRETIME", key)) > 0:
            return ["PXAT", at_ms]
        return ["PX", max(1, *ttls_ms)]

    def _query(self, backoff: _Backoff, *command: str | bytes) -> Any:
        while True:
            try:
                return self.client.execute_command(*command, NEVER_DECODE=True, keys=[command[1]])
            except _CLIENT_ERRORS as error:
                if not (is_transient(error) and backoff.wait()):
                    raise

    def _write(self, backoff: _Backoff, *command: str | bytes | int) -> bool:
        """Repeats the same write, which at worst adds an equal sibling. False: the caller must read again."""
        may_be_written = False
        while True:
            try:
                self.client.execute_command(*command)
                return True
            except _CLIENT_ERRORS as error:
                # Even CLUSTERDOWN proves nothing, because the client may have sent the command twice.
                may_be_written |= is_transient(error)
                if is_transient(error) and backoff.wait():
                    continue
                if may_be_written:
                    raise OutcomeUnknownError(f"the write may still take effect: {error}") from error
                if str(error).startswith("TOOMANYSIBLINGS ") and backoff.wait():
                    return False
                raise
