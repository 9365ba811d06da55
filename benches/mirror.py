"""Times the pause of `dynamo admin mirror --switch`, from the recipe's cluster into a sharded one.

    python3 benches/mirror.py --binary target/dist/dynamo

Each cluster has three nodes. A client overwrites random strong keys of 100 bytes throughout. Once the source closes its
connection, it repeats its last batch on the target. The benchmark then reads every key back from the target.
"""

import argparse
import contextlib
import importlib
import random
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from peers import admin_login

# It has no type annotations.
servers = importlib.import_module("servers")

BATCH = 500


def start_cluster(stack: contextlib.ExitStack, binary: str, purpose: str, folder: Path) -> Any:
    """Returns one of its nodes."""
    command = [binary, "--config", f"{folder}/127.0.0.1-{{port}}/dynamo.toml", "--data-dir", "{dir}/data"]
    nodes = [stack.enter_context(contextlib.closing(servers.Server(purpose, command))) for _ in range(3)]
    init = [binary, "init", "--purpose", purpose, "--out", str(folder), "--set", "cluster.request_timeout_ms=10000"]
    subprocess.run([*init, *(f"127.0.0.1:{it.port}" for it in nodes)], check=True, stdout=subprocess.DEVNULL)
    for node in nodes:
        node.user, node.password = admin_login(folder)
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(servers.Server.start, nodes))
    while subprocess.run([*admin(binary, nodes[0]), "status"], capture_output=True, check=False).returncode:
        time.sleep(0.2)
    return nodes[0]


def admin(binary: str, node: Any) -> list[str]:
    return [binary, "admin", "-p", str(node.port), "--user", node.user, "-a", node.password]


def write(client: Any, values: list[bytes], numbers: list[int]) -> None:
    for number in numbers:
        values[number] = random.randbytes(100)
    client.socket.sendall(b"".join(client.encode("SET", number, values[number]) for number in numbers))
    for _ in numbers:
        client.read()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default="target/dist/dynamo")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rate", type=int, default=2_000, help="writes per second")
    parser.add_argument("--timeout", type=int, default=3_600, help="seconds until the switch")
    options = parser.parse_args()
    binary, values = str(options.binary.resolve()), [b""] * options.keys
    batches = [list(range(first, min(first + BATCH, options.keys))) for first in range(0, options.keys, BATCH)]
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        source, target = (start_cluster(stack, binary, it, root / it) for it in ("replace-redis", "sharded"))
        client, log = source.client(), root / "log"
        for batch in batches:
            write(client, values, batch)
        command = [*admin(binary, source), "mirror", "--switch", str(root / "sharded")]
        mirror = subprocess.Popen(command, stderr=stack.enter_context(log.open("w")))
        stack.callback(mirror.kill)
        began = copied = answered = time.monotonic()
        writes, longest, has_moved = 0, 0.0, False
        while not has_moved:
            time.sleep(0.01)
            due = min(BATCH, int((time.monotonic() - began) * options.rate) - writes)
            numbers = random.choices(range(options.keys), k=max(due, 1))
            try:
                write(client, values, numbers)
            except OSError:
                client, has_moved = target.client(), True
                write(client, values, numbers)
            now = time.monotonic()
            writes, longest, answered = writes + len(numbers), max(longest, now - answered), now
            if "following" not in log.read_text():
                copied, longest = now, 0.0
            if now > began + options.timeout or mirror.poll():
                raise RuntimeError(f"the mirror does not switch:\n{log.read_text()}")
        if mirror.wait() != 0:
            raise RuntimeError(log.read_text())
        if [value for batch in batches for value in client.call("MGET", *batch)] != values:
            raise RuntimeError("the target differs")
        print(f"copied {options.keys:,} keys in {copied - began:.1f} s, at {writes / (now - began):,.0f} writes/s")
        print(f"{log.read_text().count('paused')} pauses; the longest time without a reply was {longest:.1f} s")


if __name__ == "__main__":
    main()
