"""Servers whose CPU time is read to the nanosecond, for commands.py and interfaces.py.

A round of those scripts takes a few milliseconds, which is less than a tick of `Server.cpu_seconds`.
"""

import argparse
import contextlib
import os
import pathlib
import re
import shutil
import socket
import time
from collections.abc import Callable, Iterable, Iterator, Sequence

from cluster import Cluster
from peers import EVERYSEC_ENGINE, Lab, System, wait_until, wait_until_seated
from servers import Client, Server, free_port, tool

MARK = b"end-of-the-pipeline"
END = Client.encode("PING", MARK)
END_REPLY = b"$%d\r\n%s\r\n" % (len(MARK), MARK)
ERROR = re.compile(rb"\r\n-([A-Z][A-Za-z]{2,} [^\r]*)")
# Long after a write, these threads flush the log, merge the LSM tree, and return files and memory to the system.
FLUSH_THREADS = ("applier", "fjall:worker", "log-upkeep", "memory")
# dynamo's and Valkey's threads that free deleted values.
FREE_THREADS = ("free", "bio_lazy_free")
PORT_SETTINGS = {"cluster": "client.cluster_port", "sentinel": "client.sentinel_port", "http": "http.port"}
AOF = ("--appendonly", "yes", "--auto-aof-rewrite-percentage", "0")

Words = Sequence[object]


class Connection(Client):
    """Sends whole pipelines. It does not parse their replies, because that would take longer than the servers do."""

    def __init__(self, connected: socket.socket) -> None:
        self.socket, self.file = connected, connected.makefile("rb")
        self.head = b""  # The start of the last pipeline's replies.

    @classmethod
    def to(cls, port: int) -> Connection:
        connected = socket.create_connection(("127.0.0.1", port), timeout=300)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return cls(connected)

    def exchange(self, requests: bytes) -> int:
        """Returns the length of the replies. Raises RuntimeError for an error in the first 16 kB of any read."""
        self.socket.sendall(requests + END)
        length, tail, error = 0, b"\r\n", None
        while not tail.endswith(END_REPLY):
            if not (data := self.file.read1(1 << 18)):
                raise ConnectionError("closed")
            start = data[: 1 << 14]
            self.head = self.head if length else start
            error = error or ERROR.search(tail + start)
            length, tail = length + len(data), (tail + data[-32:])[-32:]
        if error:
            raise RuntimeError(error[1].decode("latin1"))
        return length - len(END_REPLY)


def pipelines(commands: Iterable[Words]) -> list[bytes]:
    """Encodes the commands that load data, in pipelines of about 30 kB."""
    batches = [bytearray()]
    for words in commands:
        if len(batches[-1]) > 30_000:
            batches.append(bytearray())
        batches[-1] += Client.encode(*words)
    return [bytes(batch) for batch in batches if batch]


