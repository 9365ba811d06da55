#!/usr/bin/env python3
"""Measures what GET and SET cost as a cluster grows, with all nodes on this machine. Needs `ss`.

    benches/scaling.py --binary target/release/dynamo

Each node has one worker, the memory engine and 16 connections. A plain client sends any key to its node. A cluster
client sends each key to its seat. CPU is the user and system time of all nodes. A message is a TCP segment with data
between two nodes. What idle nodes spend in the same time is subtracted from both. The nodes idle before each
round, and the median of those pauses counts, because one of them can include work that an earlier load deferred.
"""

import argparse
import contextlib
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster import Cluster
from load import VALUE_BYTES, fill
from peers import wait_until_seated
from servers import Server, tool

CONNECTIONS = 16
SLOTS = 16384
IDLE_S = 1


@dataclass(frozen=True)
class Usage:
    seconds: float
    cpu_us: list[float]
    messages: float

    def minus(self, other: "Usage", times: float = 1) -> "Usage":
        cpu_us = [ours - theirs * times for ours, theirs in zip(self.cpu_us, other.cpu_us, strict=True)]
        return Usage(self.seconds - other.seconds * times, cpu_us, self.messages - other.messages * times)


def pid_of(node: Server) -> int:
    assert node.process is not None
    return int(node.process.pid)


def cpu_us_of(node: Server) -> float:
    threads = Path(f"/proc/{pid_of(node)}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1000


def usage_so_far(nodes: Sequence[Server]) -> Usage:
    """No client may be connected, because its segments would count."""
    owners = [f"pid={pid_of(node)}," for node in nodes]
    sockets = subprocess.check_output(["ss", "-tinpOH", "state", "established"], text=True).splitlines()
    ours = "\n".join(line for line in sockets if any(owner in line for owner in owners))
    messages = sum(map(int, re.findall(r"data_segs_out:(\d+)", ours)))
    return Usage(time.monotonic(), [cpu_us_of(node) for node in nodes], messages)


def usage_during(nodes: Sequence[Server], work: Callable[[], None]) -> Usage:
    before = usage_so_far(nodes)
    work()
    return usage_so_far(nodes).minus(before)


def median_by_cpu(samples: Sequence[Usage]) -> Usage:
    return sorted(samples, key=lambda sample: sum(sample.cpu_us))[len(samples) // 2]


def run_load(options: argparse.Namespace, cluster: Cluster, client: str, operation: str) -> None:
    size, requests = len(cluster.nodes), options.requests
    if client == "cluster":
        # Its keys have a hash tag for each slot.
        keys = max(1, options.keys // SLOTS)
        loads = [f"--cluster -p {cluster.cluster_ports[0]} -c {CONNECTIONS * size} -n {requests} -r {keys}"]
    else:
        loads = [f"-p {node.port} -c {CONNECTIONS} -n {requests // size} -r {options.keys}" for node in cluster.nodes]
    common = [options.benchmark, *f"-q -t {operation} -P {options.pipeline} -d {VALUE_BYTES}".split()]
    start = partial(subprocess.Popen, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    with contextlib.ExitStack() as stack:
        for generator in [stack.enter_context(start([*common, *load.split()])) for load in loads]:
            _, errors = generator.communicate()
            if generator.returncode:
                raise RuntimeError(f"{operation} on {size} nodes failed: {errors}")


def measure(options: argparse.Namespace, size: int) -> None:
    settings = argparse.Namespace(binary=options.binary, workers=1, directory=None)
    with contextlib.closing(Cluster(settings, size, has_cluster_ports=True)) as cluster:
        nodes = cluster.nodes
        wait_until_seated(nodes)
        fill(cluster, options.keys)
        for client in options.clients:
            for operation in ("SET", "GET"):
                load = partial(run_load, options, cluster, client, operation)
                pauses, samples = [], []
                for _ in range(options.rounds):
                    pauses.append(usage_during(nodes, partial(time.sleep, IDLE_S)))
                    samples.append(usage_during(nodes, load))
                idle = median_by_cpu(pauses)
                median = median_by_cpu([sample.minus(idle, sample.seconds / idle.seconds) for sample in samples])
                total = sum(median.cpu_us)
                print(
                    f"| {size} | {client} | {operation} | {total / options.requests:.1f} "
                    f"| {median.messages / options.requests:.2f} | {100 * max(median.cpu_us) / total:.1f} % "
                    f"| {sum(idle.cpu_us) / idle.seconds / 1e4:.1f} % |",
                    flush=True,
                )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--benchmark", default=tool("redis-benchmark") or "redis-benchmark")
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12, 24])
    parser.add_argument("--clients", nargs="+", choices=("plain", "cluster"), default=["plain", "cluster"])
    parser.add_argument("--pipeline", type=int, default=16)
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--requests", type=int, default=600_000, help="in each round")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if absent := [one for one in ("ss", options.binary, options.benchmark) if not shutil.which(one)]:
        parser.error(f"not found: {', '.join(absent)}")
    print("| Nodes | Client | Operation | CPU, µs | Messages | Busiest node's CPU | Idle nodes, of a core |")
    print("|---" * 7 + "|")
    for size in options.nodes:
        measure(options, size)


if __name__ == "__main__":
    main()
