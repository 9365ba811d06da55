#!/usr/bin/env python3
"""Times what commands.py cannot express, at three sizes, and ranks the gaps to Valkey.

    benches/interfaces.py --binary target/release/dynamo --out interfaces.tsv
    benches/interfaces.py --binary NEW --baseline OLD --nodes 5 --parts tools --rows 'stream: (import|export)'

| Part | What it times | Size |
| transports | Requests and new connections over TCP, the Unix socket, RESP3 and TLS | Bytes or elements |
| crowd | The commands of monitors, beside idle connections | Connections |
| delivery | Subscribers, keyspace events, MONITOR, invalidations and blocked clients | Listeners |
| reports | The pages of the HTTP port, and the reports of `dynamo admin` | Keys |
| helper | The Python helper, against plain redis-py. It needs redis-py, as in target/compat/venv | Bytes |
| tools | Import, export, backup, restore, mirror and MIGRATE | Keys, elements or changes |

A figure is the CPU time of all nodes per operation, as in commands.py. It includes that of `dynamo admin` and of the
Python helper. The client uses the first node. figures.py explains the report.

A tool runs once, and its figure is for each key or element, with the flush that follows. A tool that reads is compared
with Valkey's SAVE of the same data, one that writes with Valkey's load of that file, and a mirror with both. A followed
import is compared with the Valkey that it follows. At the smaller sizes, the start of the tool takes most of the time.

The exit code is 1 if dynamo has failed a row.
"""

import argparse
import contextlib
import dataclasses
import itertools
import os
import pathlib
import re
import resource
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

import figures
from command_table import FUNCTIONS, expand
from figures import Figure
from meter import (
    AOF,
    END,
    END_REPLY,
    Connection,
    Meter,
    add_flags,
    pipelines,
    require,
    start_builds,
    start_dynamo,
    start_peer,
)
from peers import Lab, wait_until
from servers import Client, free_port

SIZES = (10, 1000, 100_000)
# A round has as many operations as fit into these seconds of CPU, and at most this many.
ROUND, ROUND_OPERATIONS = 0.01, 50

Work = Callable[[], object]
# Opens what an operation needs on one system, and returns the operation.
Prepare = Callable[[Meter, contextlib.ExitStack], Work]


def requests(source: str, size: int = 0) -> list[bytes]:
    """`source` is in the language of commands.txt."""
    return pipelines(expand(source, {**FUNCTIONS, "N": size}))


