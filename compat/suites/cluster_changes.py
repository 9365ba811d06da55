"""Cluster clients with default options on five nodes, which stop, return, drain, join and leave.

The suite starts its own cluster, and its cases run in order. See run_clients.py. Each driver answers these requests:
GET, SET, DBSIZE, SPUBLISH and SSUBSCRIBE as usual, KEYS with a count, `SCAN pause_ms` with the number of distinct keys
after that pause for each, and HEARD with the shard messages since the last call.

Each listing must be complete or fail. A planned stop or leave must give no error, and shard subscribers may miss less
than a second. valkey-glide adds 3 s of its own, and Lettuce's are exempt in a stop.
"""

import itertools
import os
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path

import redis
from drivers import Glide, Loops, Program, eventually
from harness import case, equal, main, raises
from redis.cluster import RedisCluster

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster, Member, fields
from node import free_port

KEYS = [f"k{number}" for number in range(1_000)]
PUBLISH_PAUSE_S = 0.02
# How long a library waits by itself before it follows `sunsubscribe`.
OWN_DELAY_S = {"glide": 3}
# node-redis destroys its connection to a node that its new map lacks, even if a request is in flight there.
OWN_ERRORS = [f"node_redis{it}: ConnectionError('-Error: Disconnects client')" for it in ("", "_unnamed")]


class RedisPyDriver:
    def __init__(self, ports, **options):
        nodes = [redis.cluster.ClusterNode("127.0.0.1", port) for port in ports]
        self.client = RedisCluster(startup_nodes=nodes, **options)
        self.close, self.pubsub = self.client.close, self.client.pubsub()

    def call(self, name, *words):
        if name == "SCAN":
            return len({time.sleep(int(words[0]) / 1000) or key for key in self.client.scan_iter(count=20)})
        if name == "KEYS":
            return len(self.client.keys(target_nodes=RedisCluster.PRIMARIES))
        if name == "DBSIZE":
            return self.client.dbsize(target_nodes=RedisCluster.PRIMARIES)
        if name == "SSUBSCRIBE":
            return self.pubsub.ssubscribe(*words)
        if name == "HEARD":
            messages = iter(lambda: self.pubsub.get_sharded_message(timeout=0.001), None)
            return b",".join(message["data"] for message in messages if message["type"] == "smessage")
        return getattr(self.client, name.lower())(*words)


class GlideDriver(Glide):
    def call(self, name, *words):
        from glide import ClusterScanCursor

        if name == "SCAN":
            cursor, seen = ClusterScanCursor(), set()
            while not cursor.is_finished():
                cursor, keys = self.run(self.client.scan(cursor, count=20))
                seen.update(keys)
                time.sleep(int(words[0]) / 1000 * len(keys))
            return len(seen)
        if name == "KEYS":
            return len(super().call("KEYS", "*"))
        if name == "SSUBSCRIBE":
            return self.run(self.client.ssubscribe(set(words)))
        if name == "HEARD":
            self.run(self.client.ping())
            return b",".join(message.message for message in iter(self.client.try_get_pubsub_message, None))
        return super().call(name, *words)


def connect(keys=60):
    """With one key, a library has not connected to every node yet."""
    ports = [node.cluster_port for node in CLUSTER.nodes]
    own = {
        "redis_py": lambda: RedisPyDriver(ports),
        "redis_py_unnamed": lambda: RedisPyDriver(ports, driver_info=None),
        "node_redis_unnamed": lambda: Program("node_redis_changes", "unnamed", ports),
        "glide": lambda: GlideDriver(ports[0]),
    }
    for driver in DRIVERS.values():
        driver.close()
    for name in os.environ["COMPAT_LIBRARIES"].split():
        DRIVERS[name] = own[name]() if name in own else Program(f"{name}_changes", "cluster", ports)
        for key in KEYS[:keys]:
            eventually(partial(DRIVERS[name].call, "GET", key))


def stop(node):
    node.process.terminate()
    equal(node.process.wait(60), 0)
    CLUSTER.nodes.remove(node)


def start(node):
    CLUSTER.nodes.append(node.start())
    CLUSTER.settle()


def leave(node):
    ring = partial(CLUSTER.nodes[0].call, "RING")
    ring("STAGE", "LEAVE", node.name)
    eventually(lambda: ring("COMMIT", fields(ring("PLAN"))["hash"].text.decode()))
    equal(node.process.wait(120), 0)
    CLUSTER.nodes.remove(node)
    CLUSTER.settle()


def new_member(name):
    return Member(os.environ["COMPAT_BINARY"], "fjall", name, free_port(), CLUSTER.nodes[0], has_cluster_port=True)


def count_or_error(driver, *words):
    try:
        return int(driver.call(*words))
    except Exception as error:
        return repr(error)


