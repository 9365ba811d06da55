"""Clients that write through the release's Service, and check that no acknowledged write is lost."""

import base64
import itertools
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, BinaryIO

from cluster import Failed, get, settle, until

WRITERS = 3


def read_reply(stream: BinaryIO) -> Any:
    line = stream.readline().decode()
    if not line.endswith("\r\n") or line[0] == "-":
        raise Failed(line or "the connection has closed")
    kind, text = line[0], line[1:-2]
    if kind == "*":
        return [read_reply(stream) for _ in range(int(text))]
    if kind == "$":
        return None if text == "-1" else stream.read(int(text) + 2)[:-2].decode()
    return text


def call(stream: BinaryIO, *words: str) -> Any:
    stream.write((f"*{len(words)}\r\n" + "".join(f"${len(it)}\r\n{it}\r\n" for it in words)).encode())
    stream.flush()
    return read_reply(stream)


class Application:
    """It keeps the address and the password that the release had at first."""

    def __init__(self, secret: str = "dynamo") -> None:
        service = get("service dynamo")
        self.address = service["spec"]["clusterIP"]
        self.name = f"dynamo.{service['metadata']['namespace']}.svc"
        self.password = base64.b64decode(get(f"secret {secret}")["data"]["password"]).decode().strip()
        self.tls: ssl.SSLContext | None = None
        self.numbers = itertools.count()
        self.acknowledged: list[str] = []
        self.errors = 0

    @contextmanager
    def connect(self) -> Iterator[Any]:
        connection = socket.create_connection((self.address, 6379), timeout=5)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_hostname=self.name)
        with connection, connection.makefile("rwb") as stream:
            call(stream, "AUTH", self.password)
            yield stream

    def ask(self, *words: str) -> Any:
        with self.connect() as stream:
            return call(stream, *words)

    def write(self, times: list[float], stop: threading.Event) -> None:
        while not stop.wait(0.2):
            try:
                with self.connect() as stream:
                    while not stop.wait(0.2):
                        key = f"key:{next(self.numbers)}"
                        assert call(stream, "SET", key, key) == "OK"
                        self.acknowledged.append(key)
                        times.append(time.monotonic())
            except (Failed, OSError):
                self.errors += 1

    def verify(self) -> None:
        """Only an error is retried. A missing key fails at once."""

        def has(keys: list[str]) -> bool:
            lost = [key for key, value in zip(keys, self.ask("MGET", *keys), strict=True) if key != value]
            assert not lost, f"acknowledged writes are lost: {lost}"
            return True

        for start in range(0, len(self.acknowledged), 200):
            until("a read", lambda start=start: has(self.acknowledged[start : start + 200]))

    @contextmanager
    def during(self, event: str, may_stop: bool = False) -> Iterator[None]:
        """Each client writes before, during and after the event. Then all writes so far are read back."""
        stop = threading.Event()
        clients: list[list[float]] = [[] for _ in range(WRITERS)]
        threads = [threading.Thread(target=self.write, args=(times, stop)) for times in clients]

        def await_writes() -> None:
            now = time.monotonic()
            until("writes of each client", lambda: all(len(times) > 5 and times[-5] > now for times in clients))

        for thread in threads:
            thread.start()
        try:
            await_writes()
            self.errors = 0
            yield
            settle()
            await_writes()
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        self.verify()
        pause = max(later - earlier for times in clients for earlier, later in itertools.pairwise(times))
        print(f"  {event}: {len(self.acknowledged)} writes read back, {self.errors} errors, pause {pause:.1f} s")
        # This is no measure of speed. It tells a failover from a wait for the failed pod.
        assert may_stop or pause < 30
