"""Sentinel clients with default settings, through the kill of their master. The suite starts its own cluster."""

import os
import sys
from contextlib import closing
from pathlib import Path

import redis
from drivers import TIMEOUT_S, Program, RedisPy, eventually, verify, write
from harness import case, equal, main, raises, wait_until
from redis.sentinel import MasterNotFoundError, Sentinel

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster
from node import free_port


def agreed_master(nodes):
    (master,) = {Sentinel([("127.0.0.1", node.port)]).discover_master("mymaster") for node in nodes}
    return next(node for node in nodes if ("127.0.0.1", node.port) == master)


@case
def all_nodes_name_the_same_master():
    eventually(lambda: agreed_master(CLUSTER.nodes))
    client = redis.Redis(port=CLUSTER.ports[0])
    equal(sorted(one["port"] for one in client.sentinel_sentinels("mymaster")), CLUSTER.ports[1:])
    equal(client.sentinel_get_master_addr_by_name("other"), None)
    raises(redis.ResponseError, "No such master", client.sentinel_master, "other")
    raises(MasterNotFoundError, "other", Sentinel([("127.0.0.1", CLUSTER.ports[0])]).discover_master, "other")


@case
def the_other_nodes_serve_as_replicas():
    sentinel = Sentinel([("127.0.0.1", port) for port in CLUSTER.ports])

    def check_roles():
        master = agreed_master(CLUSTER.nodes)
        ports = sorted(node.replica_port for node in CLUSTER.nodes if node is not master)
        equal(sorted(port for _, port in sentinel.discover_slaves("mymaster")), ports)
        equal(redis.Redis(port=ports[0]).role(), [b"slave", b"127.0.0.1", master.port, b"connected", 0])

    eventually(check_roles)
    write("replicas", RedisPy(sentinel.master_for("mymaster")), "healthy")
    verify("replicas", RedisPy(sentinel.slave_for("mymaster")), "healthy")
    with closing(Program("ioredis", "sentinel_replicas", CLUSTER.ports)) as driver:
        verify("replicas", driver, "healthy")


@case
def a_node_that_is_cut_off_disconnects_waiting_clients():
    client, waiting = redis.Redis(port=CLUSTER.ports[0]), []
    for line in "SUBSCRIBE news", "BLPOP jobs 0", "XREAD BLOCK 0 STREAMS events 0":
        waiting.append(redis.Connection(port=CLUSTER.ports[0], protocol=2, socket_timeout=TIMEOUT_S))
        waiting[-1].send_command(*line.split())
    waiting[0].read_response()
    wait_until(lambda: client.info("clients")["blocked_clients"] == 2, TIMEOUT_S)
    CLUSTER.partition(1)
    try:
        for connection in waiting:
            # A blocked command gets an error instead if the cut interrupts one of its attempts.
            raises((redis.ConnectionError, redis.ResponseError), "", connection.read_response)
        equal([one["is_sdown"] for one in client.sentinel_sentinels("mymaster")], [False] * 2)
    finally:
        CLUSTER.heal()
        CLUSTER.settle()


@case
def libraries_fail_over_and_subscribers_hear_of_it():
    sentinel = Sentinel([("127.0.0.1", port) for port in CLUSTER.ports])
    drivers = {
        "redis_py": RedisPy(sentinel.master_for("mymaster")),
        "ioredis": Program("ioredis", "sentinel", CLUSTER.ports),
    }
    try:
        for name, driver in drivers.items():
            write(name, driver, "before")
        old = eventually(lambda: agreed_master(CLUSTER.nodes))
        others = [node for node in CLUSTER.nodes if node is not old]
        subscriber = redis.Redis(port=others[0].port).pubsub()
        subscriber.subscribe("+switch-master")
        equal(subscriber.get_message(timeout=TIMEOUT_S)["type"], "subscribe")
        old.kill()
        for name, driver in drivers.items():
            write(name, driver, "after")
            verify(name, driver, "before", "after")
        switches = [f"mymaster 127.0.0.1 {old.port} 127.0.0.1 {new.port}".encode() for new in others]
        wait_until(lambda: (subscriber.get_message(timeout=1) or {}).get("data") in switches, TIMEOUT_S)
        eventually(lambda: agreed_master(others))
    finally:
        for driver in drivers.values():
            driver.close()


CLUSTER = Cluster(os.environ["COMPAT_BINARY"], 3, "memory")
for member in CLUSTER.nodes:
    member.replica_port = free_port()
with CLUSTER:
    main()