def lists_everything_through(change):
    """A listing during the change or after it is complete, or fails. A client that only reads then lists right."""

    def lists(driver):
        for key in KEYS[:60]:
            with suppress(ConnectionError):
                driver.call("GET", key)
        equal([int(driver.call(*it.split())) for it in ("KEYS", "DBSIZE", "SCAN 0")], [len(KEYS)] * 3)

    def follow(name):
        scans = [count_or_error(DRIVERS[name], "SCAN", "8")]
        changed.wait()
        scans.append(count_or_error(DRIVERS[name], "SCAN", "0"))
        equal([seen for seen in scans if isinstance(seen, int) and seen != len(KEYS)], [], name)
        # It has sent no key since the change, so its map is the old one.
        keys, size = (count_or_error(DRIVERS[name], it) for it in ("KEYS", "DBSIZE"))
        assert isinstance(keys, str) or keys >= len(KEYS), (name, keys)
        assert isinstance(size, str) or size == len(KEYS), (name, size)
        began = time.monotonic()
        eventually(lambda: lists(DRIVERS[name]))
        print(f"{name}: found {[*scans, keys, size]}, and all after {time.monotonic() - began:.1f} s", flush=True)

    changed = threading.Event()
    with ThreadPoolExecutor(len(DRIVERS)) as pool:
        results = pool.map(follow, DRIVERS)
        time.sleep(1)
        try:
            change()
        finally:
            changed.set()
        list(results)


@case
def clusterscan_lists_every_key_through_any_node():
    client = RedisCluster("127.0.0.1", CLUSTER.nodes[0].cluster_port)
    direct = itertools.cycle([redis.Redis(port=node.cluster_port) for node in CLUSTER.nodes])

    def walk(send, *options):
        cursor, keys = send("CLUSTERSCAN", 0, *options)
        while cursor != b"0":
            cursor, more = send("CLUSTERSCAN", cursor, *options)
            keys += more
        return sorted(key.decode() for key in keys)

    for send in client.execute_command, lambda *words: next(direct).execute_command(*words):
        equal(walk(send), sorted(KEYS))
        equal(walk(send, "MATCH", "k1?", "COUNT", 7, "TYPE", "string"), KEYS[10:20])
        equal(walk(send, "TYPE", "hash"), [])
        slot = client.keyslot("k5")
        equal(walk(send, "SLOT", slot, "COUNT", 1), sorted(key for key in KEYS if client.keyslot(key) == slot))
    raises(redis.ResponseError, "syntax error", client.execute_command, "CLUSTERSCAN", 0, "COUNT", 0)
    ordinary = redis.Redis(port=CLUSTER.nodes[0].port)
    raises(redis.ResponseError, "cluster support disabled", ordinary.execute_command, "CLUSTERSCAN", 0)


@case
def listings_are_complete_while_a_node_stops_and_returns():
    connect()
    node = CLUSTER.nodes[2]
    lists_everything_through(lambda: stop(node))
    # Their maps lack the node.
    connect(keys=1)
    lists_everything_through(lambda: start(node))


@case
def listings_are_complete_while_a_node_is_drained():
    node = CLUSTER.nodes[1]
    lists_everything_through(lambda: node.call("RING", "DRAIN"))
    lists_everything_through(lambda: (node.call("RING", "UNDRAIN"), CLUSTER.settle()))


@case
def listings_are_complete_while_a_node_joins_and_leaves():
    node = new_member("n6")
    lists_everything_through(lambda: start(node))
    lists_everything_through(lambda: leave(node))


def work_through(change):
    """No node may fail a request. Returns the node, the shard channels, and the libraries with a gap of a second."""
    connect()
    node = CLUSTER.nodes[2]
    channels = {name: CLUSTER.key_at(name, node) for name in DRIVERS}
    heard, errors = {name: [] for name in DRIVERS}, []
    published = {name: [] for name in DRIVERS}

    def work(name, driver):
        number = len(published[name])
        key = KEYS[number % len(KEYS)]
        try:
            driver.call("SET", key, "1")
            equal(driver.call("GET", key), b"1")
            driver.call("SPUBLISH", channels[name], str(number))
            published[name].append(time.monotonic())
            heard[name] += [int(it) for it in driver.call("HEARD").split(b",") if it]
        except Exception as error:
            errors.append(f"{name}: {error!r}")
            traceback.print_exc()

    with Loops() as loops:
        for name, driver in DRIVERS.items():
            driver.call("SSUBSCRIBE", channels[name])
            loops.start(lambda name=name, driver=driver: work(name, driver), PUBLISH_PAUSE_S)
        # valkey-glide reloads its map at most every 15 to 30 s.
        time.sleep(31)
        change(node)
        time.sleep(8)
    gaps = {}
    for name, times in published.items():
        known = sorted({0, *heard[name], len(times) - 1})
        gaps[name] = round(max(times[later] - times[one] for one, later in itertools.pairwise(known)), 2)
    print(f"the longest time between two messages: {gaps}", flush=True)
    for error in set(OWN_ERRORS) & set(errors):
        errors.remove(error)
    equal(sorted(set(errors)), [])
    return node, channels, {name for name, gap in gaps.items() if gap >= 1 + OWN_DELAY_S.get(name, 0)}


@case
def a_planned_stop_gives_no_error_and_moves_shard_subscribers():
    def hears(name):
        DRIVERS[name].call("SPUBLISH", channels[name], "0")
        assert DRIVERS[name].call("HEARD"), name

    node, channels, deaf = work_through(stop)
    start(node)
    # Lettuce waits for the node to return.
    equal(deaf - {"lettuce"}, set())
    for name in DRIVERS:
        eventually(partial(hears, name))


@case
def a_leave_gives_no_error_and_moves_shard_subscribers():
    equal(work_through(leave)[2], set())


DRIVERS = {}
with Cluster(os.environ["COMPAT_BINARY"], 5, has_cluster_ports=True) as CLUSTER:
    try:
        eventually(lambda: redis.Redis(port=CLUSTER.nodes[0].port).mset(dict.fromkeys(KEYS, 1)))
        main()
    finally:
        for opened in DRIVERS.values():
            opened.close()
