#!/usr/bin/env python3
"""Compares the TTLs of hash fields with those of Redis 8: errors, random commands, and keyspace notifications."""

import random
import sys
import time
from collections import defaultdict
from typing import Any

import notifications
from command_table import plain
from pair import arguments, started
from resp import Connection, parse

TIMEOUT_S = 120
KEYS = ["h1", "h2", "h3"]
FIELDS = ["a", "b", "c", "d"]
# Unix times in the year 2100, so that no reply depends on the clock.
FAR_S = 4_102_444_800

FIXED = """
hexpire s x fields 2 a,hexpire h x fields 1 a,hexpire h -1 fields 1 a,hexpire h 9999999999999999 fields 1 a,
hpexpireat h 70368744177663 fields 1 a,hpexpireat h 70368744177664 fields 1 a,hexpire h 9000 nx xx fields 1 a,
hexpire h 9000 nx nx fields 2 a b,hpexpire h 9000000 fields 1 c nx,hexpire h 9 fields 1 a b,hexpire h 9 fields 2 a,
hexpire h 9 fields 0 a,hexpire h 9 fields x a,hexpire h 9 nx nx nx,hexpire h 9 nx fields 1,
hexpire h 9 fields 1 a fields 1 b,hexpire none 9 fields 2 a b,httl s fields 2 a,httl h foo 1 a,httl h fields 0 a,
httl h fields 2 a,httl none fields 1 a,hpttl h fields 2 d x,hpersist h foo 1 a,hpersist s fields 2 a,
hgetdel h fields 1 a b,hgetdel s fields 2 a,hgetex s ex x fields 2 a,hgetex h ex x fields 1 a,
hgetex h ex 99999999999999 fields 1 a,hgetex h persist ex 1 fields 1 a,hgetex h fields 1 a ex,
hgetex h keepttl fields 1 a,hgetex h ex 1 fields,hgetex h ex 1 fields 1,hgetex h fields 0 a,hgetex h ex 1 ex,
hgetex h fields 1 a px 9000000,hgetex h fields 1 a fields 1 b,hsetex s ex x fields 1 a 1,hsetex s fields 1 a 1,
hsetex h fnx fxx fields 1 a 1,hsetex h keepttl ex 1 fields 1 a 1,hsetex h persist fields 1 a 1,hsetex h fields 2 a 1,
hsetex h fields 1 a 1 b,hsetex h fields 1 a 1 ex,hsetex h fnx ex 5 fields,hsetex h ex -1 fields 1 a 1,
hsetex h fields 1 fields fields ex 9000,hgetex h fields 1 fields
"""

EVENTS = """
hset n a 1 b 2 c 3 d 4 e 5 f 6,hexpire n 9000 fields 2 a x,hexpire n 9000 nx fields 1 a,hpersist n fields 1 a,
hpersist n fields 1 a,hexpire n 0 fields 1 a,hgetex n fields 1 b,hgetex n ex 9000 fields 1 b,
hgetex n persist fields 1 b,hgetex n persist fields 1 b,hgetex n pxat 1 fields 1 b,hsetex n fields 1 a 1,
hsetex n ex 9000 fields 1 a 1,hsetex n keepttl fields 1 a 2,hsetex n fnx fields 1 a 3,hsetex n pxat 1 fields 1 a 4,
hgetdel n fields 1 x,hgetdel n fields 4 c d e f,multi;hsetex o ex 9000 fields 1 a 1;hsetex p fields 1 a 1;exec
"""


def random_command(rng: random.Random) -> str:
    """A command whose reply does not depend on the clock."""
    key, other = rng.sample(KEYS, 2)
    names = rng.choices(FIELDS, k=rng.randint(1, 3))
    field, number = names[0], rng.randint(1, 9)
    fields = f"fields {len(names)} {' '.join(names)}"
    pairs = f"fields {len(set(names))} {' '.join(f'{name} {number}' for name in sorted(set(names)))}"
    seconds = rng.choice([1, FAR_S, FAR_S + 1, FAR_S + 2, FAR_S + 3])
    millis = seconds * 1000 + rng.choice([0, 1, 999])
    condition = rng.choice(["", "", "nx", "xx", "gt", "lt"])
    expiry = [f"exat {seconds}", f"pxat {millis}", ""]
    return rng.choice([
        f"hset {key} {field} {number}",
        f"hset {key} a 1 b 2 c 3",
        f"hsetnx {key} {field} {number}",
        f"hincrby {key} {field} {number}",
        f"hincrbyfloat {key} {field} {number}",
        f"hdel {key} {field}",
        f"hexpireat {key} {seconds} {condition} {fields}",
        f"hpexpireat {key} {millis} {condition} {fields}",
        f"hpersist {key} {fields}",
        f"hexpiretime {key} {fields}",
        f"hgetex {key} {rng.choice([*expiry, 'persist'])} {fields}",
        f"hsetex {key} {rng.choice(['', '', 'fnx', 'fxx'])} {rng.choice([*expiry, 'keepttl'])} {pairs}",
        f"hgetdel {key} {fields}",
        f"hstrlen {key} {field}",
        f"hlen {key}",
        f"rename {key} {other}",
        f"copy {key} {other} replace",
        f"sort order by h*->{field} get # get h*->{field}",
    ])


