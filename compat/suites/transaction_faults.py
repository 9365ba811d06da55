"""Transactions during crashes, network partitions and timeouts. Isolation is not required here; atomicity is."""

import contextlib
import os
import re
import sys
import time
from pathlib import Path

import redis
from clients import Client
from harness import case, main
from histories import check_atomic, check_bank
from workloads import Bank, ListAppend

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cluster import Cluster  # noqa: E402

RECOVERY_TIMEOUT_S = 30
# The intents of a sloppy transaction wait until all nodes have been reachable for 15 s without a break.
INTENTS_TIMEOUT_S = 120
# More than the transfers of a run can take from an account.
BALANCE = 10**9

cluster = Cluster(os.environ["COMPAT_BINARY"], int(os.environ["COMPAT_NODES"]))


def pending_intents():
    info = "".join(node.call("INFO", "everything").text.decode() for node in cluster.nodes)
    counts = re.findall(r"^transaction_intents:(\d+)", info, re.MULTILINE)
    assert len(counts) == len(cluster.nodes)
    return sum(map(int, counts))


def after_recovery(check):
    """Waits until `check(client)` passes at every node."""
    cluster.settle()
    began = recovered = time.monotonic()
    while True:
        try:
            for port in cluster.ports:
                check(Client(port=port))
            return
        except (AssertionError, redis.ResponseError) as error:
            intents, now = pending_intents(), time.monotonic()
            if intents and now < began + INTENTS_TIMEOUT_S:
                recovered = now
            if now > recovered + RECOVERY_TIMEOUT_S:
                raise AssertionError(f"after {now - began:.0f} s, with {intents} intents pending: {error}") from error
            time.sleep(0.5)


def check_lists_and_bank(lists, bank):
    def check(client):
        check_atomic(lists.history, lists.final(client))
        check_bank(bank.initial, bank.transfers, [], bank.final(client))

    after_recovery(check)


def new_bank():
    return Bank(Client(port=cluster.ports[0]), BALANCE, increments_only=True)


@case
def a_killed_node_leaves_all_or_nothing_and_loses_no_acknowledged_write():
    lists, bank = ListAppend(), new_bank()

    def wait_for_commits(ports):
        for workload in lists, bank:
            workload.wait_for_commits(ports, 20)

    with lists.running(cluster.ports), bank.running(cluster.ports, clients=len(cluster.ports)):
        for victim in cluster.nodes[:3]:
            wait_for_commits(cluster.ports)
            victim.kill()
            try:
                wait_for_commits([port for port in cluster.ports if port != victim.port])
            finally:
                victim.start()
            cluster.settle()
        wait_for_commits(cluster.ports)
    check_lists_and_bank(lists, bank)


def partition_case(function):
    """Each side needs two nodes for its write quorum."""
    return case(function) if len(cluster.nodes) >= 4 else function


@contextlib.contextmanager
def partitioned():
    """Each split has another minority. A node that is cut off again and again gives up its seats for ever longer."""
    try:
        cluster.partition(2)
        yield
    finally:
        cluster.heal()
        cluster.nodes = cluster.nodes[2:] + cluster.nodes[:2]


@partition_case
def increments_on_both_sides_of_a_partition_add_up():
    bank = new_bank()
    with partitioned(), bank.running(cluster.ports):
        bank.wait_for_commits(cluster.ports, 50)
    after_recovery(lambda client: check_bank(bank.initial, bank.transfers, [], bank.final(client)))


@partition_case
def partitions_that_start_and_heal_under_load_lose_no_acknowledged_write():
    """Commits at every node also show that no key stays locked by a node on the other side."""
    lists, bank = ListAppend(), new_bank()
    with lists.running(cluster.ports), bank.running(cluster.ports, clients=len(cluster.ports)):
        for _ in range(3):
            bank.wait_for_commits(cluster.ports, 5)
            with partitioned():
                for workload in lists, bank:
                    workload.wait_for_commits(cluster.ports, 15)
            cluster.settle()
    check_lists_and_bank(lists, bank)


@case
def a_transaction_that_ends_as_tryagain_writes_nothing():
    """Shortens the request timeout until waits for the hot keys exceed it."""
    node, lists = cluster.nodes[0], ListAppend()
    default = node.call("CONFIG", "GET", "cluster.request_timeout_ms").items[1].text.decode()

    def refusals():
        return sum(isinstance(error, redis.exceptions.TryAgainError) for error in lists.errors)

    try:
        with lists.running(cluster.ports, clients=24):
            for timeout_ms in 50, 20, 10, 5, 2, 1:
                if refusals() < 50:
                    node.call("CONFIG", "SET", "cluster.request_timeout_ms", str(timeout_ms))
                    time.sleep(1)
    finally:
        node.call("CONFIG", "SET", "cluster.request_timeout_ms", default)
    assert refusals() > 0, f"no wait ended as TRYAGAIN; last errors: {lists.errors[-3:]}"
    after_recovery(lambda client: check_atomic(lists.history, lists.final(client)))


if __name__ == "__main__":
    with cluster:
        main()
        print(cluster.logs())
