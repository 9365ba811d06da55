"""Measures backups on three nodes: the pause of writes, the speed, and the size of an increment.

    python3 benches/backup.py --binary target/dist/dynamo

The keys are strings of 100 bytes, and one hash with as many fields. During the full backup, one client writes that hash
and another moves a job with LMOVE. Before the increment, 0.9 % of the strings are overwritten and 0.1 % are deleted.
`--only-increment` stops after the increment, during which one client writes and one reads.
For a short run, add `--keys 20000`. `--field-bytes 600` makes the hash larger than 512 MB.
"""

import argparse
import contextlib
import importlib
import itertools
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# First, because this folder has a `cluster` too.
sys.path.insert(0, str(ROOT / "compat"))

# With plain imports, mypy would check against the modules of this folder.
Cluster = importlib.import_module("cluster").Cluster
resp = importlib.import_module("differential.resp")

BATCH = 1_000


def send(port: int, commands: Iterable[str]) -> bytes:
    """Pipelines commands, and returns the last reply."""
    rest, reply = itertools.chain(["QUORUM TIMEOUT 60000"], commands), b""
    with contextlib.closing(resp.Connection(port, timeout=600)) as connection:
        while batch := list(itertools.islice(rest, BATCH)):
            connection.send(b"".join(resp.encode(command.encode().split()) for command in batch))
            for _ in batch:
                reply = connection.read()
                if reply[:1] not in b"+:$":
                    raise RuntimeError(reply)
    return reply


def slowest_ms(port: int, commands: Iterable[str], until: Future[dict[str, int]]) -> float:
    slowest = 0.0
    with contextlib.closing(resp.Connection(port, timeout=600)) as connection:
        for command in itertools.takewhile(lambda _: not until.done(), commands):
            began = time.monotonic()
            reply = connection.call(*command.split())
            slowest = max(slowest, time.monotonic() - began)
            if reply[:1] not in b":$":
                raise RuntimeError(reply)
    return slowest * 1_000


def cpu_s(ports: Iterable[int]) -> float:
    """The CPU time that the nodes have used."""
    lines = b"".join(send(port, ["INFO cpu"]) for port in ports).split()
    return sum(float(it.split(b":")[1]) for it in lines if it.startswith((b"used_cpu_sys:", b"used_cpu_user:")))


def paced(command: str) -> Iterable[str]:
    """Repeats a command at most 100 times a second, which adds little to the CPU time."""
    while True:
        time.sleep(0.01)
        yield command


def measure(options: argparse.Namespace, engine: str, directory: Path) -> None:
    binary, keys, field_bytes = options.binary.resolve(), options.keys, options.field_bytes

    def admin(port: int, *words: object) -> dict[str, int]:
        command = [str(binary), "admin", "--json", "-p", str(port), *map(str, words)]
        done = subprocess.run(command, check=False, stdout=subprocess.PIPE)
        if done.returncode != 0:
            raise RuntimeError(done.stdout)
        return dict(json.loads(done.stdout))

    def row(name: str, figure: str) -> None:
        print(f"| {engine} | {name} | {figure} |", flush=True)

    with Cluster(binary, 3, engine) as cluster, ThreadPoolExecutor() as pool:
        port = cluster.ports[0]
        send(port, (f"SET key:{n} {n:0100}" for n in range(keys)))
        base = admin(port, "backup", directory / "base")
        send(port, (f"SET key:{n} {n + 1:0100}" if n % 1_000 else f"DEL key:{n}" for n in range(0, keys, 100)))
        send(port, ["SAVE"])
        nodes_s, tool_s = cpu_s(cluster.ports), sum(os.times()[2:4])
        backup = pool.submit(admin, port, "backup", directory / "increment", "--since", directory / "base")
        clients = [pool.submit(slowest_ms, cluster.ports[1], paced(it), backup) for it in ("INCR n", "GET key:1")]
        increment = backup.result()
        nodes_s, tool_s = cpu_s(cluster.ports) - nodes_s, sum(os.times()[2:4]) - tool_s
        row("Increment with 1 % changed", f"{increment['bytes'] / base['bytes']:.1%} of {base['bytes'] / 1e6:.0f} MB")
        row("Its CPU time on all nodes; in the tool", f"{nodes_s:.1f} s; {tool_s:.1f} s")
        row("Its duration; its pause of writes", f"{increment['elapsed_ms'] / 1_000:.1f} s; {increment['pause_ms']} ms")
        row("Slowest write; slowest read", "; ".join(f"{it.result():.0f} ms" for it in clients))
        if options.only_increment:
            return
        send(port, (f"HSET hash {n} {n:0{field_bytes}}" for n in range(keys)))
        count = send(port, ["RPUSH a job", "DBSIZE"])
        backup = pool.submit(admin, port, "backup", directory / "full")
        fields = (f"HSET hash {n % keys} new" for n in itertools.count())
        moves = itertools.cycle(["LMOVE a b LEFT LEFT", "LMOVE b a LEFT LEFT"])
        writers = [pool.submit(slowest_ms, cluster.ports[1], it, backup) for it in (fields, moves)]
        full = backup.result()
        row("Pause of writes", f"{full['pause_ms']} ms")
        row("Slowest write during the backup", f"{max(it.result() for it in writers):.0f} ms")
        row("Backup", f"{full['bytes'] / 1e6:.0f} MB in {full['elapsed_ms'] / 1_000:.1f} s")
    with Cluster(binary, 3, engine) as cluster:
        port = cluster.ports[0]
        row("Restore", f"{admin(port, 'restore', directory / 'full')['elapsed_ms'] / 1_000:.1f} s")
        if (send(port, ["DBSIZE"]), send(port, ["HLEN hash"])) != (count, b":%d\r\n" % keys):
            raise RuntimeError("the restored cluster differs")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=ROOT / "target/dist/dynamo")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--field-bytes", type=int, default=16)
    parser.add_argument("--only-increment", action="store_true")
    parser.add_argument("--engine", choices=["fjall", "memory"], action="append")
    options = parser.parse_args()
    for engine in options.engine or ["fjall", "memory"]:
        with tempfile.TemporaryDirectory() as directory:
            measure(options, engine, Path(directory))


if __name__ == "__main__":
    main()
