"""Times `dynamo admin import` and `export` on three nodes with default settings.

    python3 benches/import_rdb.py --binary target/dist/dynamo

Of every 100 keys, 60 are strings of 100 bytes, 10 each are hashes, lists and sets, 9 are sorted sets and 1 is a stream.
A collection has 8 elements of 16 bytes. One key in four has a TTL. `--follow` also times a burst of changes, and the
end of a followed import, which restores the TTLs.
"""

import argparse
import contextlib
import importlib
import json
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# First, because this folder has a `cluster` too.
sys.path.insert(0, str(ROOT / "compat"))

from differential.resp import Connection, parse  # type: ignore[import-not-found]  # noqa: E402
from node import Node  # type: ignore[import-not-found]  # noqa: E402

# With a plain import, mypy would check against the one in this folder.
Cluster = importlib.import_module("cluster").Cluster

STEP = 10_000
CHANGES = 200_000

FILL = """
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) - 1 do
    local key, kind = 'key:' .. n, n % 100
    local function text(i) return redis.sha1hex(key .. i) end
    if kind < 60 then
        redis.call('SET', key, (text(1) .. text(2) .. text(3)):sub(1, 100))
    else
        for i = 1, 8 do
            local element = text(i):sub(1, 16)
            if kind < 70 then redis.call('HSET', key, 'field' .. i, element)
            elseif kind < 80 then redis.call('RPUSH', key, element)
            elseif kind < 90 then redis.call('SADD', key, element)
            elseif kind < 99 then redis.call('ZADD', key, i / 4, element)
            else redis.call('XADD', key, '*', 'field', element) end
        end
    end
    if n % 4 == 0 then redis.call('EXPIRE', key, 86400) end
end
"""


def call(port: int, *words: object) -> bytes:
    with contextlib.closing(Connection(port, timeout=600)) as connection:
        reply = parse(connection.call(*words))
    if reply.kind in "-x":
        raise RuntimeError(f"{words[0]}: {reply.text!r}")
    return bytes(reply.text or b"")


def exists(port: int, key: str) -> bool:
    """A read can time out while the cluster is busy."""
    with contextlib.closing(Connection(port, timeout=600)) as connection:
        return bool(connection.call("EXISTS", key) == b":1\r\n")


@contextlib.contextmanager
def timed(what: str, count: int, unit: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    seconds = time.monotonic() - began
    print(f"{what}: {count:,} {unit} in {seconds:.1f} s, {count / seconds:,.0f} per second", flush=True)


def admin(binary: Path, port: int, *words: object) -> list[str]:
    return [str(binary), "admin", "--json", "--addr", f"127.0.0.1:{port}", *map(str, words)]


def copy(command: list[str], keys: int) -> None:
    report = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    if report["keys"] != keys:
        raise RuntimeError(f"expected {keys} keys: {report}")


def follow(command: list[str], source: int, target: int, keys: int) -> None:
    # Redis must hold the burst until it has been applied.
    call(source, "CONFIG", "SET", "client-output-buffer-limit", "replica 0 0 0")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            while not exists(target, "dynamo:import:position") and process.poll() is None:
                time.sleep(0.2)
            burst = [ROOT / "target/compat/bin/redis-benchmark", "-p", source, "-n", CHANGES // 2, "-P", 100]
            with timed("follow", CHANGES, "changes"):
                subprocess.run([*map(str, burst), "-r", "100000", "-t", "set,incr"], check=True, capture_output=True)
                call(source, "SET", "last", "1")
                while not exists(target, "last") and process.poll() is None:
                    time.sleep(0.02)
            with timed("finish", keys, "keys"):
                process.send_signal(signal.SIGINT)
                if process.wait() != 0:
                    raise RuntimeError("the import has failed")
        finally:
            process.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", type=Path, default=ROOT / "target/dist/dynamo")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--follow", action="store_true")
    options = parser.parse_args()
    binary, keys = options.binary.resolve(), options.keys
    with contextlib.ExitStack() as stack:
        redis = Node(ROOT / "target/compat/bin/redis-server")
        stack.callback(redis.stop)
        redis.start()
        for first in range(0, keys, STEP):
            call(redis.port, "EVAL", FILL, 0, first, min(first + STEP, keys))
        call(redis.port, "SAVE")
        file = redis.directory / "data/dump.rdb"
        print(f"the file has {file.stat().st_size / 1e6:.0f} MB", flush=True)
        with Cluster(binary, 3) as cluster:
            with timed("import", keys, "keys"):
                copy(admin(binary, cluster.ports[0], "import", file), keys)
            with timed("export", keys, "keys"):
                copy(admin(binary, cluster.ports[0], "export", redis.directory / "export.rdb"), keys)
        if options.follow:
            with Cluster(binary, 3) as cluster:
                command = admin(binary, cluster.ports[0], "import", "--follow", f"redis://127.0.0.1:{redis.port}")
                follow(command, redis.port, cluster.ports[0], keys)


if __name__ == "__main__":
    main()
