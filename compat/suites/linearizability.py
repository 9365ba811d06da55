"""One workload runs on strong and on ordinary keys while five nodes fail, and Porcupine judges the histories.

A fault lasts until clients have written every strong object that must stay available. See run_strong.py.

The faults are a split of two against three, a pause, a kill, a power loss of all nodes, a wiped disk beside a stale
one, a join and a leave. Porcupine must accept the history of every strong key, and that of an ordinary lock which both
sides of the split try to take. It must reject that of an ordinary key which one side sets and the other then reads. A
search that exceeds its limit of steps fails too.

A strong write that ends with CLUSTERDOWN, TRYAGAIN or LOADING may never take effect. After UNCERTAIN it may do so
before any later command, and after a broken connection at any later time.
"""

import collections
import contextlib
import itertools
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from clients import Client
from drivers import Loops, eventually, wait_for_progress
from harness import Skip, case, cases, equal, main
from objects import KINDS, Object, judge, operation

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster, Member, fields
from node import free_port
from volume import Volume

BINARY = os.environ["COMPAT_BINARY"]
WRITES = int(os.environ["COMPAT_WRITES"])
PREFIXES = {True: "strong:", False: "ordinary:"}
IDENTITY_FILES = ("node.toml", "cluster.bin")
# Each operation is (commands, replies, began, ended).
ILLEGAL = {
    "stale read": [("SET a 1", ["OK"], 1, 2), ("GET a", [""], 3, 4)],
    "two holders": [("SET a 1 NX", ["OK"], 1, 4), ("SET a 2 NX", ["OK"], 2, 3)],
    "doubled increment": [("INCRBY a 1", None, 1, None), ("GET a", ["2"], 2, 3)],
    "doubled pop": [("RPUSH a 1", ["1"], 1, 2), ("LPOP a", ["1"], 3, 4), ("LPOP a", ["1"], 3, 4)],
    "returning member": [("ZADD a 0 x", ["1"], 1, 2), ("ZREM a x", ["1"], 3, 4), ("ZRANGE a 0 -1", ["x"], 5, 6)],
    "write skew": [("GET a;SET b 1", ["", "OK"], 1, 2), ("GET b;SET a 1", ["", "OK"], 1, 2)],
    "half a transaction": [("SET a 1;SET b 1", None, 1, None), ("GET a;GET b", ["1", ""], 2, 3)],
    "write after its error": [("SET a 1", None, 1, 2), ("GET a", [""], 3, 4), ("GET a", ["1"], 5, 6)],
}