class Comparison:
    """Redis, and a connection to each of our nodes."""

    def __init__(self, oracle_port: int, ports: list[int], rng: random.Random) -> None:
        self.redis = Connection(oracle_port, timeout=TIMEOUT_S)
        self.ours = [Connection(port, timeout=TIMEOUT_S) for port in ports]
        for connection in self.ours:
            connection.call("QUORUM", "TIMEOUT", "60000")
        self.rng = rng
        self.history: list[str] = []
        self.passed = self.failed = 0

    def expect(self, what: str, wanted: object, got: object) -> None:
        if wanted == got:
            self.passed += 1
            return
        self.failed += 1
        print(f"DIFFERENCE: {what}\n  after: {self.history[-12:]}\n  redis: {wanted}\n  ours:  {got}")

    def run(self, *lines: str, is_unordered: bool = False) -> None:
        """Sends commands to Redis and to one of our nodes."""
        ours = self.rng.choice(self.ours)
        for line in lines:
            wanted, got = (server.call(*line.split()) for server in (self.redis, ours))
            if is_unordered:
                wanted, got = (sorted(reply.split(b"\r\n")) for reply in (wanted, got))
            self.expect(line, wanted, got)

    def step(self) -> None:
        """One write: alone, in a transaction, in a script, or one that makes a field expire."""
        rng = self.rng
        key, form = rng.choice(KEYS), rng.randrange(10)
        lines = [random_command(rng)]
        if form == 0:
            lines = ["multi", *(random_command(rng) for _ in range(4)), "exec"]
        elif form == 1:
            lines = ["eval return{redis.pcall(unpack(ARGV))} 0 " + lines[0]]
        elif form == 2:
            lines = [f"hpexpire {key} 1 fields 1 {rng.choice(FIELDS)}"]
        self.run(*lines)
        self.history += lines
        if form == 2:
            time.sleep(0.003)
            # Redis counts an expired field until something has looked at it.
            self.redis.call("HMGET", key, *FIELDS)
        self.run(f"hpexpiretime {key} fields 4 {' '.join(FIELDS)}", f"hlen {key}", f"exists {key}")
        listing = rng.choice([f"hgetall {key}", f"hscan {key} 0", f"hrandfield {key} 9 withvalues"])
        self.run(listing, is_unordered=True)

    def expiry_events(self, port: int) -> None:
        """Fields that no command touches expire with `hexpired`, and the last with `del`."""
        subscriber = notifications.subscribe(port)
        heard: defaultdict[Any, list[bytes]] = defaultdict(list)
        self.ours[-1].call("HSET", "brief", "a", "1", "b", "2")
        for field, count in ("a", 3), ("b", 3):
            self.ours[-1].call("HPEXPIRE", "brief", "1", "FIELDS", "1", field)
            notifications.hear(subscriber, heard, 2 * count)
        wanted = [b"hset", b"hexpire", b"hexpired", b"hexpire", b"hexpired", b"del"]
        self.expect("events of expiry", sorted(wanted), sorted(heard[b"__keyspace@0__", b"brief"]))
        self.expect("TYPE", b"none", plain(parse(self.ours[0].call("TYPE", "brief"))))


def main() -> bool:
    parser = arguments(__doc__)
    parser.add_argument("--steps", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with started(options) as (oracle_port, ports):
        both = Comparison(oracle_port, ports, random.Random(options.seed))
        both.failed += notifications.compare(oracle_port, ports, "KEA", EVENTS)
        both.expiry_events(ports[0])
        both.run("config set notify-keyspace-events K", "hset h a 1 b 2 c 3 d 4", "set s 1", "rpush order 3 1 2")
        both.run(*notifications.split(FIXED))
        for _ in range(options.steps):
            both.step()
            if both.failed:
                break
    print(f"{both.passed} passed, {both.failed} failed, 0 skipped")
    return both.failed > 0


if __name__ == "__main__":
    sys.exit(main())
