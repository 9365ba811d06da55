"""Imports from AOFs, from a server that forbids SYNC and from a Redis Cluster, and compares all data."""

import argparse
import contextlib
import random
import shutil
import threading
import time
from pathlib import Path
from typing import Any

from migration import LIBRARY, Bench, Proxy, assert_same, contents, fill, fill_large, finish, wait_until
from resp import encode
from servers import free_port

APPEND_ONLY = ("--appendonly", "yes", "--appendfsync", "no", "--aof-timestamp-enabled", "yes")
APPEND_ONLY += ("--enable-debug-command", "local")


def rewrite(source: Any) -> None:
    source("BGREWRITEAOF")
    wait_until(lambda: b"aof_rewrite_in_progress:0" in source("INFO", "persistence"))


def aof_of_each_server(bench: Bench) -> None:
    for name, preamble in ("redis-server-8", "yes"), ("redis-server-8", "no"), ("valkey-server", "no"):
        server, source = bench.redis(name, *APPEND_ONLY, "--aof-use-rdb-preamble", preamble)
        fill(source, True)
        rewrite(source)
        source.run(
            "incr number; rpush list z; del text; swapdb 0 1; move set 5; swapdb 1 9; copy hash copy db 9; swapdb 5 1;"
            "multi; set extended 1 px 1; pexpire extended 900000; set gone 1 px 1; incr gone; exec;"
            "xreadgroup group g d streams stream >; swapdb 5 1; select 5; flushdb; select 9; append text !"
        )
        source("FUNCTION", "LOAD", LIBRARY.format("second", 2))
        report, _ = bench.admin("import", "--flush", Path(server.directory) / "appendonlydir")
        # A base file of commands lacks the pending entries that were deleted, so the server loads the files too.
        source("DEBUG", "LOADAOF")
        assert_same(contents(server.port), contents(bench.ports[2]))
        keys = source.all([command for number in range(16) for command in (("SELECT", number), ("KEYS", "*"))])[1::2]
        assert (report["keys"], report["libraries"]) == (sum(map(len, keys)), 2), report


def a_part_of_an_aof_is_no_success(bench: Bench) -> None:
    server, source = bench.redis("valkey-server", *APPEND_ONLY)
    source("SET", "count", 1)
    rewrite(source)
    source.run("incr count; multi; incr count; incr count; exec")
    directory = bench.directory / "aof"
    shutil.copytree(Path(server.directory) / "appendonlydir", directory, ignore=shutil.ignore_patterns("*.aof.1.*"))
    (base,), (increment,) = directory.glob("*.rdb"), directory.glob("*.incr.aof")
    commands = increment.read_bytes()

    def expect(path: Path | str, code: int, message: str, count: bytes) -> None:
        said = bench.admin("import", "--flush", path, code=code)[1]
        assert message in said and bench.client("GET", "count") == count, said

    expect(shutil.copy(base, bench.directory / "renamed.rdb"), 2, "the base of an AOF", b"1")
    expect(shutil.copy(increment, bench.directory), 2, "the other files", b"3")
    expect(directory / "appendonly.aof.manifest", 0, '"changes":3', b"4")
    assert "needs an empty cluster" in bench.admin("import", directory, code=1)[1]
    expect(base, 1, "only a part of an AOF", b"4")
    increment.write_bytes(commands.replace(b"$5\r\ncount", b"$4\r\ncount"))
    expect(directory, 1, "is damaged", b"4")
    increment.unlink()
    expect(directory, 1, increment.name, b"4")
    increment.write_bytes(commands[:-3])
    expect(directory, 2, "ends inside a command or transaction", b"2")

    # Before Redis 7.0 an AOF is one file, and its snapshot has another mark. A checksum of zero is not checked.
    single = bench.directory / "appendonly.aof"
    single.write_bytes(base.read_bytes()[:-8].replace(b"\x08aof-base", b"\x0caof-preamble") + bytes(8) + commands)
    expect(single, 0, '"keys":1', b"4")
    single.write_bytes(commands + encode([b"FLUSHALL"]) + encode([b"INCR", b"count"]) * 1_100)
    expect(single, 0, '"keys":1,', b"1100")


