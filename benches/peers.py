"""The servers that the comparisons run side by side, and their loads."""

import argparse
import contextlib
import csv
import io
import os
import pathlib
import random
import re
import shutil
import subprocess
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from cluster import Cluster, fields
from load import coprime_step
from servers import Client, Fleet, Server, field, free_port

CONNECTIONS = 48
DEFAULT_ENGINE = "fjall-always"
# Most comparisons use this one, because their peers do not fsync each write either.
EVERYSEC_ENGINE = "fjall-everysec"
RANDOM = "__rand_int__"  # redis-benchmark replaces each occurrence with twelve random digits.
# The recipe's data path, without the health checks that only dynamo answers.
PLAIN_HAPROXY = """
listen valkey
    mode tcp
    timeout connect 1s
    timeout client 24d
    timeout server 24d
    option tcpka
    bind 127.0.0.1:{listen}
    server primary 127.0.0.1:{primary}
"""


def key(number: int) -> str:
    return f"key:{number:012}"


class Sample(NamedTuple):
    per_second: float
    cpu_us: float  # Of all servers, per operation.
    busiest_us: float  # Of the node that took the most. HAProxy is not a node.
    p99_ms: float | None = None


class Recipe(NamedTuple):
    nodes: list[Server]
    haproxy_file: pathlib.Path
    haproxy_port: int


class System:
    """One server or several. Clients use the first."""

    def __init__(self, servers: list[Server], needs_waitaof: bool = False, is_spread: bool = False) -> None:
        self.servers = servers
        # Whether closed_loop.py ends each pipeline that writes with WAITAOF.
        self.needs_waitaof = needs_waitaof
        # The servers to which closed_loop.py connects.
        self.entries = servers if is_spread else servers[:1]
        self.port: int = servers[0].port
        # Where clients that spread over the servers write. Valkey's replicas are read-only.
        self.write_ports: list[int] = [self.port if one.name == "replica" else one.port for one in servers]
        password: str | None = servers[0].password
        user: str = servers[0].user
        # For redis-benchmark and redis-cli.
        self.client_flags = ["-p", str(self.port), *(["--user", user, "-a", password] if password else [])]
        # For the BullMQ driver.
        self.environment = os.environ | ({"REDIS_USER": user, "REDIS_PASSWORD": password} if password else {})

    def call(self, *words: object) -> object:
        with contextlib.closing(self.servers[0].client()) as client:
            return client.call(*words)

    def make_strong(self) -> None:
        """Makes all keys strong. On a busy machine, the activation can outlast one command."""

        def is_active() -> bool:
            try:
                return self.call("POLICY", "SET", "", "STRONG") == b"OK"
            except RuntimeError as error:
                if not str(error).startswith("TRYAGAIN"):
                    raise
                return False

        wait_until(is_active, "the strong policy is active")

    def cpu_by_server(self) -> dict[Server, float]:
        return {server: server.cpu_seconds() for server in self.servers}

    def cpu_seconds(self) -> float:
        return sum(self.cpu_by_server().values())

    def save(self) -> None:
        """Left alone, a node starts to flush only after ten seconds or more."""
        for server in self.servers:
            if server.drains:
                System([server]).call("SAVE")

    def drain(self) -> None:
        """Finishes deferred work, so that it does not slow the system that runs next."""
        self.save()
        before = -1.0
        while (now := self.cpu_seconds()) - before > 0.05:
            before = now
            time.sleep(0.25)

    def sample(self, per_second: float, operations: int, cpu_before: dict[Server, float]) -> Sample:
        """Ends a run. Its CPU time includes the work that it deferred."""
        self.drain()
        cpu_us = {one: (now - cpu_before[one]) / operations * 1e6 for one, now in self.cpu_by_server().items()}
        return Sample(per_second, sum(cpu_us.values()), max(cpu_us[one] for one in cpu_us if one.name != "haproxy"))


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = 600) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out: {what}")
        time.sleep(0.05)


def is_complete(node: Server, members: int = 3) -> bool:
    with contextlib.closing(node.client()) as client:
        status = fields(client.call("RING", "STATUS"))
    is_settled = status["change"] == b"none" and status["partitions_lacking_data"] == 0
    return bool(is_settled and status["members"] == status["reachable"] == members)