class Meter:
    """One system. `ports` has each server's port of each kind, and `plain` is the ordinary client port."""

    def __init__(self, lab: Lab, name: str, servers: list[Server], ports: dict[str, list[int]] | None = None) -> None:
        self.name, self.servers = name, servers
        self.ports = {"plain": [server.port for server in servers], **(ports or {})}
        self.is_dynamo = bool(servers[0].drains)
        self.connections = [Connection.to(server.port) for server in servers]
        self.pids: list[int] = [server.process.pid for server in servers if server.process]
        # In 0.9.0, `log-sync` does the log's upkeep.
        flushers = FLUSH_THREADS if list(self.threads(("log-upkeep",))) else (*FLUSH_THREADS, "log-sync")
        self.flushers = [os.open(f"{task}/schedstat", os.O_RDONLY) for task, _ in self.threads(flushers)]
        if self.is_dynamo and len(self.flushers) < len(FLUSH_THREADS) * len(servers):
            raise RuntimeError(f"a node lacks one of the threads {FLUSH_THREADS}")
        for connection in self.connections:
            lab.callback(connection.close)
        for file in self.flushers:
            lab.callback(os.close, file)
        self.idle = 0.0  # CPU seconds per second.
        if self.is_dynamo:
            self.idle = min(self.cost(lambda: time.sleep(0.25)) / 0.25 for _ in range(3))

    def load(self, requests: Iterable[bytes]) -> None:
        for pipeline in requests:
            self.connections[0].exchange(pipeline)

    def threads(self, names: tuple[str, ...]) -> Iterator[tuple[str, str]]:
        """The directory and the state of each thread with one of these names."""
        for task in (entry.path for pid in self.pids for entry in os.scandir(f"/proc/{pid}/task")):
            with contextlib.suppress(OSError), open(f"{task}/stat", "rb", buffering=0) as file:  # It may have ended.
                name, _, rest = file.read(100).decode().partition("(")[2].rpartition(") ")
                if name in names:
                    yield task, rest[0]

    def wait_for_frees(self) -> None:
        """Keeps what an earlier row has deleted out of the next one's time."""
        while any(state != "S" for _, state in self.threads(FREE_THREADS)):
            time.sleep(0.01)

    def total_seconds(self) -> float:
        """The ID of another process's CPU clock is that of clock_getcpuclockid(3), which Python lacks."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def flush_seconds(self) -> float:
        return sum(int(os.pread(file, 64, 0).split()[0]) for file in self.flushers) / 1e9

    def request_seconds(self) -> float:
        """The CPU time of all threads except the flushers. The kernel may update those between the two readings."""
        while True:
            flushed, total = self.flush_seconds(), self.total_seconds()
            if flushed == self.flush_seconds():
                return total - flushed

    def settle(self) -> None:
        """Waits for the copies and other deferred work. A PING makes each node catch up, even on a busy machine."""
        deadline = time.monotonic() + 5
        while time.monotonic() < deadline:
            before = self.request_seconds()
            for connection in self.connections:
                connection.socket.sendall(b"PING\r\n")
            for connection in self.connections:
                connection.read()
            if self.request_seconds() - before < 0.0003 * len(self.servers):
                return

    def flush(self) -> None:
        System(self.servers).save()
        self.settle()

    def cost(self, work: Callable[[], object], clock: Callable[[], float] | None = None) -> float:
        """The CPU seconds that `work` adds to the idle use, without flushes unless `clock` counts them."""
        clock = clock or self.request_seconds
        began, before = time.perf_counter(), clock()
        work()
        time.sleep(0.0003)  # The kernel adds a running thread's time only at the next tick.
        used = clock() - before
        return max(used - self.idle * (time.perf_counter() - began), used / 2, 1e-7)


def start_dynamo(lab: Lab, name: str, *settings: str, **more_ports: str) -> Meter:
    """`name` is `binary` or `baseline`. `more_ports` adds to PORT_SETTINGS. `{dir}` is a node's directory."""
    options = argparse.Namespace(binary=getattr(lab.options, name), workers=None, directory=lab.options.directory)
    cluster = Cluster(options, 0, EVERYSEC_ENGINE)
    lab.callback(cluster.close)
    port_settings = PORT_SETTINGS | more_ports
    ports = {kind: [free_port() for _ in range(lab.options.nodes)] for kind in port_settings}
    for number in range(lab.options.nodes):
        node = cluster.prepare()
        own = [f"{setting}={ports[kind][number]}" for kind, setting in port_settings.items()]
        own += [setting.format(dir=node.directory) for setting in ("http.enabled=true", *settings, *lab.options.set)]
        node.command += [f"--set={setting}" for setting in own]
        node.start()
    wait_until_seated(cluster.nodes)
    return Meter(lab, name, cluster.nodes, ports)


def start_builds(lab: Lab, *settings: str, **more_ports: str) -> list[Meter]:
    names = ["binary", "baseline"] if lab.options.baseline else ["binary"]
    return [start_dynamo(lab, name, *settings, **more_ports) for name in names]


def start_peer(lab: Lab, name: str, *flags: str) -> Meter:
    """`name` is `valkey` or `redis`."""
    command = [getattr(lab.options, name), "--port", "{port}", "--bind", "127.0.0.1", "--dir", "{dir}", "--save", ""]
    return Meter(lab, name, [lab.start(Server(name, [*command, *flags], root=lab.options.directory))])


def start_valkey_cluster(lab: Lab) -> Meter:
    """The first of as many primaries as dynamo has nodes."""
    members = [start_peer(lab, "valkey", *AOF, "--cluster-enabled", "yes") for _ in range(lab.options.nodes)]
    first = members[0]
    for number, member in enumerate(members):
        low, high = (16384 * bound // len(members) for bound in (number, number + 1))
        member.connections[0].call("CLUSTER", "ADDSLOTSRANGE", low, high - 1)
        member.connections[0].call("CLUSTER", "MEET", "127.0.0.1", first.servers[0].port)
    wait_until(lambda: b"cluster_state:ok" in first.connections[0].call("CLUSTER", "INFO"), "Valkey Cluster forms")
    first.ports["cluster"] = first.ports["plain"]
    return first


def start_sentinel(lab: Lab, primary: Meter) -> Meter:
    server = Server("sentinel", [lab.options.valkey, "{dir}/sentinel.conf", "--sentinel"], root=lab.options.directory)
    monitor = f"sentinel monitor mymaster 127.0.0.1 {primary.servers[0].port} 1"
    pathlib.Path(server.directory, "sentinel.conf").write_text(f"port {server.port}\nbind 127.0.0.1\n{monitor}\n")
    return Meter(lab, "valkey", [lab.start(server)], {"sentinel": [server.port]})


def add_flags(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--baseline", help="another build of dynamo, which takes turns too")
    parser.add_argument("--valkey", default=tool("valkey-server") or "valkey-server")
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--rows", default="", help="only the rows that match this regular expression")
    parser.add_argument("--sizes", type=int, nargs="+", help="in place of the three that each row has")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of dynamo")
    parser.add_argument("--out", type=pathlib.Path, help="a file for the figures, which figures.py reads")
    parser.add_argument("--directory", help="where the servers keep their data")


def require(parser: argparse.ArgumentParser, *programs: str | None) -> None:
    if absent := [path for path in programs if path and not shutil.which(path)]:
        parser.error(f"not found: {', '.join(absent)}. benches/README.md has the set-up")
