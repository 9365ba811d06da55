#!/usr/bin/env python3
"""Measures how much one tenant that floods a node raises another tenant's p99.

    benches/tenants.py --binary target/dist/dynamo

The quiet tenant sends one GET every millisecond. The other sends pipelines of SETs on 50 connections as fast as they
are answered, and ignores errors. Rounds alternate between no flood, a flood by a user with a rate limit, and a flood by
a user without one. The exit code is 1 if the limited flood more than doubles the median p99.
"""

import argparse
import contextlib
import multiprocessing
import selectors
import statistics
import sys
import time
from multiprocessing.synchronize import Event

from load import CONNECTIONS, VALUE_BYTES, percentile
from servers import Client, Fleet

PIPELINE = 256
PAUSE_SECONDS = 0.001
# Longer than the flood needs to spend the burst that an idle user has saved.
WARM_UP_SECONDS = 1.0
MAX_RATIO = 2.0


def login(port: int, user: str) -> Client:
    client = Client(port)
    client.call("AUTH", user, "password")
    return client


def flood(port: int, user: str, has_started: Event) -> None:
    """Runs until it is killed. Every reply is one line."""
    batch = b"".join(Client.encode("SET", f"{user}:{number}", "x" * VALUE_BYTES) for number in range(PIPELINE))
    selector = selectors.DefaultSelector()
    clients = [login(port, user) for _ in range(CONNECTIONS)]
    awaited = dict.fromkeys(clients, PIPELINE)
    for client in clients:
        selector.register(client.socket, selectors.EVENT_READ, client)
        client.socket.sendall(batch)
    has_started.set()
    while True:
        for key, _ in selector.select():
            client = key.data
            if not (replies := client.socket.recv(1 << 16)):
                raise ConnectionError("the node closed a connection")
            awaited[client] -= replies.count(b"\n")
            if awaited[client] == 0:
                awaited[client] = PIPELINE
                client.socket.sendall(batch)


def quiet_p99_ms(port: int, seconds: float) -> float:
    latencies = []
    with contextlib.closing(login(port, "quiet")) as client:
        client.call("SET", "quiet:key", "x" * VALUE_BYTES)
        end = time.perf_counter() + seconds
        while (began := time.perf_counter()) < end:
            client.call("GET", "quiet:key")
            latencies.append((time.perf_counter() - began) * 1000)
            time.sleep(PAUSE_SECONDS)
    return float(percentile(latencies, 0.99))


def measure(port: int, flooder: str, seconds: float) -> float:
    if flooder == "none":
        return quiet_p99_ms(port, seconds)
    has_started = multiprocessing.Event()
    process = multiprocessing.Process(target=flood, args=(port, flooder, has_started))
    process.start()
    try:
        has_started.wait(60)
        time.sleep(WARM_UP_SECONDS)
        p99 = quiet_p99_ms(port, seconds)
        if not has_started.is_set() or not process.is_alive():
            raise RuntimeError("the flood was not running")
        return p99
    finally:
        process.kill()
        process.join()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/dist/dynamo")
    parser.add_argument("--engine", default="fjall-everysec", help="memory, fjall-everysec, fjall-always or fjall-os")
    parser.add_argument("--limit", type=int, default=10_000, help="commands per second of the limited tenant")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3.0, help="length of one run")
    parser.add_argument("--directory", help="where the node keeps its data")
    options = parser.parse_args()
    samples: dict[str, list[float]] = {"none": [], "limited": [], "unlimited": []}
    with contextlib.closing(Fleet(options)) as fleet:
        node = fleet.make(options.engine)
        node.start()
        with contextlib.closing(node.client()) as admin:
            for user, limit in {"quiet": 0, "limited": options.limit, "unlimited": 0}.items():
                rules = f"on >password ~{user}:* +get +set max-commands-per-second={limit}"
                admin.call("ACL", "SETUSER", user, *rules.split())
        for _ in range(options.rounds):
            for flooder, p99s in samples.items():
                p99s.append(measure(node.port, flooder, options.seconds))
    medians = {flooder: statistics.median(p99s) for flooder, p99s in samples.items()}
    ratios = {flooder: median / medians["none"] for flooder, median in medians.items()}
    print(f"{'flood':<10} {'p99 ms':>8} {'ratio':>6}  range in ms")
    for flooder, p99s in samples.items():
        print(f"{flooder:<10} {medians[flooder]:8.3f} {ratios[flooder]:6.2f}  {min(p99s):.3f} to {max(p99s):.3f}")
    is_met = ratios["limited"] <= MAX_RATIO
    print(f"limited at most {MAX_RATIO}: {'met' if is_met else 'MISSED'}")
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