def wait_until_complete(nodes: Sequence[Server]) -> None:
    """The timeout leaves room for the transfer of many gigabytes."""
    wait_until(lambda: all(is_complete(one, len(nodes)) for one in nodes), "all nodes have their data", 7200)


def is_seat(node: Server) -> bool:
    return bool(field(System([node]).call("INFO", "dynamo"), "partitions_seated") == "1")


def is_seated(node: Server) -> bool:
    with contextlib.closing(node.client()) as client:
        rows = [fields(row) for row in client.call("RING", "MAP")]
    # The seat of the only partition stays where it is.
    return all(row["seat"] in (row["owners"] if len(rows) == 1 else row["owners"][:1]) for row in rows)


def admin_login(folder: pathlib.Path) -> tuple[str, str]:
    """The user and the password of the script `admin` that `dynamo init` has written. A baseline's may name no user."""
    script = (folder / "admin").read_text()
    user = next(iter(re.findall(r"--user (\S+)", script)), "default")
    return user, re.findall(r'REDISCLI_AUTH="(.*)"', script)[0]


def wait_until_seated(nodes: Sequence[Server]) -> None:
    """The first node of a new cluster has all seats, and hands most of them over."""
    wait_until_complete(nodes)
    wait_until(lambda: all(map(is_seated, nodes)), "the seats settle")


def grow(cluster: Cluster, more: int, *settings: str, launcher: Sequence[str] = ()) -> None:
    for _ in range(more):
        node = cluster.prepare()
        node.command += [word for setting in settings for word in ("--set", setting)]
        node.command[:0] = launcher
        node.start()
    wait_until_complete(cluster.nodes)


def is_healthy(etcd: Server) -> bool:
    if etcd.process is not None and etcd.process.poll() is not None:
        raise RuntimeError(f"etcd has exited: {pathlib.Path(etcd.directory, 'output').read_text()[-1000:]}")
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{etcd.port}/health", timeout=5) as reply:
            return b"true" in reply.read()
    except OSError:
        return False


def wipe(node: Server) -> None:
    """Kills a node and deletes its data, but not its identity."""
    node.kill()
    for entry in os.scandir(os.path.join(node.directory, "data")):
        if entry.is_dir():
            shutil.rmtree(entry)
        elif entry.name not in ("node.toml", "cluster.bin"):
            os.remove(entry)