class Run:
    """The clients and the faults of one round. Each fault starts and ends with a healthy cluster."""

    def __init__(self, cluster: Cluster, volume: Volume) -> None:
        self.cluster, self.volume, self.loops = cluster, volume, Loops()
        self.founder = cluster.nodes[0]
        self.objects = {is_strong: self.create_objects(is_strong) for is_strong in PREFIXES}
        self.contested: dict[bool, Object] = {}
        self.stale = Object("lock", [], is_strong=False)

    def create_objects(self, is_strong: bool) -> list[Object]:
        """Every node is the seat of some object. One pair spans two seats, and the other shares a hash tag."""
        seats = itertools.cycle(random.sample(self.cluster.nodes, len(self.cluster.nodes)))
        keys = (self.cluster.key_at(PREFIXES[is_strong], seat) for seat in seats)
        objects = [Object(kind, [*itertools.islice(keys, 2 if kind == "pair" else 1)], is_strong) for kind in KINDS]
        tagged = next(keys)
        return [*objects, Object("pair", [f"{tagged}a", f"{tagged}b"], is_strong)]

    def connect(self, node: Member) -> Client:
        return Client(int(node.name.removeprefix("n")) - 1, node.port)

    def start_clients(self, node: Member) -> None:
        def step(client: Client, objects: list[Object]) -> None:
            random.choice(objects).run_random(client)

        # The pauses leave CPU time for the nodes' recovery.
        for is_strong, pause_s in (True, 0.02), (False, 0.1):
            self.loops.start(partial(step, self.connect(node), self.objects[is_strong]), pause_s)

    def work(self, is_split: bool = False) -> None:
        """In a split, each key has a majority on one side, but a pair may have it on different sides."""
        objects = [one for one in self.objects[True] if not (is_split and one.kind == "pair")]
        wait_for_progress(objects, lambda one: one.acknowledged_writes, WRITES)

    def insist(self, one: Object, node: Member, template: str) -> None:
        client = self.connect(node)
        eventually(lambda: equal(one.run(client, template), True, f"{node.name} serves {one}"))

    def split(self) -> None:
        """Both sides also try to take one lock, whose seat is alone in the minority."""
        seat, fallback, *_, other = self.cluster.nodes
        for is_strong, prefix in PREFIXES.items():
            self.contested[is_strong] = Object("lock", [self.cluster.key_at(prefix, seat, fallback)], is_strong)
        self.stale.keys = [f"{self.contested[False].keys[0]}stale"]
        self.cluster.partition(2)
        take = "SET {a} {new} NX"
        for lock in self.contested.values():
            lock.run(self.connect(seat), take)
        self.insist(self.stale, seat, "SET {a} {new}")
        for lock in self.contested.values():
            self.insist(lock, other, take)
            self.insist(lock, other, lock.read_template)
        self.insist(self.stale, other, self.stale.read_template)
        self.work(is_split=True)
        self.cluster.heal()

    def pause(self) -> None:
        """The node wakes up to reads that began after the others had written, so its old values would be stale."""
        node = self.cluster.nodes[0]
        readers = [(one, self.connect(node)) for one in self.objects[True]]
        with ThreadPoolExecutor(len(readers)) as pool:
            node.process.send_signal(signal.SIGSTOP)
            try:
                self.work()
                reads = [pool.submit(one.run, client, one.read_template) for one, client in readers]
                self.work()
            finally:
                node.process.send_signal(signal.SIGCONT)
        for read in reads:
            read.result()

    def kill(self) -> None:
        self.cluster.nodes[0].kill()
        self.work()
        self.cluster.nodes[0].start()

    def lose_power(self) -> None:
        for node in self.cluster.nodes:
            node.process.kill()
        for node in self.cluster.nodes:
            node.process.wait()
        if not self.volume.problem:
            self.volume.lose_power()
        with ThreadPoolExecutor(len(self.cluster.nodes)) as pool:
            list(pool.map(Member.start, self.cluster.nodes))

    def wipe(self) -> None:
        """One node misses writes. Another loses its data, and both return together."""
        stale, wiped, *_ = self.cluster.nodes
        stale.kill()
        self.work()
        wiped.kill()
        for entry in (self.volume.path / wiped.name).iterdir():
            if entry.is_dir():
                shutil.rmtree(entry)
            elif entry.name not in IDENTITY_FILES:
                entry.unlink()
        wiped.start()
        stale.start()

    def join(self) -> None:
        node = Member(BINARY, "fjall", "n6", free_port(), self.founder)
        self.cluster.nodes.append(node)
        store_on(self.volume, node)
        self.start_clients(node.start())

    def leave(self) -> None:
        leaver, *others = self.cluster.nodes
        ring = partial(others[0].call, "RING")
        ring("STAGE", "LEAVE", leaver.name)
        eventually(lambda: ring("COMMIT", fields(ring("PLAN"))["hash"].text.decode()))
        wait_until_healthy(others)
        leaver.process.kill()
        self.cluster.nodes.pop(0).stop()

    def record(self) -> None:
        with self.loops:
            for node in self.cluster.nodes:
                self.start_clients(node)
            self.work()
            for fault in self.split, self.pause, self.kill, self.lose_power, self.wipe, self.join, self.leave:
                random.shuffle(self.cluster.nodes)
                print(time.monotonic_ns(), fault.__name__, *(node.name for node in self.cluster.nodes))
                fault()
                wait_until_healthy(self.cluster.nodes)
                self.work()
        for one, node in itertools.product([*self.objects[True], self.contested[True]], self.cluster.nodes):
            self.insist(one, node, one.read_template)

    def check(self) -> None:
        for one in [*self.objects[True], *self.contested.values()]:
            page = f"{tempfile.gettempdir()}/dynamo-history-{os.getpid()}-{one.kind}.html"
            equal(judge(one.history, page=page), "Ok", str(one))
        equal(judge(self.stale.history), "Illegal", "the stale read of an ordinary key")
        # The random anomalies of ordinary keys are only reported.
        verdicts = collections.Counter(judge(one.history, steps=20_000) for one in self.objects[False])
        history = [entry for one in self.objects[True] for entry in one.history]
        unknown = sum(entry["replies"] is None for entry in history)
        print(f"{len(history)} strong operations, {unknown} with unknown outcomes; ordinary objects: {dict(verdicts)}")


def store_on(volume: Volume, node: Member) -> None:
    (volume.path / node.name).mkdir()
    (node.directory / "data").symlink_to(volume.path / node.name)


def wait_until_healthy(nodes: list[Member]) -> None:
    size = str(len(nodes))
    wanted = {"members": size, "reachable": size, "change": "none", "partitions_lacking_data": "0"}

    def check(node: Member) -> None:
        status = fields(node.call("RING", "STATUS"))
        equal({name: status[name].text.decode() for name in wanted}, wanted, node.name)

    for node in nodes:
        eventually(partial(check, node))


@cases(*ILLEGAL)
def the_checker_rejects(anomaly: str) -> None:
    history = list(itertools.starmap(operation, ILLEGAL[anomaly]))
    equal([judge(history[:-1]), judge(history), judge(history, steps=1)], ["Ok", "Illegal", "Unknown"])


@case
def a_write_can_take_effect_after_its_connection_broke() -> None:
    history = [("SET a 1", None, 1, None), ("GET a", [""], 3, 4), ("GET a", ["1"], 5, 6)]
    equal(judge(list(itertools.starmap(operation, history))), "Ok")


@cases(*range(int(os.environ["COMPAT_ROUNDS"])))
def only_strong_keys_are_linearizable(_round: int) -> None:
    with contextlib.closing(Volume()) as volume:
        cluster = Cluster(BINARY, 5)
        for node in cluster.nodes:
            store_on(volume, node)
        with cluster:
            eventually(lambda: cluster.nodes[0].call("POLICY", "SET", PREFIXES[True], "STRONG"))
            run = Run(cluster, volume)
            try:
                run.record()
            except Exception as failure:
                failure.add_note(cluster.logs())
                raise
    run.check()
    if volume.problem:
        raise Skip(f"passed, but with a kill of all nodes instead of a power loss: {volume.problem}")


main()