def tool_seconds() -> float:
    """The CPU time of the tools that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


@dataclasses.dataclass
class Part:
    lab: Lab
    name: str

    def sizes(self, *default: int) -> Sequence[int]:
        return self.lab.options.sizes or default

    def wants(self, row: str) -> bool:
        return bool(re.search(self.lab.options.rows, row))

    def figure(self, row: str, size: int, seconds: dict[str, float], is_write: bool = False, note: str = "") -> Figure:
        ours, peer, baseline = (1e6 * seconds.get(name, 0.0) for name in ("binary", "valkey", "baseline"))
        ratio = figures.ratio(ours, peer, self.lab.options.nodes, is_write)
        return Figure(self.lab.options.nodes, self.name, size, 1.0, ratio, ours, peer, baseline, note, row)

    def time(
        self,
        row: str,
        size: int,
        meters: Sequence[Meter],
        prepare: Prepare,
        is_write: bool = False,
        client_seconds: Callable[[], float] = tool_seconds,
    ) -> Iterator[Figure]:
        """The lowest of the rounds, in which the systems take turns."""

        def cost(meter: Meter, work: Work, count: int) -> float:
            def clock() -> float:
                return meter.request_seconds() + client_seconds()

            return meter.cost(lambda: [work() for _ in range(count)], clock) / count

        if not self.wants(row):
            return
        try:
            with contextlib.ExitStack() as stack:
                works = {meter: prepare(meter, stack) for meter in meters}
                slowest = max(min(cost(meter, work, 1) for _ in range(2)) for meter, work in works.items())
                count = max(1, min(ROUND_OPERATIONS, int(ROUND / slowest)))
                rounds = [[cost(*pair, count) for pair in works.items()] for _ in range(self.lab.options.rounds)]
        except (RuntimeError, OSError) as error:
            yield self.figure(row, size, {}, note=str(error)[:100])
            return
        lowest = map(min, zip(*rounds, strict=True))
        yield self.figure(row, size, {meter.name: one for meter, one in zip(meters, lowest, strict=True)}, is_write)

    def contenders(self) -> list[Meter]:
        return [*start_builds(self.lab), start_peer(self.lab, "valkey", *AOF)]


def load(meters: Iterable[Meter], source: str, size: int) -> None:
    encoded = requests(source, size)
    for meter in meters:
        meter.connections[0].call("FLUSHALL")
        meter.load(encoded)
        meter.settle()
        meter.wait_for_frees()


def opened(meter: Meter, stack: contextlib.ExitStack) -> Connection:
    return stack.enter_context(contextlib.closing(Connection.to(meter.servers[0].port)))


def send(source: str, meter: Meter, stack: contextlib.ExitStack) -> Work:
    return partial(opened(meter, stack).exchange, b"".join(requests(source)))


TRANSPORT_LOADS = {
    "GET": ("GET s", False),
    "SET": ("SET s `noise(N)`", True),
    "HGETALL": ("HGETALL h", False),
    "ZRANGE WITHSCORES": ("ZRANGE z 0 -1 WITHSCORES", False),
}
GREETINGS = {
    "PING": "PING",
    "AUTH, GET": "AUTH app secret ; GET a",
    "HELLO, SETINFO, SELECT, GET": "HELLO 3 AUTH app secret ; CLIENT SETINFO LIB-NAME x ; SELECT 1 ; GET a",
    "SUBSCRIBE": "HELLO 3 ; SUBSCRIBE a",
    "CLIENT TRACKING, GET": "HELLO 3 ; CLIENT TRACKING ON ; GET a",
}


def transports(part: Part) -> Iterator[Figure]:
    lab = part.lab
    directory = lab.enter_context(tempfile.TemporaryDirectory(dir=lab.options.directory))
    cert, key, tls_port = os.path.join(directory, "node.crt"), os.path.join(directory, "node.key"), free_port()
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    subprocess.run([*command, "-subj", "/CN=localhost", "-keyout", key, "-out", cert], check=True, capture_output=True)
    settings = {"tls-cert-file": cert, "tls-key-file": key, "tls-auth-clients": "no", "unixsocket": "{dir}/socket"}
    builds = start_builds(lab, *(f"{name}={value}" for name, value in settings.items()), tls="client.tls_port")
    flags = (word for name, value in settings.items() for word in (f"--{name}", value))
    meters = [*builds, start_peer(lab, "valkey", *AOF, *flags, "--tls-port", str(tls_port))]
    meters[-1].ports["tls"] = [tls_port]
    context = ssl.create_default_context(cafile=cert)
    context.check_hostname = False
    sessions: dict[Meter, ssl.SSLSession | None] = {}

    def connect(transport: str, meter: Meter) -> Connection:
        if transport == "Unix socket":
            plain = socket.socket(socket.AF_UNIX)
            plain.connect(os.path.join(meter.servers[0].directory, "socket"))
            return Connection(plain)
        if "TLS" in transport:
            plain = socket.create_connection(("127.0.0.1", meter.ports["tls"][0]))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return Connection(context.wrap_socket(plain, session=sessions.get(meter)))
        connection = Connection.to(meter.servers[0].port)
        if transport == "RESP3":
            connection.exchange(Client.encode("HELLO", 3))
        return connection

    def request(transport: str, encoded: bytes, meter: Meter, stack: contextlib.ExitStack) -> Work:
        return partial(stack.enter_context(contextlib.closing(connect(transport, meter))).exchange, encoded)

    def greet(transport: str, encoded: bytes, meter: Meter, _: contextlib.ExitStack) -> Work:
        def work() -> None:
            with contextlib.closing(connect(transport, meter)) as connection:
                connection.exchange(encoded)
                if transport == "resumed TLS":
                    sessions[meter] = connection.socket.session  # type: ignore[attr-defined]
                connection.call("QUIT")

        return work

    for size in part.sizes(*SIZES):
        load(meters, "SET s `noise(N)` ; HSET h ... f`e` v ; ZADD z ... `e/3` m`e`", size)
        for transport, name in itertools.product(("TCP", "Unix socket", "RESP3", "TLS"), TRANSPORT_LOADS):
            source, is_write = TRANSPORT_LOADS[name]
            prepare = partial(request, transport, b"".join(requests(source, size)))
            yield from part.time(f"{transport}: {name}", size, meters, prepare, is_write)
    load(meters, "ACL SETUSER app on >secret ~* '+@all'", 0)
    greetings = [*itertools.product(("TCP", "Unix socket"), GREETINGS), ("TLS", "PING"), ("resumed TLS", "PING")]
    for transport, name in greetings:
        prepare = partial(greet, transport, b"".join(requests(GREETINGS[name])))
        yield from part.time(f"New connection, {transport}: {name}, QUIT", 0, meters, prepare)


def crowd(part: Part) -> Iterator[Figure]:
    meters = part.contenders()
    for size in part.sizes(50, 500, 5000):
        with contextlib.ExitStack() as stack:
            for meter, _ in itertools.product(meters, range(size)):
                opened(meter, stack).call("PING")
            for row in "INFO", "INFO clients", "INFO memory", "CLIENT LIST", "CLIENT KILL ID 999999999", "GET a":
                yield from part.time(row, size, meters, partial(send, row))
            yield from part.time("HTTP /metrics", size, meters, partial(fetch, "/metrics"))


class Delivery(NamedTuple):
    first: str  # What each listener sends at the start.
    operation: str
    awaited: bytes = b"event"  # A part of what each listener then gets.
    again: str = ""  # What it sends before each operation. The reply to its PING shows that the server has read that.


DELIVERIES = {
    "PUBLISH": Delivery("SUBSCRIBE a", "PUBLISH a event"),
    "PUBLISH to patterns": Delivery("PSUBSCRIBE a*", "PUBLISH a event"),
    "SPUBLISH": Delivery("SSUBSCRIBE a", "SPUBLISH a event"),
    "SET under MONITOR": Delivery("MONITOR", "SET a event"),
    "SET of a tracked key": Delivery("HELLO 3 ; CLIENT TRACKING ON", "SET a b", b"invalidate", "GET a ; PING"),
    "SET with broadcast tracking": Delivery("HELLO 3 ; CLIENT TRACKING ON BCAST", "SET a b", b"invalidate"),
    "RPUSH to blocked clients": Delivery("", "RPUSH q *N( event )", again="PING ; BLPOP q 0"),
    "XADD to blocked clients": Delivery(
        "XGROUP CREATE s g $ MKSTREAM",
        "EACH XADD s * f event",
        again="PING ; XREADGROUP GROUP g c COUNT 1 BLOCK 0 NOACK STREAMS s >",
    ),
    "SET with a keyspace event": Delivery("CONFIG SET notify-keyspace-events K$ ; PSUBSCRIBE __k*", "SET a b", b"set"),
}


def deliver(kind: Delivery, count: int, meter: Meter, stack: contextlib.ExitStack) -> Work:
    sender, listeners = opened(meter, stack), [opened(meter, stack).socket for _ in range(count)]
    first, operation, again = (b"".join(requests(one, count)) for one in (kind.first, kind.operation, kind.again))

    def receive(wanted: bytes) -> None:
        for listener in listeners:
            data = b""
            while wanted not in data:
                if not (more := listener.recv(1 << 16)):
                    raise ConnectionError("closed")
                data = data[-len(wanted) :] + more

    def work() -> None:
        if again:
            for listener in listeners:
                listener.sendall(again)
            receive(b"+PONG")
        sender.exchange(operation)
        receive(kind.awaited)

    for listener in listeners:
        listener.settimeout(10)
        listener.sendall(first + END)
    receive(END_REPLY)
    return work


def delivery(part: Part) -> Iterator[Figure]:
    meters = part.contenders()
    for name, size in itertools.product(DELIVERIES, part.sizes(1, 10, 100)):
        yield from part.time(name, size, meters, partial(deliver, DELIVERIES[name], size))


def fetch(page: str, meter: Meter, stack: contextlib.ExitStack) -> Work:
    """An exporter of Valkey's metrics sends INFO."""
    if not meter.is_dynamo:
        return send("INFO everything", meter, stack)

    def work() -> None:
        with urllib.request.urlopen(f"http://127.0.0.1:{meter.ports['http'][0]}{page}", timeout=60) as reply:
            reply.read()

    return work


