"""A network of hosts on one machine, with links that can be slow, lossy, filtered or cut.

Each host is a network namespace with one TUN device. A router process carries the packets between the devices, so the
kernel's TCP sees real delay and loss. Nothing is added to the machine's own namespace. Needs root and `ip`.
"""

import contextlib
import ctypes
import fcntl
import heapq
import itertools
import multiprocessing
import os
import random
import select
import struct
import subprocess
import time
from collections.abc import Iterator
from typing import NamedTuple, NoReturn

CLONE_NEWNET = 0x40000000
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001
OWN_NAMESPACE = "/proc/thread-self/ns/net"
TCP, SYN, SYN_AND_ACK = 6, 0x02, 0x12
PORTS = 1 << 16
QUEUE_SECONDS = 0.1
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), f"{os.strerror(ctypes.get_errno())}: network namespaces need root")


@contextlib.contextmanager
def restoring_namespace() -> Iterator[None]:
    with open(OWN_NAMESPACE, "rb") as own:
        try:
            yield
        finally:
            check(LIBC.setns(own.fileno(), CLONE_NEWNET))


def ip(*commands: str) -> None:
    for words in commands:
        subprocess.run(["ip", *words.split()], check=True)


class Segment(NamedTuple):
    """What the router reads of a TCP packet."""

    target: int
    source_port: int
    target_port: int
    opens_connection: bool


def parse(packet: bytes) -> Segment | None:
    """The last byte of an address names its host. The kernel adds no IP options or extension headers."""
    protocol, start = (packet[9], 20) if packet[0] >> 4 == 4 else (packet[6], 40)
    if protocol != TCP:
        return None
    source_port, target_port, flags = struct.unpack_from(">HH9xB", packet, start)
    return Segment(packet[start - 1] - 1, source_port, target_port, flags & SYN_AND_ACK == SYN)


class Host:
    def __init__(self, number: int) -> None:
        self.number, self.moves = number, 0
        with restoring_namespace():
            check(LIBC.unshare(CLONE_NEWNET))
            self.namespace = os.open(OWN_NAMESPACE, os.O_RDONLY)
            self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH", b"tun0", IFF_TUN_WITHOUT_HEADER))
            ip("link set lo up", "link set tun0 up")
            self.add_addresses()

    @property
    def address(self) -> str:
        return f"10.88.{self.moves}.{self.number + 1}"

    @property
    def ipv6_address(self) -> str:
        return f"fd88::{self.moves + 1:x}:{self.number + 1:x}"

    def add_addresses(self) -> None:
        ip(f"addr add {self.address}/16 dev tun0")
        if os.path.exists("/proc/net/if_inet6"):
            ip(f"addr add {self.ipv6_address}/64 dev tun0 nodad")

    def move(self) -> None:
        """Gives the host other addresses. Packets to the former ones vanish."""
        self.moves += 1
        with self.entered():
            ip("addr flush dev tun0")
            self.add_addresses()

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Sockets and processes that this thread creates meanwhile belong to the host."""
        with restoring_namespace():
            check(LIBC.setns(self.namespace, CLONE_NEWNET))
            yield

    def close(self) -> None:
        os.close(self.device)
        os.close(self.namespace)


class Network:
    def __init__(self, count: int) -> None:
        self.hosts = [Host(number) for number in range(count)]
        fork = multiprocessing.get_context("fork")
        self.delay = fork.RawArray("d", count * count)
        self.loss = fork.RawArray("d", count * count)
        self.rate = fork.RawArray("d", count * count)
        self.largest_packet = fork.RawArray("i", [PORTS] * count * count)
        self.blocks_dials = fork.RawArray("b", count * count)
        self.is_forgotten = fork.RawArray("b", count * PORTS)
        self.packets = fork.RawValue("q")
        self.router = fork.Process(target=self.route, daemon=True)
        self.router.start()

    def pairs(self) -> list[tuple[int, int]]:
        return list(itertools.combinations(range(len(self.hosts)), 2))

    def directions(self, pairs: list[tuple[int, int]]) -> list[int]:
        return [one * len(self.hosts) + other for pair in pairs for one, other in (pair, pair[::-1])]

    def set_round_trip(self, pairs: list[tuple[int, int]], seconds: float) -> None:
        for link in self.directions(pairs):
            self.delay[link] = seconds / 2

    def set_loss(self, pairs: list[tuple[int, int]], share: float) -> None:
        """Drops this share of the packets in each direction. A share of 1 cuts the links."""
        for link in self.directions(pairs):
            self.loss[link] = share

    def set_rate(self, pairs: list[tuple[int, int]], bytes_per_second: float) -> None:
        for link in self.directions(pairs):
            self.rate[link] = bytes_per_second

    def set_largest_packet(self, pairs: list[tuple[int, int]], size: int) -> None:
        """Drops larger packets without an ICMP message."""
        for link in self.directions(pairs):
            self.largest_packet[link] = size

    def block_dials(self, dialler: int, acceptor: int) -> None:
        self.blocks_dials[dialler * len(self.hosts) + acceptor] = True

    def forget_connections(self, host: int, ports: list[int]) -> None:
        """Drops all packets from and to these ports of a host, as a firewall does that has lost their entries."""
        for port in ports:
            self.is_forgotten[host * PORTS + port] = True

    def is_filtered(self, source: int, segment: Segment, size: int) -> bool:
        link = source * len(self.hosts) + segment.target
        return bool(
            size > self.largest_packet[link]
            or (segment.opens_connection and self.blocks_dials[link])
            or self.is_forgotten[source * PORTS + segment.source_port]
            or self.is_forgotten[segment.target * PORTS + segment.target_port]
        )

    def route(self) -> NoReturn:
        devices = [host.device for host in self.hosts]
        chance, order = random.Random(1), itertools.count()
        in_flight: list[tuple[float, int, int, bytes]] = []
        busy_until = [0.0] * len(self.rate)
        while True:
            timeout = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
            for device in select.select(devices, [], [], timeout)[0]:
                for packet in read_packets(device):
                    source, segment, now = devices.index(device), parse(packet), time.monotonic()
                    if not segment or not 0 <= segment.target < len(devices):
                        continue
                    self.packets.value += 1
                    link = source * len(devices) + segment.target
                    is_lost = chance.random() < self.loss[link] or busy_until[link] > now + QUEUE_SECONDS
                    if is_lost or self.is_filtered(source, segment, len(packet)):
                        continue
                    if self.rate[link]:
                        now = busy_until[link] = max(now, busy_until[link]) + len(packet) / self.rate[link]
                    heapq.heappush(in_flight, (now + self.delay[link], next(order), devices[segment.target], packet))
            while in_flight and in_flight[0][0] <= time.monotonic():
                os.write(*heapq.heappop(in_flight)[2:])

    def close(self) -> None:
        self.router.kill()
        self.router.join()
        for host in self.hosts:
            host.close()


def read_packets(device: int) -> Iterator[bytes]:
    with contextlib.suppress(BlockingIOError):
        while True:
            yield os.read(device, 65536)
