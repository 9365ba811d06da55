#!/usr/bin/env python3
"""How soon errors end for the clients of deploy/haproxy.cfg, when the seat or another of three nodes fails.

The cluster follows docs/recipes/replace-redis.md. Each client keeps a connection until it breaks, and never repeats a
request. Each fault gets a new cluster. The script fails if a request fails later than 3 s after a fault of the seat, or
at all after that of another node.
"""

import argparse
import contextlib
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from cluster import fields
from deployment import Clients, write_and_read
from outages import wait_until
from servers import Client, Server, free_port, tool

HAPROXY_FILE = Path(__file__).resolve().parents[1] / "deploy/haproxy.cfg"
OUTAGE_SECONDS = {"kill": 5, "stall": 3, "cut": 20, "restart": 5}
# Long enough for the node to return to HAProxy.
RETURN_SECONDS = 10
CLIENTS = 9
FAILOVER_SECONDS = 3


def call(node: Server, *words: str) -> object:
    with contextlib.closing(Client(node.port)) as client:
        return client.call(*words)


def is_ready(node: Server) -> bool:
    status = fields(call(node, "RING", "STATUS"))
    return (status["members"], status["change"], status["ready"]) == (3, b"none", b"yes")


@contextlib.contextmanager
def balanced_cluster(binary: str, mode: str, port: int) -> Iterator[list[Server]]:
    if not (haproxy := tool("haproxy")):
        raise RuntimeError("haproxy is missing: run compat/setup.py")
    nodes: list[Server] = []
    variables = {"LISTEN": f"127.0.0.1:{port}", "RUN_AS": ""}
    with contextlib.ExitStack() as stack:
        for number in 1, 2, 3:
            command = [binary, "server", "--port", "{port}", "--data-dir", "{dir}/data", "--allow-faults"]
            command += ["--seed", f"127.0.0.1:{nodes[0].port + 10000}"] if nodes else ["--found"]
            node = Server(f"n{number}", [*command, f"--set=node.name=n{number}", "--set=cluster.partitions=1"])
            stack.callback(node.close)
            node.start()
            nodes.append(node)
            variables |= {f"NODE{number}": f"127.0.0.1:{node.port}", f"NODE{number}_HTTP_PORT": str(node.port + 2000)}
        if not wait_until(lambda: all(map(is_ready, nodes)), 120):
            raise RuntimeError("the cluster did not form in 120 s")
        call(nodes[0], "POLICY", "SET", "", "STRONG")
        if mode == "close":
            call(nodes[0], "CONFIG", "SET", "client.when_cut_off", mode, "client.unknown_outcome", mode)
        balancer = subprocess.Popen([haproxy, "-q", "-f", HAPROXY_FILE], env=os.environ | variables)
        stack.enter_context(balancer)
        stack.callback(balancer.terminate)
        yield nodes


def inflict(nodes: Sequence[Server], fault: str, victim: str) -> None:
    def is_seat(node: Server) -> bool:
        return "partitions_seated:1" in str(call(node, "INFO", "dynamo"))

    node = next(one for one in nodes if is_seat(one) == (victim == "seat"))
    others = [other for other in nodes if other is not node]
    assert node.process is not None
    if fault == "cut":
        call(node, "RING", "CUT", *(other.name for other in others))
        for other in others:
            call(other, "RING", "CUT", node.name)
    else:
        node.process.send_signal({"kill": signal.SIGKILL, "stall": signal.SIGSTOP, "restart": signal.SIGTERM}[fault])
    time.sleep(OUTAGE_SECONDS[fault])
    if fault == "cut":
        for each in nodes:
            call(each, "RING", "CUT")
    elif fault == "stall":
        node.process.send_signal(signal.SIGCONT)
    else:
        node.process.wait()
        node.start()


def work(clients: Clients, port: int, seed: int) -> None:
    chance = random.Random(seed)
    while not clients.stop.wait(clients.pause):
        with contextlib.suppress(OSError), contextlib.closing(Client(port)) as client:
            while not clients.stop.wait(clients.pause):
                clients.work(client, chance, clients.record)


def measure(binary: str, mode: str, fault: str, victim: str, pause: float) -> bool:
    """Prints a row, and returns whether the errors have ended in time."""
    clients, port = Clients(write_and_read, pause), free_port()
    with balanced_cluster(binary, mode, port) as nodes, contextlib.ExitStack() as stack:
        for seed in range(CLIENTS):
            thread = threading.Thread(target=work, args=(clients, port, seed))
            thread.start()
            stack.callback(thread.join)
        stack.callback(clients.stop.set)
        # The random part varies the time until HAProxy's next check.
        time.sleep(3 + random.random())
        began = time.monotonic()
        inflict(nodes, fault, victim)
        time.sleep(RETURN_SECONDS)
    outcomes = [one for one in clients.outcomes if one.ended >= began]
    failed = [one for one in outcomes if one.error]
    closed = sum(one.error == "disconnected" for one in failed)
    last = max((one.ended - began for one in failed), default=0)
    slowest = max(one.ended - one.began for one in outcomes)
    counts = f"{len(outcomes):,} | {closed} | {len(failed) - closed}"
    print(f"| {victim} | {fault} | {counts} | {last:.1f} s | {slowest:.2f} s |", flush=True)
    return last <= FAILOVER_SECONDS if victim == "seat" else not failed


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--binary", required=True, help="the dynamo binary")
    arguments.add_argument("--fault", action="append", choices=list(OUTAGE_SECONDS), help="only this fault")
    arguments.add_argument("--node", action="append", choices=["seat", "other"], help="only the faults of this node")
    arguments.add_argument("--mode", choices=["close", "error"], default="close", help="error: the default settings")
    arguments.add_argument("--pause", type=float, default=0.05, help="seconds between a client's writes")
    given = arguments.parse_args()
    print("| Node | Fault | Requests | Closed connections | Error replies | Last failure | Slowest request |")
    print("|---|---|---|---|---|---|---|")
    runs = [(fault, victim) for victim in given.node or ("seat", "other") for fault in given.fault or OUTAGE_SECONDS]
    in_time = [measure(os.path.abspath(given.binary), given.mode, *run, given.pause) for run in runs]
    if given.mode == "close" and not all(in_time):
        sys.exit("errors have lasted too long")


if __name__ == "__main__":
    main()
