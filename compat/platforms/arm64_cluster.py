"""arm64_cluster.py X86_BINARY ARM_BINARY: moves three nodes, with their data, from x86-64 to ARM64 one at a time."""

import shlex
import sys
import time

from cluster import SETTLE_TIMEOUT_S, Cluster, Member
from node import NodeFailed

KEYS_PER_TYPE = 10
# A write, a read and its reply.
CASES = [
    ("SET {} välue EX 1000000", "GET {}", "välue"),
    ("INCRBY {} -7", "GET {}", "-7"),
    ("HSET {} field value", "HGET {} field", "value"),
    ("RPUSH {} " + " ".join(map(str, range(300))), "LINDEX {} 200", "200"),
    ("SADD {} a b", "SISMEMBER {} b", "1"),
    ("ZADD {} -1.5 a 2 b", "ZSCORE {} a", "-1.5"),
    ("XADD {} 1-1 field value", "XLEN {}", "1"),
    ("PFADD {} a b c", "PFCOUNT {}", "3"),
    ("EVAL return(redis.call('SET',KEYS[1],bit.tohex(-2))) 1 {}", "GET {}", "fffffffe"),
]


def cases(prefix: str) -> list[list[str]]:
    return [[part.format(f"{prefix}:{number}") for part in case] for number, case in enumerate(CASES * KEYS_PER_TYPE)]


def write(node: Member, prefix: str) -> str:
    for command, _, _ in cases(prefix):
        node.call(*command.split())
    return prefix


def check(node: Member, prefixes: list[str]) -> None:
    for prefix in prefixes:
        for _, command, expected in cases(prefix):
            reply = node.call(*command.split()).text.decode()
            assert reply == expected, f"{node.name} answered {command} with {reply}"
    print(f"ok      {node.name} reads {', '.join(prefixes)}", flush=True)


def await_failover(node: Member) -> None:
    deadline = time.monotonic() + SETTLE_TIMEOUT_S
    while not {b"reachable:2", b"partitions_without_seat:0"} <= set(node.call("INFO", "all").text.split()):
        if time.monotonic() > deadline:
            raise NodeFailed(f"{node.name} saw no failover")
        time.sleep(0.5)


def main(native: str, arm: str) -> None:
    cluster = Cluster(native, 3)
    for node in cluster.nodes:
        node.settings["cluster.request_timeout_ms"] = 10_000
    with cluster:
        first, second, third = cluster.nodes
        emulated = first.directory / "dynamo-arm64"
        emulated.write_text(f'#!/bin/sh\nexec qemu-aarch64 {shlex.quote(arm)} "$@"\n')
        emulated.chmod(0o755)
        written = [write(first, "x86")]
        for node in cluster.nodes:
            # A killed node leaves its writes in the commit log, and a stopped one in the LSM tree.
            if node is first:
                node.kill()
            else:
                node.process.terminate()
                assert node.process.wait() == 0
            node.binary = str(emulated)
            node.start()
            cluster.settle()
            written.append(write(node, f"arm-{node.name}"))
            check(node, written)
        first.kill()
        await_failover(second)
        await_failover(third)
        check(third, [*written, write(second, "after-failover")])


if __name__ == "__main__":
    main(*sys.argv[1:])