def admin_command(meter: Meter, *words: object) -> list[str]:
    return [meter.servers[0].command[0], "admin", "--addr", f"127.0.0.1:{meter.servers[0].port}", *map(str, words)]


def admin(meter: Meter, *words: object, codes: Sequence[int] = (0,)) -> None:
    done = subprocess.run(admin_command(meter, *words), capture_output=True, text=True)
    if done.returncode not in codes:
        raise RuntimeError(f"exit code {done.returncode}: {(done.stderr or done.stdout).strip()}")


def ask_admin(verb: str, meter: Meter, _: contextlib.ExitStack) -> Work:
    """The doctor ends with 2 if it has a warning."""
    return partial(admin, meter, verb, codes=(0, 2))


def reports(part: Part) -> Iterator[Figure]:
    meters = part.contenders()
    pages = ["/readyz", "/healthz", "/", "/ring", "/keys", "/conflicts"]
    apis = "overview ring repair activity indexes keys keys?match=k:7 keys?prefix=k: key?key=k:1 conflicts"
    for size in part.sizes(*SIZES):
        load(meters, "MSET ... k:`e` `V`", size)
        yield from part.time("HTTP /metrics", size, meters, partial(fetch, "/metrics"))
        for page in *pages, *(f"/api/v1/{name}" for name in apis.split()):
            yield from part.time(f"HTTP {page}", size, meters[:-1], partial(fetch, page))
        for verb in "status", "doctor":
            yield from part.time(f"dynamo admin {verb}", size, meters[:-1], partial(ask_admin, verb))


