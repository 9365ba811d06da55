"""The rows of faults.py for networks that fail without a cut: firewalls, a wrong MTU, names and changes of address.

The first node has the fault. Each row measures the clients of the other nodes, first during the fault, and then while
all nodes restart in turn. At the end it reads every acknowledged write.
"""

import contextlib
import itertools
import os
import pathlib
import random
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from deployment import PEER_PORT, Clients, Deployment, Node, Recorder
from servers import Client

RECOVERY_SECONDS = 5.0
# A new cluster is busy for a while after it has formed.
WARM_UP_SECONDS = 10.0
RECIPE = ["cluster.partitions=1", "client.when_cut_off=close", "client.unknown_outcome=close"]
NAME_SERVER = "127.0.0.53"

Report = Callable[[str, str, bool], None]


class NamedCluster:
    """A deployment whose nodes know each other by name. They ask a name server first, and then read a hosts file."""

    def __init__(self, binary: str, is_recipe: bool, is_ipv6: bool, stack: contextlib.ExitStack) -> None:
        self.is_ipv6, self.stack = is_ipv6, stack
        self.etc = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        addresses = [f"n{number + 1}.test:{PEER_PORT}" for number in range(3 if is_recipe else 5)]
        settings = [["peer.bind=*", f"peer.advertise={address}", *RECIPE * is_recipe] for address in addresses]
        self.deployment = stack.enter_context(contextlib.closing(Deployment(binary, settings, seed=addresses[0])))
        self.network, self.nodes = self.deployment.network, self.deployment.nodes
        (self.etc / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\noptions timeout:5 attempts:1\n")
        (self.etc / "nsswitch.conf").write_text("hosts: dns files\n")
        self.publish_names()
        mounts = "".join(f"mount --bind {path} /etc/{path.name}; " for path in self.etc.iterdir())
        for node in self.nodes:
            node.server.command[:0] = ["unshare", "--mount", "sh", "-ec", mounts + 'exec "$@"', "sh"]
        self.deployment.start()
        if is_recipe:
            with contextlib.closing(self.nodes[0].connect()) as client:
                client.call("POLICY", "SET", "", "STRONG")
        time.sleep(WARM_UP_SECONDS)

    def publish_names(self) -> None:
        addresses = [host.ipv6_address if self.is_ipv6 else host.address for host in self.network.hosts]
        (self.etc / "hosts").write_text("".join(f"{it} n{number + 1}.test\n" for number, it in enumerate(addresses)))

    def dialled_ports(self, dialler: int, acceptor: int) -> list[int]:
        """The local ports of one node's connections to another, the busiest first."""
        host = self.network.hosts[acceptor]
        target = f"[{host.ipv6_address}]" if self.is_ipv6 else host.address
        with self.network.hosts[dialler].entered():
            rows = subprocess.check_output(["ss", "-HtniO", "dst", f"{target}:{PEER_PORT}"], text=True)
        found = re.findall(r"^ESTAB\s+\d+\s+\d+\s+\S+:(\d+)\s.*bytes_sent:(\d+)", rows, re.MULTILINE)
        return [int(port) for port, _ in sorted(found, key=lambda row: -int(row[1]))]

    def lose_one_connection(self) -> None:
        self.network.forget_connections(1, self.dialled_ports(1, 0)[:1])

    def lose_all_connections(self) -> None:
        for dialler, acceptor in itertools.permutations(range(len(self.nodes)), 2):
            if 0 in (dialler, acceptor):
                self.network.forget_connections(dialler, self.dialled_ports(dialler, acceptor))

    def block_dials(self) -> None:
        for dialler in range(1, len(self.nodes)):
            self.network.block_dials(dialler, 0)
        restart(self.nodes[0])

    def limit_packets(self, size: int) -> None:
        self.network.set_largest_packet(self.deployment.links_of(0), size)

    def silence_name_server(self) -> None:
        for host in self.network.hosts:
            with host.entered():
                self.stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind((NAME_SERVER, 53))
        restart(self.nodes[0])

    def remove_names(self) -> None:
        (self.etc / "hosts").write_text("")
        restart(self.nodes[0])

    def move(self, is_name_updated: bool) -> None:
        self.network.hosts[0].move()
        if is_name_updated:
            self.publish_names()


@dataclass
class Fault:
    begin: Callable[[NamedCluster], None]
    # The fault ends with the connections that it has hit, so each restart needs a new one.
    is_repeated: bool = False


FAULTS = {
    "dead-one": Fault(NamedCluster.lose_one_connection, is_repeated=True),
    "dead-all": Fault(NamedCluster.lose_all_connections, is_repeated=True),
    "no-dial": Fault(NamedCluster.block_dials),
    "mtu": Fault(lambda cluster: cluster.limit_packets(1200)),
    "tiny-mtu": Fault(lambda cluster: cluster.limit_packets(500)),
    "dns-slow": Fault(NamedCluster.silence_name_server),
    "dns-fails": Fault(NamedCluster.remove_names),
    "move": Fault(lambda cluster: cluster.move(is_name_updated=True)),
    "dns-stale": Fault(lambda cluster: cluster.move(is_name_updated=False)),
}


def restart(node: Node) -> None:
    node.server.stop()
    node.start()


class Ledger:
    """Writes each key once, with a small or a large value, and remembers the acknowledged ones."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.acknowledged: dict[str, bytes] = {}

    def write_and_read(self, client: Client, chance: random.Random, record: Recorder) -> None:
        key, value = f"key:{next(self.numbers)}", chance.randbytes(chance.choice([64, 64, 64, 4000]))
        if record("write", lambda: client.call("SET", key, value)):
            self.acknowledged[key] = value
        record("read", lambda: client.call("GET", key))

    def count_lost(self, node: Node) -> int:
        with contextlib.closing(node.connect()) as client:
            return sum(client.call("GET", key) != value for key, value in self.acknowledged.items())

    def measure(self, nodes: Sequence[Node], event: Callable[[], None], seconds: float) -> tuple[float, int, int]:
        """Returns when the last failed or slow request ended, and the numbers of failed and of all requests."""
        clients = Clients(self.write_and_read, pause=0.05)
        with clients.running(nodes, each=2):
            time.sleep(0.5)
            began = time.monotonic()
            event()
            time.sleep(max(0.0, began + seconds - time.monotonic()))
        outcomes = [one for one in clients.outcomes if one.ended >= began]
        troubled = (one.ended - began for one in outcomes if one.error or one.ended - one.began > 1)
        return max(troubled, default=0.0), sum(bool(one.error) for one in outcomes), len(outcomes)


def run(fault: Fault, binary: str, seconds: float, is_ipv6: bool, report: Report) -> None:
    for is_recipe in True, False:
        with contextlib.ExitStack() as stack:
            cluster = NamedCluster(binary, is_recipe, is_ipv6, stack)
            for text, target, is_met in measure(cluster, fault, seconds):
                report(f"{'recipe' if is_recipe else 'five nodes'}, {text}", target, is_met)


def measure(cluster: NamedCluster, fault: Fault, seconds: float) -> Iterator[tuple[str, str, bool]]:
    def restart_in_fault(node: Node) -> Callable[[], None]:
        def event() -> None:
            if fault.is_repeated:
                fault.begin(cluster)
            restart(node)

        return event

    ledger, healthy = Ledger(), cluster.nodes[1:]
    during = [ledger.measure(healthy, lambda: fault.begin(cluster), seconds)]
    findings = healthy[0].doctor()
    restarts = [
        ledger.measure([other for other in healthy if other is not node], restart_in_fault(node), seconds)
        for node in cluster.nodes
    ]
    for name, results in ("the fault", during), ("restarts", restarts):
        times, failures, requests = zip(*results, strict=True)
        text = f"{name}: served again after {max(times):.1f} s, {sum(failures)} of {sum(requests)} requests failed"
        yield text, f"{RECOVERY_SECONDS:.0f} s", max(times) <= RECOVERY_SECONDS
    lost = ledger.count_lost(healthy[0])
    yield f"{lost} of {len(ledger.acknowledged)} acknowledged writes lost", "none", lost == 0
    names = ", ".join(sorted(set(re.findall(r"\b(?:link|name|node)s?-[a-z-]+", findings)))) or "nothing"
    yield f"the doctor finds {names}", "advises no restart", "Restart" not in findings


def large_value(binary: str, report: Report) -> None:
    """A value of 64 MB crosses links of 50 Mbit/s, and none of their connections counts as dead."""
    with contextlib.closing(Deployment(binary, [()] * 3)) as cluster:
        cluster.start()
        cluster.network.set_rate(cluster.network.pairs(), 50e6 / 8)
        value, began = os.urandom(64_000_000), time.monotonic()
        with contextlib.closing(cluster.nodes[0].connect()) as client:
            client.socket.settimeout(120)
            client.call("QUORUM", "W", 3, "TIMEOUT", 60_000)
            client.call("SET", "large", value)
        seconds = time.monotonic() - began
        logs = "".join(pathlib.Path(node.server.directory, "output").read_text() for node in cluster.nodes)
    replaced = logs.count("replacing a connection")
    report(f"three copies after {seconds:.0f} s, {replaced} connections replaced", "none", not replaced)


def idle_packets(binary: str, seconds: float) -> float:
    """The packets per second between three nodes without clients."""
    with contextlib.closing(Deployment(binary, [()] * 3)) as cluster:
        cluster.start()
        time.sleep(seconds)
        before = cluster.network.packets.value
        time.sleep(3 * seconds)
        return float(cluster.network.packets.value - before) / (3 * seconds)
