"""Times how long after the last write `dynamo admin mirror` ends, from the recipe's cluster into a sharded one.

    python3 benches/mirror.py --binary target/dist/dynamo

Each cluster has three nodes. A client overwrites random strong keys of 100 bytes throughout the copy, and for
`--seconds` after it. The benchmark then interrupts the mirror, and reads every key back from the target.
"""

import argparse
import contextlib
import importlib
import random
import signal
import subprocess
import tempfile
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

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
        node.password = urllib.parse.urlsplit((folder / "url").read_text()).password
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(servers.Server.start, nodes))
    while subprocess.run([*admin(binary, nodes[0]), "status"], capture_output=True, check=False).returncode:
        time.sleep(0.2)
    return nodes[0]


def admin(binary: str, node: Any) -> list[str]:
    return [binary, "admin", "-p", str(node.port), "-a", node.password]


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
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--timeout", type=int, default=3_600, help="seconds for the first copy")
    options = parser.parse_args()
    binary, values = str(options.binary.resolve()), [b""] * options.keys
    batches = [list(range(first, min(first + BATCH, options.keys))) for first in range(0, options.keys, BATCH)]
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        source, target = (start_cluster(stack, binary, it, root / it) for it in ("replace-redis", "sharded"))
        client, log = source.client(), root / "log"
        for batch in batches:
            write(client, values, batch)
        command = [*admin(binary, source), "mirror", str(root / "sharded")]
        mirror = subprocess.Popen(command, stderr=stack.enter_context(log.open("w")))
        stack.callback(mirror.kill)
        began = copied = stopped = time.monotonic()
        writes = 0
        while stopped < copied + options.seconds and mirror.poll() is None:
            time.sleep(0.01)
            due = min(BATCH, int((time.monotonic() - began) * options.rate) - writes)
            write(client, values, random.choices(range(options.keys), k=due))
            writes, stopped = writes + due, time.monotonic()
            if "following" not in log.read_text():
                copied = stopped
                if copied > began + options.timeout:
                    raise RuntimeError(f"the mirror does not catch up:\n{log.read_text()}")
        mirror.send_signal(signal.SIGINT)
        if mirror.wait() != 0:
            raise RuntimeError(log.read_text())
        agreed, reader = time.monotonic(), target.client()
        if [value for batch in batches for value in reader.call("MGET", *batch)] != values:
            raise RuntimeError("the target differs")
        print(f"copied {options.keys:,} keys in {copied - began:.1f} s, at {writes / (stopped - began):,.0f} writes/s")
        print(f"both sides agreed {agreed - stopped:.1f} s after the last write")


if __name__ == "__main__":
    main()