def a_server_without_sync(bench: Bench) -> None:
    server, source = bench.redis("redis-server-8", "--rename-command", "SYNC", "", "--rename-command", "CONFIG", "")
    fill(source, True)
    fill_large(source)
    source.all([("SET", f"key:{number}", number) for number in range(250)])
    said = bench.admin("import", "--flush", f"redis://127.0.0.1:{server.port}")[1]
    assert "with SCAN and DUMP" in said, said
    assert_same(contents(server.port), contents(bench.ports[2]))

    server, source = bench.redis("valkey-server")
    source.run("set mine 1 ex 9000; set theirs 1; acl setuser app on >pw ~mine +scan +info +pttl +function|dump")
    url = f"redis://app:pw@127.0.0.1:{server.port}"
    said = bench.admin("import", "--flush", url, code=1)[1]
    assert "'dump' command" in said and bench.client("GET", "text") == b"abc", said
    source.run("acl setuser app +dump")
    said = bench.admin("import", "--flush", url, code=2)[1]
    assert 'skipped the key "theirs"' in said and 8_000 < int(bench.client("TTL", "mine")) <= 9_000, said


def each_refusal_of_sync(bench: Bench) -> None:
    server, source = bench.redis("redis-server-8")
    source("SET", "key", 1)
    proxy = Proxy(server.port)
    for error, code in (
        (b"ERR Command disallowed", 0),
        (b"ERR command sync not support", 0),
        (b"NOMASTERLINK Can't SYNC while not connected with my master", 1),
    ):
        proxy.refusals[encode([b"SYNC"])] = error
        said = bench.admin("import", "--flush", f"redis://127.0.0.1:{proxy.port}", code=code)[1]
        assert ("with SCAN and DUMP" in said) == (code == 0), said


