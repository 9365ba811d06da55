#!/usr/bin/env python3
"""Runs the application and transaction suites on clusters of one, three and five nodes.

The suites of one size share a cluster, and spread their clients over its nodes. The output and the exit code are
those of run.py.
"""

import argparse
import os
import signal
import sys
from pathlib import Path

from cluster import Cluster
from node import Node, ask
from run import DEFAULT_DIR, Tally, choose_binary, install_state, run_suite, suite

# Enough for a debug build on a busy machine. The suites detect a stall much sooner.
TIMEOUT_S = 600
SHARED = [
    suite("transactions.py", TIMEOUT_S, needs="python"),
    suite("transaction_effects.py", TIMEOUT_S, needs="python"),
    suite("serializability.py", TIMEOUT_S, needs="python"),
    suite("redis_py_caching.py", TIMEOUT_S, needs="python"),
    suite("valkey_benchmark.py", TIMEOUT_S, needs="current"),
    suite("app_bull.mjs", TIMEOUT_S, needs="node"),
    suite("app_bullmq.mjs", TIMEOUT_S, needs="node"),
    suite("app_rq.py", TIMEOUT_S, needs="python"),
    suite("app_bottleneck.mjs", TIMEOUT_S, needs="node"),
    suite("app_dramatiq.py", TIMEOUT_S, needs="python"),
    suite("app_channels.py", TIMEOUT_S, needs="python"),
    suite("app_celery.py", TIMEOUT_S, needs="python"),
    suite("app_sidekiq.py", TIMEOUT_S, needs="sidekiq"),
    suite("dashboards.py", TIMEOUT_S, needs="dashboards"),
]
# Their long transactions queue for the same keys. In a debug build on a busy machine, that can take over a second.
PATIENT = {"app_bullmq", "app_rq", "dashboards", "redis_py_caching", "valkey_benchmark"}
# These suites start their own clusters, because they kill nodes. They need at least three.
FAULTS = [
    suite("transaction_faults.py", TIMEOUT_S, needs="python"),
    suite("cluster_clients.py", TIMEOUT_S, needs="node"),
    suite("sentinel_clients.py", TIMEOUT_S, needs="node"),
    suite("durable_features.py", TIMEOUT_S, needs="python"),
    suite("search_libraries.py", TIMEOUT_S, needs="search"),
]


def run_suites(root, suites, ports, kind, tally):
    """Returns True if no case failed."""
    os.environ["COMPAT_PORTS"] = " ".join(str(port) for port in ports)
    failed_before = tally.failed
    for one in suites:
        where = f"{kind}-{len(ports)}/{one.name}"
        if reason := install_state(root, one.needs):
            tally.record(where, "skipped", "(suite)", reason)
            continue
        ask(ports[0], "FLUSHALL")
        is_patient = kind == "dynamo" and one.name in PATIENT
        if is_patient:
            ask(ports[0], "CONFIG", "SET", "cluster.request_timeout_ms", "10000")
        run_suite(root, one, "127.0.0.1", ports[0], kind, "", tally, where)
        if is_patient:
            ask(ports[0], "CONFIG", "SET", "cluster.request_timeout_ms", "1000")
    return tally.failed == failed_before


def run_on_redis(root, suites, binary, tally):
    server = Node(binary)
    try:
        run_suites(root, suites, [server.start().port], "redis", tally)
    finally:
        server.stop()


def run_on_cluster(root, suites, binary, size, tally):
    with Cluster(binary, size) as cluster:
        try:
            passed = run_suites(root, suites, cluster.ports, "dynamo", tally)
        except OSError as failure:
            tally.record(f"dynamo-{size}", "failed", "(cluster)", str(failure))
            passed = False
        for node in cluster.nodes:
            if not node.alive():
                tally.record(f"dynamo-{size}", "failed", "(node)", f"{node.name} does not answer PING")
                passed = False
        if not passed:
            print(cluster.logs(), flush=True)


def main():
    names = [one.name for one in [*SHARED, *FAULTS]]
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--binary", help="what to start: a path, or `redis` or `valkey`")
    arguments.add_argument("--nodes", type=int, action="append", help="only this size; default: 1, 3 and 5")
    arguments.add_argument("--suite", action="append", choices=names, help="only this suite")
    arguments.add_argument("--dir", type=Path, default=DEFAULT_DIR, help="where setup.py installed")
    given = arguments.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compat/run_cluster: terminated"))
    root, tally, chosen = given.dir.resolve(), Tally(), given.suite or names
    binary = choose_binary(root, given.binary)
    suites = [one for one in SHARED if one.name in chosen]
    if binary.name in ("redis-server", "valkey-server"):
        run_on_redis(root, suites, binary, tally)
    else:
        os.environ["COMPAT_BINARY"] = str(binary)
        for size in given.nodes or [1, 3, 5]:
            if suites:
                run_on_cluster(root, suites, binary, size, tally)
            os.environ["COMPAT_NODES"] = str(size)
            for one in FAULTS:
                if size >= 3 and one.name in chosen:
                    run_suite(root, one, "127.0.0.1", 0, "dynamo", "", tally, f"dynamo-{size}/{one.name}")
    print(f"{tally.passed} passed, {tally.failed} failed, {tally.skipped} skipped")
    sys.exit(1 if tally.failed else 0)


if __name__ == "__main__":
    main()
