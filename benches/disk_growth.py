"""Measures how much disk space a byte of Redis's memory takes on a node, for each type in its densest encoding.

    python3 benches/disk_growth.py --binary target/dist/dynamo

`dynamo init` derives storage.max_disk from the largest ratio. Sizes do not depend on the build's optimisation.
"""

import argparse
import contextlib
import importlib
import subprocess

# It has no type annotations.
servers = importlib.import_module("servers")

# The elements of a key, and the arguments of the Lua call that adds element `i`.
SHAPES = {
    "string, 120 random hex digits": (1, "'SET', key, text() .. text() .. text()"),
    "string, a number": (1, "'SET', key, math.random(1e7)"),
    "list, IDs below 10^7": (1000, "'RPUSH', key, math.random(1e7)"),
    "list, numbers below 100": (4000, "'RPUSH', key, math.random(99)"),
    "set, IDs below 10^7": (500, "'SADD', key, math.random(1e7)"),
    "set, IDs below 32,000": (500, "'SADD', key, math.random(32000)"),
    "hash, small numbers": (125, "'HSET', key, i, math.random(99)"),
    "sorted set, small numbers": (125, "'ZADD', key, math.random(99), i"),
    "stream, one small field": (1000, "'XADD', key, '*', 'f', math.random(99)"),
}

FILL = """
local function text() return redis.sha1hex(math.random()) end
for n = 1, %d do for i = 1, %d do local key = 'key:' .. n redis.call(%s) end end"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--binary", default="target/dist/dynamo")
    parser.add_argument("--redis", default=servers.tool("redis-server"))
    parser.add_argument("--directory")
    parser.add_argument("--elements", type=int, default=40_000, help="of each shape")
    options = parser.parse_args()
    for shape, (elements, arguments) in SHAPES.items():
        with contextlib.closing(servers.Fleet(options)) as fleet:
            redis, node = fleet.make("redis"), fleet.make("fjall-everysec", ["cluster.partitions=1"])
            redis.start()
            node.start()
            source, target = redis.client(), node.client()
            source.call("EVAL", FILL % (options.elements // elements, elements, arguments), 0)
            memory = sum(source.call("MEMORY", "USAGE", key, "SAMPLES", 0) for key in source.call("KEYS", "*"))
            source.call("SAVE")
            command = [options.binary, "admin", "-p", str(node.port), "import", f"{redis.directory}/dump.rdb"]
            subprocess.run(command, check=True, capture_output=True)
            target.call("SAVE")
            node.drain()
            disk = int(servers.field(target.call("INFO", "dynamo"), "stored_bytes"))
            print(f"{shape}: {memory:,} bytes in Redis, {disk:,} on disk, {disk / memory:.1f} times", flush=True)


if __name__ == "__main__":
    main()
