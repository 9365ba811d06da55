#!/usr/bin/env python3
"""Models one node with a core for each worker, on a machine that has few. Needs Linux and cc.

    benches/many_cores.py --binary target/release/dynamo

A real node runs with many_cores.c, which slows its system calls down so far that all workers fit on one core. The rates
are scaled back. The model shows where workers wait for each other. It omits CPU caches, the time of computing under a
lock, and the flusher. The exit code is 1 if SET stays below 0.9 of GET with 16 workers.
"""

import argparse
import contextlib
import random
import selectors
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from servers import Client, Server

SLOWDOWN = 2_500
KEYS = 100_000
WARM_UP_S = 1.0
TARGET_WORKERS, TARGET_RATIO = 16, 0.9


class Result(NamedTuple):
    per_second: float
    # The CPU use of a worker. The node adds workers while this is at least 0.9.
    busy: float


def measure(node: Server, options: argparse.Namespace, workers: int, is_set: bool) -> Result:
    def ask(client: Client) -> None:
        key = f"key:{random.randrange(KEYS):012}"
        command = ("SET", key, "v" * options.value_bytes) if is_set else ("GET", key)
        client.socket.sendall(Client.encode(*command))

    def busy_s() -> float:
        return int.from_bytes(Path(node.directory, "busy").read_bytes(), sys.byteorder) / 1e9

    with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:

        def run(seconds: float) -> Result:
            began, busy_before, replies = time.monotonic(), busy_s(), 0
            while (passed := time.monotonic() - began) < seconds:
                for ready, _ in selector.select(0.1):
                    ready.data.read()
                    ask(ready.data)
                    replies += 1
            return Result(replies / passed * SLOWDOWN, (busy_s() - busy_before) / passed / workers)

        for _ in range(options.connections):
            client = stack.enter_context(contextlib.closing(node.client()))
            selector.register(client.socket, selectors.EVENT_READ, client)
            ask(client)
        run(WARM_UP_S)
        return run(options.seconds)


def model(options: argparse.Namespace, workers: int, is_set: bool) -> Result:
    flags = ["--port", "{port}", "--data-dir", "{dir}/data", "--set", f"node.workers={workers}"]
    command = ["env", "LD_PRELOAD={dir}/shim.so", str(Path(options.binary).resolve()), *flags]
    with contextlib.closing(Server("dynamo", command)) as node:
        source, shim = Path(__file__).with_suffix(".c"), f"{node.directory}/shim.so"
        subprocess.run(["cc", "-O", "-shared", "-fPIC", f"-DSLOWDOWN={SLOWDOWN}L", "-o", shim, source], check=True)
        Path(node.directory, "busy").write_bytes(bytes(8))
        node.start()
        with contextlib.closing(node.client()) as client:
            client.call("SET", "begins", "the model")
        return measure(node, options, workers, is_set)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/release/dynamo")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 2, 4, 8, 16, 32])
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--value-bytes", type=int, default=64)
    parser.add_argument("--seconds", type=float, default=15, help="of each measurement")
    options = parser.parse_args()
    print("| Workers | Modelled GETs a second | Modelled SETs a second | SET over GET | CPU use under SETs |")
    print("|---|---|---|---|---|")
    has_missed = False
    for workers in options.workers:
        gets, sets = model(options, workers, False), model(options, workers, True)
        ratio = sets.per_second / gets.per_second
        has_missed |= workers == TARGET_WORKERS and ratio < TARGET_RATIO
        rates = " | ".join(f"{round(it.per_second, -4):,.0f}" for it in (gets, sets))
        print(f"| {workers} | {rates} | {ratio:.2f} | {sets.busy * 100:.0f} % |", flush=True)
    return 1 if has_missed else 0


if __name__ == "__main__":
    sys.exit(main())