def helper(part: Part) -> Iterator[Figure]:
    """On Valkey, an update that loses no concurrent write needs WATCH."""
    sys.path.append(str(pathlib.Path(__file__).parents[1] / "clients" / "python"))
    import redis
    from dynamo_siblings import Siblings  # type: ignore[import-not-found]

    def change(value: object) -> bytes:
        assert isinstance(value, bytes)
        return value[::-1]

    def update(pipeline: redis.client.Pipeline) -> None:
        value = pipeline.get("a")
        pipeline.multi()
        pipeline.set("a", change(value))

    def use(is_write: bool, meter: Meter, stack: contextlib.ExitStack) -> Work:
        client = stack.enter_context(redis.Redis("127.0.0.1", meter.servers[0].port))
        if not meter.is_dynamo:
            return partial(client.transaction, update, "a") if is_write else partial(client.get, "a")
        siblings = Siblings(client, max, encode=bytes, decode=bytes)
        return partial(siblings.update, "a", change) if is_write else partial(siblings.get, "a")

    meters = part.contenders()
    for size in part.sizes(*SIZES):
        load(meters, "SET a `noise(N)`", size)
        for row, is_write in ("Python helper: get", False), ("Python helper: update", True):
            yield from part.time(row, size, meters, partial(use, is_write), client_seconds=time.process_time)


# The commands that write N keys or elements. A small hash has five fields, and a large collection a tenth of N.
TOOL_DATA = {
    "string": "MSET ... key:`e` `V*4`",
    "small hash": "EACH HSET job:`e//5` field`e%5` `V*(1+e%5*2)`",
    "list": "EACH RPUSH l`e%10` element`e`",
    "set": "EACH SADD s`e%10` member`e`",
    "hash": "EACH HSET h`e%10` field`e` `e`",
    "sorted set": "EACH ZADD z`e%10` `e` member`e`",
    "stream": "EACH XADD s`e%10` `e+1` user u`e` event click",
}
# Whether each is compared with Valkey's SAVE, and with its load.
TOOLS = {
    "import": (False, True),
    "export": (True, False),
    "backup": (True, False),
    "mirror": (True, True),
    "restore": (False, True),
    "restore --replace": (False, True),
}


def tool_cost(meter: Meter, work: Work, *others: Meter) -> float:
    def flushed() -> None:
        work()
        meter.flush()

    return meter.cost(flushed, lambda: tool_seconds() + sum(one.total_seconds() for one in (meter, *others)))