class Lab(contextlib.ExitStack):
    """Starts the systems of one row, and stops them when the row ends."""

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__()
        self.options = options
        self.launcher: list[str] = []  # `start` and `form` put these words before a command.

    @property
    def size(self) -> str:
        """Ends the name of a cluster's row."""
        return f"{self.options.nodes} nodes"

    def preload(self, source: str, **variables: object) -> None:
        """Compiles a C file of this folder, which `start` and `form` then load into each server."""
        library = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()), "preloaded.so")
        path = pathlib.Path(__file__).with_name(source)
        subprocess.run(["cc", "-O", "-shared", "-fPIC", "-o", library, path, "-ldl"], check=True)
        self.launcher = ["env", f"LD_PRELOAD={library}", *(f"{name}={value}" for name, value in variables.items())]

    def start(self, server: Server) -> Server:
        server.command[:0] = self.launcher
        self.callback(server.close)
        server.start(seconds=600)  # Under callgrind, a busy machine needs minutes.
        return server

    def dynamo(self, engine: str, *settings: str, binary: str | None = None) -> System:
        server = Fleet(self.options).ours(engine, binary or self.options.binary, settings, self.options.directory)
        return System([self.start(server)])

    def form(self, engine: str, nodes: int, *settings: str, binary: str | None = None) -> Cluster:
        binary = binary or self.options.binary
        cluster = Cluster(argparse.Namespace(binary=binary, workers=None, directory=self.options.directory), 0, engine)
        self.callback(cluster.close)
        grow(cluster, nodes, *settings, launcher=self.launcher)
        wait_until_seated(cluster.nodes)
        return cluster

    def cluster(self, engine: str, *settings: str, binary: str | None = None) -> System:
        """As many nodes as `--nodes` says."""
        return System(self.form(engine, self.options.nodes, *settings, binary=binary).nodes)

    def with_policy(self, policy: str, keys: int = 0) -> System:
        """A cluster with `everysec`, with this many strings, and one policy for all keys."""
        cluster = self.cluster(EVERYSEC_ENGINE)
        self.load(cluster, sets(0, keys, 64))
        cluster.call("POLICY", "SET", "", *policy.split())
        return cluster

    def recipe_nodes(self, binary: str, *settings: str) -> Recipe:
        """Three nodes on the files of `dynamo init --purpose replace-redis`."""
        binary, root, haproxy_port = os.path.abspath(binary), self.options.directory, free_port()
        files = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(dir=root))).resolve()
        command = [binary, "--config", f"{files}/127.0.0.1-{{port}}/dynamo.toml", "--data-dir", "{dir}/data"]
        command += [f"--set={setting}" for setting in settings]
        nodes = [Server(f"n{number}", command, drains=True, root=root) for number in (1, 2, 3)]
        listen, *addresses = (f"127.0.0.1:{port}" for port in (haproxy_port, *(one.port for one in nodes)))
        init = [binary, "init", "--purpose", "replace-redis", "--out", str(files), "--listen", listen, *addresses]
        subprocess.run(init, check=True, stdout=subprocess.DEVNULL)
        for server in nodes:
            server.user, server.password = admin_login(files)
        # The nodes form the cluster together, so none can wait for another to answer.
        with ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(self.start, nodes))
        wait_until_seated(nodes)
        return Recipe(nodes, files / "haproxy.cfg", haproxy_port)

    def haproxy(self, file: pathlib.Path, port: int, url: str = "") -> Server:
        balancer = Server("haproxy", [self.options.haproxy, "-f", str(file)], root=self.options.directory)
        if os.geteuid() != 0:
            balancer.command[:0] = ["env", "RUN_AS="]
        login = urllib.parse.urlsplit(url)
        balancer.port, balancer.user, balancer.password = port, login.username or "default", login.password
        return self.start(balancer)

    def recipe(self, binary: str | None = None) -> System:
        """The recipe's nodes behind its HAProxy."""
        nodes, file, port = self.recipe_nodes(binary or self.options.binary)
        return System([self.haproxy(file, port, file.with_name("url").read_text()), *nodes])

    def fsyncing_valkey(self) -> System:
        return self.valkey("--appendonly", "yes", "--appendfsync", "always", replicas=2)

    def waiting_valkey(self) -> System:
        """Valkey behind HAProxy. As under the recipe, a client waits until two of three nodes have fsynced a write."""
        valkey, port = self.fsyncing_valkey(), free_port()
        file = pathlib.Path(valkey.servers[0].directory, "haproxy.cfg").resolve()
        file.write_text(PLAIN_HAPROXY.format(listen=port, primary=valkey.port))
        return System([self.haproxy(file, port), *valkey.servers], needs_waitaof=True)

    def etcd(self) -> System:
        """Three members with default settings, so each fsyncs its log before it acknowledges."""
        members = [Server(f"etcd{number}", [], root=self.options.directory) for number in range(3)]
        peers = {one.name: f"http://127.0.0.1:{free_port()}" for one in members}
        cluster = ",".join(f"{name}={url}" for name, url in peers.items())
        for one in members:
            self.callback(one.close)
            client, peer = f"http://127.0.0.1:{one.port}", peers[one.name]
            command = [self.options.etcd, "--name", one.name, "--data-dir", f"{one.directory}/data"]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client, "--initial-cluster", cluster]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            with open(os.path.join(one.directory, "output"), "wb") as output:
                one.process = subprocess.Popen(command, stdout=output, stderr=output)
        wait_until(lambda: all(map(is_healthy, members)), "etcd elects a leader")
        return System(members)

    def valkey(self, *flags: str, replicas: int = 0) -> System:
        command = [self.options.valkey, "--port", "{port}", "--dir", "{dir}", "--save", "", *flags]
        command += ["--repl-diskless-sync-delay", "0"]
        primary = self.start(Server("valkey", command, root=self.options.directory))
        command = [*command, "--replicaof", "127.0.0.1", str(primary.port)]
        others = [self.start(Server("replica", command, root=self.options.directory)) for _ in range(replicas)]

        def are_linked() -> bool:
            return all(field(System([one]).call("INFO"), "master_link_status") == "up" for one in others)

        wait_until(are_linked, "Valkey's replicas connect")
        return System([primary, *others])

    def contenders(self, engine: str, *settings: str, replicated: bool = False, fsync: str = "") -> list[System]:
        """dynamo, Valkey with as many copies, and the baseline if there is one. `fsync` is the engine's by default."""
        start = self.cluster if replicated else self.dynamo
        fsync = fsync or engine.partition("-")[2]
        flags = ("--appendonly", "yes", "--appendfsync", fsync) if fsync else ()
        baseline = [start(engine, *settings, binary=self.options.baseline)] if self.options.baseline else []
        return [start(engine, *settings), self.valkey(*flags, replicas=2 if replicated else 0), *baseline]

    def strong_contenders(self, *settings: str) -> list[System]:
        """All keys are strong, and Valkey fsyncs before each reply."""
        ours, valkey, *baseline = self.contenders(EVERYSEC_ENGINE, *settings, replicated=True, fsync="always")
        for cluster in ours, *baseline:
            cluster.call("POLICY", "SET", "", "STRONG")
        return [ours, valkey, *baseline]

    def kvrocks(self, cache_mb: int, flags: Sequence[str] = ()) -> System:
        command = [self.options.kvrocks, "--port", "{port}", "--dir", "{dir}"]
        command += ["--rocksdb.block_cache_size", str(cache_mb), *flags]
        return System([self.start(Server("kvrocks", command, root=self.options.directory))])

    @contextlib.contextmanager
    def requests(self, commands: Iterable[Sequence[object]]) -> Iterator[Callable[[System], float]]:
        """Encodes the commands once. The result sends them by `redis-cli --pipe` and returns the seconds taken."""

        def send(system: System) -> float:
            with open(file.name, "rb") as requests:
                began = time.monotonic()
                command = [self.options.cli, *system.client_flags, "--pipe", "--pipe-timeout", "0"]
                done = subprocess.run(command, stdin=requests, capture_output=True, text=True)
            if "errors: 0," not in done.stdout:
                raise RuntimeError(f"redis-cli --pipe failed: {(done.stdout + done.stderr)[:300]}")
            return time.monotonic() - began

        with tempfile.NamedTemporaryFile(dir=self.options.directory) as file:
            file.writelines(Client.encode(*command) for command in commands)
            file.flush()
            yield send

    def load(self, system: System, commands: Iterable[Sequence[object]]) -> float:
        with self.requests(commands) as send:
            return send(system)

    def fill(self, systems: Sequence[System], value: str) -> None:
        """Sets as many keys as `--keys` says."""
        with self.requests(["SET", key(number), value] for number in range(self.options.keys)) as send:
            for system in systems:
                send(system)
                system.drain()

    def run_benchmark(self, system: System, *words: object) -> list[dict[str, str]]:
        """A row for each test of redis-benchmark, which fails at the first error reply."""
        command = [self.options.benchmark, *system.client_flags, "--csv", *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"redis-benchmark failed: {done.stderr.strip()}")
        # The title of a row repeats the command, and does not escape its quotes.
        table = done.stdout
        for word in map(str, words):
            table = table.replace(word, word.replace('"', '""'))
        return list(csv.DictReader(io.StringIO(table)))

    def rate(self, system: System, command: Sequence[str], keys: int, depth: int, requests: int) -> tuple[float, float]:
        """Commands per second and the p99 in ms."""
        row = self.run_benchmark(system, "-c", CONNECTIONS, "-P", depth, "-n", requests, "-r", keys, *command)[-1]
        return float(row["rps"]), float(row["p99_latency_ms"])


def sets(first: int, count: int, value_bytes: int) -> Iterator[tuple[str, str, bytes]]:
    """SETs of `count` keys in a scattered order, with values that do not compress."""
    chance, step = random.Random(first), coprime_step(count)
    for number in range(count):
        yield "SET", key(first + number * step % count), chance.randbytes(value_bytes)
