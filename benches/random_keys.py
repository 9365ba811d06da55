"""A closed-loop client that sends random keys without hash tags, to any node or to the primary of their slot."""

import contextlib
import itertools
import random
import select
import socket
import time
from binascii import crc_hqx
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from load import KEY, VALUE_BYTES
from servers import Client

SLOTS = 16384
VALUE = b"x" * VALUE_BYTES
# The requests that are prepared for one load. The client then repeats them.
PREPARED = 200_000
REPLY_TIMEOUT_S = 60


def names_by_primary(port: int, count: int) -> dict[int, list[bytes]]:
    """The first `count` keys, by the port that CLUSTER SLOTS gives for their slot."""
    primaries: dict[int, int] = {}
    with contextlib.closing(Client(port)) as client:
        for first, last, primary, *_ in client.call("CLUSTER", "SLOTS"):
            primaries.update(dict.fromkeys(range(first, last + 1), primary[1]))
    names: dict[int, list[bytes]] = {}
    for name in (KEY % number for number in range(count)):
        names.setdefault(primaries[crc_hqx(name, 0) % SLOTS], []).append(name)
    return names


def call_all(client: Client, commands: Sequence[Sequence[object]], batch: int = 500) -> None:
    for start in range(0, len(commands), batch):
        part = commands[start : start + batch]
        client.socket.sendall(b"".join(Client.encode(*command) for command in part))
        for _ in part:
            client.read()


@dataclass
class Connection:
    socket: socket.socket
    batches: Iterator[bytes]
    lines_due: int = 0


class Load:
    """Spreads the connections evenly over the ports of `names`. Each keeps one pipeline in flight."""

    def __init__(self, names: dict[int, list[bytes]], command: str, pipeline: int, connections: int) -> None:
        self.pipeline = pipeline
        # Every key exists, so the reply to a GET has two lines.
        self.lines = pipeline * (2 if command == "GET" else 1)
        self.connections: dict[int, Connection] = {}
        tail = () if command == "GET" else (VALUE,)
        for port, own in names.items():
            requests = [Client.encode(command, name, *tail) for name in random.choices(own, k=PREPARED // len(names))]
            batches = itertools.cycle([b"".join(requests[at : at + pipeline])
                                       for at in range(0, len(requests) - pipeline + 1, pipeline)])
            for _ in range(connections // len(names)):
                one = socket.create_connection(("127.0.0.1", port))
                one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.connections[one.fileno()] = Connection(one, batches)

    def sockets(self) -> list[socket.socket]:
        return [one.socket for one in self.connections.values()]

    def close(self) -> None:
        for one in self.sockets():
            one.close()

    def send(self, connection: Connection) -> None:
        connection.socket.sendall(next(connection.batches))
        connection.lines_due = self.lines

    def run(self, seconds: float, listeners: Sequence[socket.socket]) -> tuple[int, int]:
        """Returns the number of requests, and the bytes that `listeners` received meanwhile. Any error reply fails."""
        listening = {one.fileno(): one for one in listeners}
        deadline, requests, heard_bytes = time.monotonic() + seconds, 0, 0
        with select.epoll() as poll:
            for descriptor in (*self.connections, *listening):
                poll.register(descriptor, select.EPOLLIN)
            for connection in self.connections.values():
                self.send(connection)
            busy = len(self.connections)
            while busy:
                events = poll.poll(REPLY_TIMEOUT_S)
                if not events:
                    raise RuntimeError(f"no reply for {REPLY_TIMEOUT_S} s")
                goes_on = time.monotonic() < deadline
                for descriptor, _ in events:
                    if descriptor in listening:
                        heard_bytes += len(receive(listening[descriptor]))
                        continue
                    connection = self.connections[descriptor]
                    replies = receive(connection.socket)
                    if b"-" in replies:
                        raise RuntimeError(f"an error or a missing key: {replies[replies.index(b'-') :][:200]!r}")
                    connection.lines_due -= replies.count(b"\n")
                    if connection.lines_due == 0:
                        requests += self.pipeline
                        if goes_on:
                            self.send(connection)
                        else:
                            busy -= 1
        return requests, heard_bytes


def receive(one: socket.socket) -> bytes:
    if data := one.recv(1 << 16):
        return data
    raise ConnectionError("a node has closed a connection")