@contextlib.contextmanager
def following(command: list[str]) -> Iterator[None]:
    """Runs a tool that follows its source until it is interrupted."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            assert process.stdout
            next((line for line in process.stdout if "following" in line.lower()), None)
            yield
            process.send_signal(signal.SIGINT)
            output, _ = process.communicate()
            if process.returncode:
                raise RuntimeError(f"exit code {process.returncode}: {output.strip()}")
        finally:
            process.kill()


def run_tools(lab: Lab, build: str, source: Meter, wanted: Sequence[str]) -> Iterator[tuple[str, float]]:
    """The CPU seconds of each wanted tool. The import and the restore each fill new nodes."""
    directory = pathlib.Path(lab.enter_context(tempfile.TemporaryDirectory(dir=lab.options.directory)))
    keys, first = source.connections[0].call("DBSIZE"), start_dynamo(lab, build)

    def checked(target: Meter, seconds: float) -> float:
        if (found := target.connections[0].call("DBSIZE")) != keys:
            raise RuntimeError(f"{found} of {keys} keys have arrived")
        return seconds

    def cost(meter: Meter, *words: object) -> float:
        return checked(meter, tool_cost(meter, partial(admin, meter, *words)))

    def mirror(target: Meter) -> None:
        with following(admin_command(first, "mirror", f"redis://127.0.0.1:{target.servers[0].port}")):
            pass

    yield "import", cost(first, "import", pathlib.Path(source.servers[0].directory, "dump.rdb"))
    if "export" in wanted:
        yield "export", cost(first, "export", directory / "export.rdb")
    if "mirror" in wanted:
        target = start_peer(lab, "valkey")
        yield "mirror", checked(target, tool_cost(first, partial(mirror, target), target))
    restores = any(name.startswith("restore") for name in wanted)
    if restores or "backup" in wanted:
        yield "backup", cost(first, "backup", directory / "backup")
    if restores:
        second = start_dynamo(lab, build)
        yield "restore", cost(second, "restore", directory / "backup")
        if "restore --replace" in wanted:
            yield "restore --replace", cost(second, "restore", directory / "backup", "--replace")


def copies(part: Part, kind: str, size: int) -> Iterator[Figure]:
    options = part.lab.options
    if not (wanted := [name for name in TOOLS if part.wants(f"{kind}: {name}")]):
        return
    with Lab(options) as lab:
        source = start_peer(lab, "valkey", "--enable-debug-command", "yes")
        load([source], TOOL_DATA[kind], size)
        references = [
            min(source.cost(partial(source.connections[0].call, *words)) for _ in range(options.rounds))
            for words in (["SAVE"], ["DEBUG", "RELOAD", "NOSAVE"])
        ]
        seconds = {name: {"valkey": sum(itertools.compress(references, TOOLS[name])) / size} for name in TOOLS}
        note = ""
        for build in ("binary", "baseline") if options.baseline else ("binary",):
            try:
                with Lab(options) as own:
                    for name, used in run_tools(own, build, source, wanted):
                        seconds[name][build] = used / size
            except RuntimeError as error:
                note = f"{build}: {error}"[:200]
    for name in wanted:
        yield part.figure(f"{kind}: {name}", size, seconds[name], not TOOLS[name][0], note)


def follow(lab: Lab, meter: Meter, changes: list[bytes]) -> tuple[float, float]:
    """The CPU seconds of an import that follows the changes, and those of its source."""
    flags = "--repl-diskless-sync-delay", "0", "--client-output-buffer-limit", "replica 0 0 0"
    source = start_peer(lab, "valkey", *flags)

    def work() -> None:
        with following(admin_command(meter, "import", "--follow", f"redis://127.0.0.1:{source.servers[0].port}")):
            source.load([*changes, Client.encode("SET", "last", 1)])
            wait_until(lambda: meter.connections[0].call("EXISTS", "last"), "the changes arrive")

    before = source.total_seconds()
    return tool_cost(meter, work), source.total_seconds() - before


def migrate(meter: Meter, target: Meter, size: int) -> float:
    load([meter], "HSET h ... f`e` `V`", size)
    words = "MIGRATE", "127.0.0.1", target.servers[0].port, "h", 0, 60_000, "REPLACE"
    return meter.cost(partial(meter.connections[0].call, *words))


def tools(part: Part) -> Iterator[Figure]:
    for size in part.sizes(2000, 20_000, 200_000):
        for kind in TOOL_DATA:
            yield from copies(part, kind, size)
        if part.wants(row := "SET and INCR: import --follow"):
            changes, seconds = requests("EACH SET k:`e` `V` ; EACH INCR c:`e%1000`", size // 2), {}
            with Lab(part.lab.options) as lab:
                for meter in start_builds(lab):
                    seconds[meter.name], seconds["valkey"] = (used / size for used in follow(lab, meter, changes))
            yield part.figure(row, size, seconds, is_write=True)
        if part.wants(row := "hash: MIGRATE"):
            with Lab(part.lab.options) as lab:
                target, meters = start_peer(lab, "valkey"), Part(lab, part.name).contenders()
                seconds = {meter.name: migrate(meter, target, size) / size for meter in meters}
            yield part.figure(row, size, seconds)


PARTS = {part.__name__: part for part in (transports, crowd, delivery, reports, helper, tools)}


def run(options: argparse.Namespace, names: Sequence[str]) -> Iterator[Figure]:
    for name in names:
        began = time.monotonic()
        with Lab(options) as lab:
            yield from PARTS[name](Part(lab, name))
        print(f"{name}: {time.monotonic() - began:.0f} s", file=sys.stderr)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add_flags(parser)
    parser.add_argument("--parts", default=",".join(PARTS), help="some of %(default)s")
    options = parser.parse_args()
    names = options.parts.split(",")
    if unknown := [name for name in names if name not in PARTS]:
        parser.error(f"unknown parts: {', '.join(unknown)}")
    require(parser, options.binary, options.baseline, options.valkey)
    # The crowd needs thousands of sockets, here and in the servers.
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return figures.record(run(options, names), options.out)


if __name__ == "__main__":
    sys.exit(main())
