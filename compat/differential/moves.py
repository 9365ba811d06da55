#!/usr/bin/env python3
"""Compares MIGRATE and SWAPDB with Redis. MIGRATE sends to a Redis, another node, and a socket that stalls."""

import contextlib
import socket
import sys
import time
from typing import Any

from command_table import plain
from pair import arguments, started
from resp import Connection, encode, parse
from servers import start_oracle, start_ours

TIMEOUT_S = 120
KEYS = ["string", "hash", "list", "set", "zset", "taken", *(f"many{number}" for number in range(70))]
FILL = """
flushall,set string 1 ex 9000,hset hash f v,rpush list a b,sadd set 1 2,zadd zset 1 a,set taken new,pexpire list 9000000
"""
# T is the host and port of the target, and _ the empty string.
MIGRATIONS = f"""
T string 3 60000,T string 3 60000 auth wrong,T string 99 60000 auth secret,T none 3 60000 auth secret,
T string x 60000,T string 3 x,T string 3 60000 nosuch,T string 3 60000 auth,T string 3 60000 keys hash,
T _ 3 60000 keys,T hash 3 60000 copy auth secret,T hash 3 60000 auth secret,
T hash 3 60000 replace auth2 default secret,T _ 3 60000 auth secret keys none list taken set,
T _ 3 60000 auth keys auth secret replace keys {" ".join(KEYS)}
"""
SWAPS = """
swapdb x 1,swapdb 1 x,swapdb 0 99,swapdb 0 -1,swapdb 0 0,select 1,set string other,sadd hash 1,set only 1,select 0,
watch only,swapdb 0 1,multi,ping,exec,watch none,swapdb 0 1,multi,swapdb 1 0,get string,swapdb 2 0,dbsize,exec,
eval return(redis.call('swapdb','1','0')) 0,dbsize,type hash,lrange list 0 -1,persist list,select 2,smembers hash
"""


def connect(port: int) -> Connection:
    connection = Connection(port, timeout=TIMEOUT_S)
    connection.call("QUORUM", "TIMEOUT", "60000")
    return connection


def lines(text: str) -> list[list[str]]:
    parts = text.replace("\n", "").replace("','", "'|'").split(",")
    return [part.replace("|", ",").split() for part in parts]


def contents(server: Connection) -> list[Any]:
    """Each key with its value, and whether it has a TTL."""
    reads = {"hash": "hgetall hash", "list": "lrange list 0 -1", "set": "sort set", "zset": "zrange zset 0 -1"}
    keys = sorted(key.decode() for key in plain(parse(server.call("KEYS", "*"))))
    values = [server.call(*reads.get(key, f"get {key}").split()) for key in keys]
    return [keys, values, [server.call("TTL", key) == b":-1\r\n" for key in keys]]


def migrations(sources: list[Connection], target_port: int) -> list[Any]:
    """The reply of each MIGRATE, and what source and target hold after it."""
    target = Connection(target_port, timeout=TIMEOUT_S)
    for words in lines("auth secret,flushall,select 3,set taken old"):
        target.call(*words)
    for words in lines(FILL):
        sources[0].call(*words)
    results = []
    for number, words in enumerate(lines(MIGRATIONS)):
        if KEYS[-1] in words:
            sources[0].call("MSET", *(word for key in KEYS[6:] for word in (key, key)))
        call = ["MIGRATE", "127.0.0.1", target_port, *("" if word == "_" else word for word in words[1:])]
        reply = sources[number % len(sources)].call(*call)
        # After a failed SELECT, Redis restores the key into database 0.
        results.append((words[:8], reply, contents(sources[0]), contents(target)))
    return results


def stalled(source: Connection, other: Connection, *change: str) -> list[tuple[str, Any, Any]]:
    """What a source does while its target does not answer. Each item: what, the expected value, and ours."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(TIMEOUT_S)
        port = str(listener.getsockname()[1]).encode()
        other.call("SET", "busy", "old")
        source.send(encode([b"MIGRATE", b"127.0.0.1", port, b"busy", b"0", b"60000"]))
        with listener.accept()[0] as target:
            target.settimeout(TIMEOUT_S)
            for request in b"SELECT", b"RESTORE":
                received = b""
                while request not in received:
                    received += target.recv(4096) or sys.exit("the source has closed its connection")
                if request == b"RESTORE":
                    other.call(*change)
                target.sendall(b"+OK\r\n")
            changed = source.read()
        if change[0] == "DEL":
            other.call("SET", "busy", "new")
        silent = source.call("MIGRATE", "127.0.0.1", port, "busy", 0, 50)
    return [
        ("a changed key", b"-TRYAGAIN", changed[:9]),
        ("a silent target", b"-IOERR er", silent[:9]),
        ("the key stays", b"$3\r\nnew\r\n", other.call("GET", "busy")),
    ]


def swaps(port: int) -> list[Any]:
    """The replies of SWAPS, and that of a client whose list comes from another database."""
    client, blocked = connect(port), connect(port)
    replies = [(words, client.call(*words)) for words in lines(FILL) + lines(SWAPS)]
    blocked.call("SELECT", 5)
    blocked.send(encode([b"BLPOP", b"list", b"0"]))
    while b"blocked_clients:1" not in client.call("INFO", "clients"):
        time.sleep(0.01)
    client.call("SWAPDB", 0, 5)
    return [*replies, blocked.read()]


def main() -> bool:
    options = arguments(__doc__).parse_args()
    with (
        started(options) as (oracle_port, ports),
        contextlib.closing(start_oracle(options.oracle)) as redis,
        contextlib.closing(start_ours(options.binary)) as node,
    ):
        checks: list[tuple[str, Any, Any]] = []
        ours = [connect(port) for port in ports]
        for target in redis, node:
            connect(target.port).call("CONFIG", "SET", "requirepass", "secret")
            wanted, got = migrations([connect(oracle_port)], target.port), migrations(ours, target.port)
            checks += [("MIGRATE", *pair) for pair in zip(wanted, got, strict=True)]
        for change in ("SET", "busy", "new"), ("DEL", "busy"):
            checks += stalled(ours[0], connect(ports[-1]), *change)
        if len(ports) == 1:
            checks += [("SWAPDB", *pair) for pair in zip(swaps(oracle_port), swaps(ports[0]), strict=True)]
        else:
            checks.append(("SWAPDB", True, b"not available on a cluster" in ours[0].call("SWAPDB", 0, 1)))
    failed = [check for check in checks if check[1] != check[2]]
    for what, expected, found in failed:
        print(f"DIFFERENCE: {what}\n  wanted: {expected}\n  ours:   {found}")
    print(f"{len(checks) - len(failed)} passed, {len(failed)} failed, 0 skipped")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
