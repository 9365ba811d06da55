"""Redis Cluster clients with default settings on the cluster port, through a join and a kill.

The suite starts its own cluster, and its cases run in order.
"""

import importlib.util
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import redis
from drivers import KEYS, TIMEOUT_S, Glide, Program, RedisPy, eventually, verify, write
from harness import DIRECTORY, case, equal, main, raises, wait_until
from redis.cluster import LoadBalancingStrategy, RedisCluster

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster, Member
from node import free_port


def tool(program, *words):
    command = [Path(DIRECTORY) / "bin" / program, *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout


def check_slots(primaries):
    report = tool("redis-cli", "--cluster", "check", f"127.0.0.1:{CLUSTER.nodes[0].cluster_port}")
    for line in f"keys in {primaries} masters", "All nodes agree", "All 16384 slots covered":
        assert line in report, report
    assert " 0 slots" not in report, report


def detours():
    """Commands that the nodes have redirected or forwarded."""
    infos = [redis.Redis(port=node.cluster_port, socket_timeout=60).info("everything") for node in CLUSTER.nodes]
    return sum(info["forwarded"] + info.get("errorstat_MOVED", {"count": 0})["count"] for info in infos)


def write_directly(name, driver, phase):
    before = detours()
    write(name, driver, phase)
    equal(detours() - before, 0, f"detours of {name}")


@case
def redis_cli_finds_all_slots_covered():
    eventually(lambda: check_slots(3))


@case
def libraries_send_each_write_straight_to_its_seat():
    port = CLUSTER.nodes[0].cluster_port
    DRIVERS.update(redis_py=RedisPy(RedisCluster("127.0.0.1", port)), ioredis=Program("ioredis", "cluster", [port]))
    if importlib.util.find_spec("glide"):
        DRIVERS["glide"] = Glide(port)
    for name, driver in DRIVERS.items():
        eventually(lambda name=name, driver=driver: write_directly(name, driver, "healthy"))
        verify(name, driver, "healthy")


@case
def each_key_is_counted_and_listed_once():
    def check():
        client = RedisCluster("127.0.0.1", CLUSTER.nodes[1].cluster_port)
        keys = sorted(redis.Redis(port=CLUSTER.nodes[0].port).keys())
        equal(len(keys), KEYS * len(DRIVERS))
        equal(client.dbsize(target_nodes=RedisCluster.PRIMARIES), len(keys))
        equal(sorted(client.scan_iter()), keys)
        equal(sorted(client.keys(target_nodes=RedisCluster.PRIMARIES)), keys)
        assert keys[0].decode() in [
            key if isinstance(key, str) else key.decode()
            for key in client.cluster_get_keys_in_slot(client.keyslot(keys[0]), 10)
        ]

    eventually(check)


@case
def pipelines_scripts_transactions_and_replica_reads_work():
    def check():
        strategy = LoadBalancingStrategy.ROUND_ROBIN
        client = RedisCluster("127.0.0.1", CLUSTER.nodes[2].cluster_port, load_balancing_strategy=strategy)
        equal(client.pipeline().set("a", 1).set("b", 2).incr("a").execute(), [True, True, 2])
        equal(client.register_script("return redis.call('incr', KEYS[1])")(["a"]), 3)
        equal(client.pipeline(transaction=True).incr("a").set("{a}2", 1).execute(), [4, b"OK"])
        verify("redis_py", RedisPy(client), "healthy")
        shards = tool("redis-cli", "-p", CLUSTER.nodes[0].cluster_port, "CLUSTER", "SHARDS")
        equal(shards.count("online"), 3)

    eventually(check)
    raises(redis.ResponseError, "cluster support disabled", redis.Redis(port=CLUSTER.nodes[0].port).cluster, "SLOTS")


@case
def ioredis_reads_from_replicas():
    with closing(Program("ioredis", "cluster_replicas", [CLUSTER.nodes[0].cluster_port])) as driver:
        verify("ioredis", driver, "healthy")


@case
def a_command_for_all_primaries_succeeds_on_each():
    clients = [redis.Redis(port=node.cluster_port, socket_timeout=60) for node in CLUSTER.nodes]
    code = "#!lua name=each\nredis.register_function('one', function() return 1 end)"

    def on_each(*words):
        return [client.execute_command(*words) for client in clients]

    equal(on_each("FUNCTION", "LOAD", code), [b"each"] * 3)
    raises(redis.ResponseError, "already exists", clients[0].function_load, code + " -- changed")
    raises(redis.ResponseError, "not found", clients[0].function_delete, "never")
    payload = clients[0].function_dump()
    on_each("FUNCTION", "DELETE", "each")
    on_each("FUNCTION", "RESTORE", payload)
    wait_until(lambda: all(on_each("FUNCTION", "LIST")), TIMEOUT_S)
    for line in "FUNCTION FLUSH", "SCRIPT FLUSH", "CONFIG SET cluster.r 2", "ACL SETUSER each", "ACL DELUSER each":
        on_each(*line.split())


@case
def a_shard_message_reaches_subscribers_on_any_node():
    client = RedisCluster("127.0.0.1", CLUSTER.nodes[0].cluster_port)
    sharded, ordinary = client.pubsub(), redis.Redis(port=CLUSTER.nodes[0].port)
    plain = [redis.Redis(port=node.port).pubsub() for node in CLUSTER.nodes]
    for subscriber in [sharded, *plain]:
        subscriber.ssubscribe("news")
    wait_until(lambda: ordinary.pubsub_shardnumsub("news")[0][1] == 4, TIMEOUT_S)

    def heard(receive):
        client.spublish("news", "hello")
        message = receive(ignore_subscribe_messages=True, timeout=1)
        return message is not None and (message["type"], message["data"]) == ("smessage", b"hello")

    for receive in [sharded.get_sharded_message, *(subscriber.get_message for subscriber in plain)]:
        wait_until(lambda receive=receive: heard(receive), TIMEOUT_S)


@case
def redis_benchmark_runs_in_cluster_mode():
    words = ["--cluster", "-p", CLUSTER.nodes[0].cluster_port, "-t", "set,get", "-n", 600, "-c", 6, "-r", 100, "-q"]
    equal(eventually(lambda: tool("redis-benchmark", *words)).count("requests per second"), 2)


@case
def libraries_follow_a_join():
    joined = Member(os.environ["COMPAT_BINARY"], "memory", "n4", free_port(), CLUSTER.nodes[0], has_cluster_port=True)
    CLUSTER.nodes.append(joined)
    joined.start()
    for name, driver in DRIVERS.items():
        write(name, driver, "joining")
    eventually(lambda: check_slots(4))
    for name, driver in DRIVERS.items():
        eventually(lambda name=name, driver=driver: write_directly(name, driver, "joined"))
        verify(name, driver, "healthy", "joining", "joined")


@case
def libraries_survive_a_kill():
    CLUSTER.nodes[1].kill()
    for name, driver in DRIVERS.items():
        write(name, driver, "killed")
        verify(name, driver, "joined", "killed")
    eventually(lambda: check_slots(3))


DRIVERS = {}
with Cluster(os.environ["COMPAT_BINARY"], 3, "memory", has_cluster_ports=True) as CLUSTER:
    try:
        main()
    finally:
        for opened in DRIVERS.values():
            opened.close()