def a_scan_evicts_nothing(bench: Bench) -> None:
    """Pipelined DUMPs once filled the source's output buffer, which counts against its memory limit."""
    server, source = bench.redis("redis-server-8", "--maxmemory-policy", "allkeys-lru")
    value = random.Random(1).randbytes(250_000)
    for number in range(400):
        source("SET", number, value if number % 4 == 0 else "small")
    used = int(source("INFO", "memory").split(b"used_memory:")[1].split()[0])
    source("CONFIG", "SET", "maxmemory", used + (4 << 20))
    report, said = bench.admin("import", "--flush", "--scan", f"redis://127.0.0.1:{server.port}")
    assert (report["keys"], source.statistic("evicted_keys")) == (400, 0), said

    def evict() -> None:
        source("CONFIG", "SET", "maxmemory", used // 2)
        wait_until(lambda: source.statistic("evicted_keys") > 0)

    proxy = Proxy(server.port)
    proxy.before[encode([b"INFO", b"memory"])] = evict
    said = bench.admin("import", "--flush", "--scan", f"redis://127.0.0.1:{proxy.port}", code=2)[1]
    assert "has evicted them" in said and "left the source" in said, said


def idempotent_producers_arrive(bench: Bench) -> None:
    server, source = bench.redis("redis-server-8")
    fill_large(source)
    source.run("xadd small 1 f v; xgroup create small g 0; xreadgroup group g c streams small >")
    source.run("xcfgset small idmp-duration 9000; xcfgset large-stream idmp-duration 9000")
    retries = [("XADD", key, "IDMP", "p", "i", "*", "f", "v") for key in ("small", "large-stream")]
    ids = source.all(retries)
    bench.admin("import", "--flush", f"redis://127.0.0.1:{server.port}")
    assert bench.client.all(retries) == ids
    assert all(b"9000" in bench.client("XINFO", "STREAM", key) for key in ("small", "large-stream"))
    assert_same(contents(server.port), contents(bench.ports[2]))


def local_and_strong_keys(bench: Bench) -> None:
    """The import's transactions combine keys of all policies, which local keys refuse by default."""
    server, source = bench.redis("redis-server-8", *APPEND_ONLY)
    fill(source, True)
    fill_large(source)
    rewrite(source)
    url, aof = f"redis://127.0.0.1:{server.port}", Path(server.directory) / "appendonlydir"
    changes = "incr number; lmove list other left right; set lease 1 ex 9000; rpush large-list z; lpush list y"
    source.run(changes)
    for policy in "strong", "lww r 1 w 1 writes local anyway":
        bench.client.run(f"policy set l {policy}; policy set e {policy}")
        for words in [aof], [url], ["--scan", url]:
            bench.admin("import", "--flush", *words)
            assert_same(contents(server.port), contents(bench.ports[2]))
        process, log = bench.follow(url, "--flush")
        source.run(changes)
        finish(process, log)
        assert_same(contents(server.port), contents(bench.ports[2]))
    bench.client.run("acl setuser bound on >pw ~* +@all -quorum")
    login = ("--user", "bound", "--password", "pw")
    bench.admin(*login, "import", "--flush", url)
    assert "needs +quorum" in bench.admin(*login, "import", "--flush", aof, code=1)[1]
    assert_same(contents(server.port), contents(bench.ports[2]))
    bench.client.run("policy del l; policy del e")


def all_shards_of_a_cluster(bench: Bench) -> None:
    buses = [str(free_port()) for _ in range(2)]
    (server, first), (_, second) = (
        bench.redis("redis-server-8", "--cluster-enabled", "yes", "--cluster-port", bus) for bus in buses
    )
    first.run("cluster addslotsrange 0 8191")
    second.run(f"cluster addslotsrange 8192 16383; cluster meet 127.0.0.1 {server.port} {buses[0]}")
    wait_until(lambda: all(b"cluster_state:ok" in shard("CLUSTER", "INFO") for shard in (first, second)))
    for shard, key in (first, "b"), (second, "a"):
        shard("SET", key, key)
        shard("FUNCTION", "LOAD", LIBRARY.format("shared", 1))
    url = f"redis://127.0.0.1:{server.port}"
    process, log = bench.follow(url, "--flush")
    finish(process, log, 2)
    assert "its own slots" in log() and bench.client("MGET", "a", "b") == [None, b"b"], log()
    finish(*bench.follow(url, "--flush", "--one-shard"))
    first.run("acl setuser copier on >pw +sync +psync +replconf +info")
    said = bench.admin("import", "--flush", url.replace("//", "//copier:pw@"), code=2)[1]
    assert "its own slots" in said and bench.client("MGET", "a", "b") == [None, b"b"], said
    for flags, found in ([], [b"a", b"b"]), (["--one-shard"], [None, b"b"]), (["--scan"], [b"a", b"b"]):
        report, said = bench.admin("import", "--flush", *flags, url)
        assert report["libraries"] == 1 and bench.client("MGET", "a", "b") == found, said
    second("CLUSTER", "SETSLOT", 9_000, "MIGRATING", first("CLUSTER", "MYID"))
    assert "a slot is being moved" in bench.admin("import", "--flush", url, code=1)[1]
    assert bench.client("DBSIZE") == b"2"


def all_shards_of_a_stopped_cluster(bench: Bench) -> None:
    """A slot moves from the second shard to the first, so the second AOF ends by deleting the first's keys."""
    buses = [str(free_port()) for _ in range(2)]
    (giver, second), (taker, first) = (
        bench.redis("redis-server-8", *APPEND_ONLY, "--cluster-enabled", "yes", "--cluster-port", bus) for bus in buses
    )
    second.run("cluster addslotsrange 0 8191")
    first.run(f"cluster addslotsrange 8192 16383; cluster meet 127.0.0.1 {giver.port} {buses[0]}")
    wait_until(lambda: all(b"cluster_state:ok" in shard("CLUSTER", "INFO") for shard in (first, second)))
    first.run("rpush a 1 2")
    rewrite(first)
    second.run("set c gone; flushall; incr b; rpush {b}list x; expire b 9000; set f stays")
    slot, (to, of) = second("CLUSTER", "KEYSLOT", "b"), (it("CLUSTER", "MYID") for it in (first, second))
    first("CLUSTER", "SETSLOT", slot, "IMPORTING", of)
    second("CLUSTER", "SETSLOT", slot, "MIGRATING", to)
    second("MIGRATE", "127.0.0.1", taker.port, "", 0, 9_000, "KEYS", "b", "{b}list")
    for shard in first, second:
        shard("CLUSTER", "SETSLOT", slot, "NODE", to)
    first.run("incr b; rpush {b}list y; save")
    second.run("save")
    aofs, snapshots = ([Path(it.directory) / name for it in (taker, giver)] for name in ("appendonlydir", "dump.rdb"))
    for files in aofs, aofs[::-1], snapshots, [snapshots[0], aofs[1]]:
        report, said = bench.admin("import", "--flush", *files)
        assert report["keys"] == 4 and sorted(bench.client("KEYS", "*")) == [b"a", b"b", b"f", b"{b}list"], said
        assert bench.client.all([("GET", "b"), ("LRANGE", "{b}list", 0, -1)]) == [b"2", [b"x", b"y"]]
        assert 8_000 < int(bench.client("TTL", "b")) <= 9_000


def a_crashed_seat_brings_nothing_back(bench: Bench) -> None:
    for is_aof in True, False:
        crash_during_import(bench, is_aof)


def crash_during_import(bench: Bench, is_aof: bool) -> None:
    """The seat gets a set that it cannot replicate, and returns after the AOF or a client has removed a member."""
    cluster, proxy = bench.cluster, Proxy(bench.ports[0])
    seat, (server, source) = cluster.nodes[0], bench.redis("redis-server-8", *APPEND_ONLY)
    key = cluster.key_at("set", seat)
    source("SADD", key, "kept", "removed")
    rewrite(source)
    source("SAVE")
    source("SREM", key, "removed")
    crash = threading.Timer(1, seat.kill)

    def cut() -> None:
        proxy.is_refusing = True
        cluster.partition(1)
        crash.start()

    proxy.before[b"ABSTTL"] = cut
    path = Path(server.directory) / ("appendonlydir" if is_aof else "dump.rdb")
    bench.admin("import", "--flush", path, port=proxy.port)
    crash.join()
    assert is_aof or bench.client("SREM", key, "removed") == b"1"
    seat.start()
    cluster.heal()
    cluster.settle()
    assert [member.text for member in seat.call("SMEMBERS", key).items] == [b"kept"]


def habits_from_redis(bench: Bench) -> None:
    assert bench.client("CONFIG", "SET", "save", "900 1 60 100") == b"OK"
    assert bench.client.call("CONFIG", "SET", "save", "900").startswith(b"-ERR")
    node = bench.cluster.nodes[0]
    node.kill()
    (node.directory / "data/appendonlydir").mkdir()
    node.start()
    assert "appendonlydir is not loaded" in node.log.read_text()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True, help="our binary")
    parser.add_argument("--programs", required=True, help="the folder of redis-server-8 and valkey-server")
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        bench = Bench(options, stack, "fjall")
        for case in (
            a_part_of_an_aof_is_no_success,
            a_server_without_sync,
            each_refusal_of_sync,
            a_scan_evicts_nothing,
            all_shards_of_a_cluster,
            all_shards_of_a_stopped_cluster,
            aof_of_each_server,
            idempotent_producers_arrive,
            local_and_strong_keys,
            a_crashed_seat_brings_nothing_back,
            habits_from_redis,
        ):
            if options.only in case.__name__:
                began = time.monotonic()
                case(bench)
                print(f"passed {case.__name__} in {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
