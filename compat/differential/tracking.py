#!/usr/bin/env python3
"""Compares the replies and pushes of client-side caching with Redis's, and what aborts a WATCH.

On one node every push must have the same bytes. On a cluster the writes go through all nodes, and each step must
invalidate the same keys. An overloaded cluster may invalidate more, so a scenario that differs is repeated.
"""

import re
import sys
import time

from pair import arguments, started
from resp import Connection, parse

TIMEOUT_S = 120
RETRY_S = 90
# A step is a connection and its command. T speaks RESP3, R RESP2, S subscribes, W writes. $X is the ID of X.
SCENARIOS = {
    "options": """
        T client tracking maybe; T client tracking on foo; T client tracking on redirect; T client tracking on prefix a
        T client tracking on redirect x; T client tracking on redirect 999999; T client tracking on bcast optin
        T client tracking on redirect $S redirect $S; T client tracking on optin optout; T client caching yes
        T client getredir; T client trackinginfo; T client tracking on bcast prefix ab prefix a
        T client tracking on bcast prefix b prefix a noloop; T client tracking on bcast prefix bc; T client tracking on
        T client trackinginfo; T client info; T client tracking off; T client tracking on optin; T client caching no
        T client caching maybe; T client tracking on optout; T client tracking on bcast; T client caching yes
        T client trackinginfo; T client getredir; T client tracking on redirect $S; T client getredir; T client info
        R client tracking on optout; R client caching yes; R client caching no; R client trackinginfo; R reset
        R client trackinginfo; R client info; T info clients stats""",
    "reads": """
        W set a 1; T client tracking on; T get a; W set a 2; W set a 3; T mget a b c; T info clients stats
        W mset a 1 b 2; W del c; W set c 1; T hgetall h; W hset h f 1; T lrange l 0 -1; W rpush l 1; T exists l
        W rename l m; T get a; W expire a 900; T ttl a; T incr a; T getset a 5; W set a 6; T get a; W select 1
        W set a 1; W select 0; W sadd s 1; T scard s; W sadd s 1; W sadd s 2; T get a; W flushdb; W set a 1; T get a
        T client tracking off; W set a 2""",
    "expiry": "T client tracking on; W set e 1 px 700; T get e; W sleep; T get e",
    "expiry on read": "T client tracking on; W set e 1 px 300; T poll e; W sleep; W set e 2",
    "own expiry": """
        T client tracking on noloop; T set e 1 px 700; T get e; W sleep; T client tracking off
        T client tracking on bcast noloop; T set e 1 px 700; W sleep; T set e 1; T pexpire e -1""",
    "choice": """
        T client tracking on optin; T get a; T client caching yes; T client id; T mget b c; T get d
        W mset a 1 b 1 c 1 d 1; T client caching yes; T multi; T get a; T get b; T exec; T get c; W mset a 2 b 2 c 2
        T client tracking off; T client tracking on optout; T client caching no; T get a; T get b; W mset a 3 b 3""",
    "transactions": """
        T client tracking on; T multi; T get a; T strlen b; T exec; W multi; W set a 1; W set b 1; W exec
        T multi; T get a; T discard; W set a 2; T eval return(redis.call('get',KEYS[1])) 1 a; W set a 3
        T eval_ro return(redis.call('mget',KEYS[1],KEYS[2])) 2 a b; W eval redis.call('set',ARGV[1],1) 0 b
        W incr a""",
    "noloop": """
        T client tracking on noloop; T mget a b c d; T set a 1; T set b 1; T set c 1; W set d 1; T client tracking off
        T client tracking on bcast noloop; T mset {t}a 1 {t}b 1; T multi; T incr a; T exec; W set a 2""",
    "noloop across partitions": "T client tracking on bcast noloop; T mset a 1 b 1 c 1 d 1; W set a 2",
    "after noloop": """
        T client tracking on noloop; T mget a b; T set a 1; T set b 1; T get b; W set b 2; W set a 2; W set a 3""",
    "groups": """
        W xadd s 1 f v; T client tracking on; T xlen s; W xgroup create s g 0; W xreadgroup group g c streams s >
        W xclaim s g d 0 1; W xautoclaim s g c 0 0; W xack s g 1; W xgroup setid s g 0; W xgroup destroy s g
        W xadd s 2 f v""",
    "broadcast": """
        T client tracking on bcast prefix user: prefix job:; T info clients stats; W set user:1 a; W set other 1
        W mset user:2 a job:1 b user:1 c; W del user:2 nosuch; T set job:1 c; W flushall; T client tracking off
        T client tracking on bcast; W lpush any 1""",
    "redirect": """
        R client tracking on redirect $S; R get a; W set a 1; S subscribe __redis__:invalidate; R get a; W set a 2
        R get a; R set a 3; W flushall; R client tracking on redirect $T; R get a; W set a 4; R client tracking on
        R get a; W set a 5; T client tracking on redirect $S; T get a; S close; W set a 6; T client trackinginfo
        T client info""",
    "limit": """
        T config set tracking-table-max-keys 1; T client tracking on; T get a; T get a; T info clients stats
        T config get tracking-table-max-keys; T config set tracking-table-max-keys 1000000""",
    "watch": """
        W sadd s a; W zadd z 1 a; T watch s z; W sadd s a; W zadd z 1 a; W multi; W sadd s a; W set other 1; W exec
        T multi; T set a 1; T exec; T watch s z; W sadd s a; W zadd z 2 a; T multi; T set a 2; T exec""",
}
# A cluster sends more invalidations in these (docs/internals/pubsub.md#client-side-caching).
SINGLE_NODE = {"own expiry", "expiry on read", "groups", "after noloop", "noloop across partitions"}
# Redis stops tracking a key after a NOLOOP write, so the writer's cache goes stale. We must send this extra push.
EXTRA = {("after noloop", "W set a 2"): [("T", b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n")]}


class Side:
    """The connections to one server or cluster."""

    def __init__(self, ports: list[int]) -> None:
        self.writers = [self.connect(port) for port in ports]
        self.writers[0].call("FLUSHALL")
        self.named = {name: self.connect(ports[0]) for name in "TRS"}
        self.named["T"].call("HELLO", 3)
        self.ids = {name: one.call("CLIENT", "ID")[1:-2].decode() for name, one in self.named.items()}
        self.pushes: list[tuple[str, bytes]] = []
        self.markers = self.one_key_per_seat() if len(ports) > 1 else {b"marker:0"}
        self.observer = self.connect(ports[0])
        self.observer.call("HELLO", 3)
        self.observer.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "marker:")
        self.helper = self.connect(ports[0])
        self.turn, self.in_multi, self.queueing = 0, False, ""

    @staticmethod
    def connect(port: int) -> Connection:
        connection = Connection(port, timeout=TIMEOUT_S)
        connection.call("QUORUM", "TIMEOUT", "60000")
        return connection

    def one_key_per_seat(self) -> set[bytes]:
        keys = {}
        for number in range(60):
            key = b"marker:%d" % number
            reply = parse(self.writers[0].call("RING", "OWNERS", key))
            keys[reply.items[0].raw] = key
        return set(keys.values())

    def call(self, name: str, *words: str) -> bytes:
        connection = self.named[name]
        reply: bytes = connection.call(*words)
        while reply.startswith((b">", b"*3\r\n$7\r\nmessage")):
            self.pushes.append((name, reply))
            reply = connection.read()
        return reply

    def write(self, words: list[str]) -> bytes:
        if words[0] == "sleep":
            time.sleep(1.2)
            return b""
        self.turn += not self.in_multi
        self.in_multi = words[0] == "multi" or (self.in_multi and words[0] != "exec")
        chosen = self.writers if words[0] == "select" else [self.writers[self.turn % len(self.writers)]]
        return [bytes(one.call(*words)) for one in chosen].pop()

    def settle(self) -> None:
        """Waits until every earlier write has reached the tracking clients' node, and collects their pushes."""
        waiting: set[bytes] = set()
        is_due = True
        while is_due or waiting:
            if is_due:
                waiting = set(self.markers)
                for key in waiting:
                    self.helper.call("SET", key, 1)
            keys = parse(self.observer.read()).items[1]
            # A null invalidation can stand for the markers.
            is_due = keys.items is None
            waiting -= {key.text for key in keys.items or []}
        # A push can follow the first reply. T may hold pushes for S, and R for both.
        for name in "RRTTSS":
            if not self.named[name].closed and name not in self.queueing:
                # Unlike PING, this does not use up CLIENT CACHING.
                self.call(name, *(["PING"] if name == "S" else ["CLIENT", "GETNAME"]))

    def step(self, name: str, words: list[str]) -> bytes:
        words = [self.ids[word[1]] if word[0] == "$" else word for word in words]
        if name == "W":
            return self.write(words)
        if words[0] in ("multi", "exec", "discard"):
            self.queueing = name if words[0] == "multi" else ""
        if words[0] == "poll":
            while (reply := self.call(name, "GET", words[1])).startswith(b"$"):
                time.sleep(0.001)
            return reply
        if words != ["close"]:
            return self.call(name, *words)
        self.named[name].close()
        while b"id=" in self.helper.call("CLIENT", "LIST", "ID", self.ids[name]):
            time.sleep(0.01)
        return b""

    def close(self) -> None:
        for connection in [*self.writers, *self.named.values(), self.observer, self.helper]:
            connection.close()


def stable(reply: bytes, ids: dict[str, str]) -> bytes:
    """A reply without IDs, and of INFO and CLIENT INFO only the fields of tracking."""
    if b"tracking_clients" in reply or b"redir=" in reply:
        reply = b" ".join(re.findall(rb"tracking_\w+:\d+|flags=\w+|redir=\S+", reply))
    for name, number in ids.items():
        reply = re.sub(rb"(redir=|^:|redirect\r\n:|broken\r\n:)%s\b" % number.encode(), rb"\1" + name.encode(), reply)
    return reply


def invalidated(pushes: list[tuple[str, bytes]], ids: dict[str, str], is_exact: bool) -> list[object]:
    """The pushes without those for the markers. Unless they are to be exact, each key by itself, and sorted."""
    pushes = [(name, stable(push, ids)) for name, push in pushes if b"marker:" not in push]
    if is_exact:
        return list(pushes)
    keys, others = [], set()
    for name, push in pushes:
        items = parse(push).items[-1].items if b"invalidate" in push else None
        keys += [(name, key.text) for key in items or []]
        # Every node reports a flush.
        others |= set() if items else {(name, push)}
    return [*sorted(keys), *sorted(others)]


def run(ports: list[int], steps: list[str], is_exact: bool) -> list[tuple[bytes, list[object]]]:
    side = Side(ports)
    outcomes: list[tuple[bytes, list[object]]] = []
    for name, *words in map(str.split, steps):
        reply = side.step(name, words)
        side.settle()
        if name != "W" and words[:2] not in (["client", "getredir"], ["client", "id"]) and reply.startswith(b":"):
            reply = b"integer " + reply
        shown = reply if name == "W" else stable(reply, side.ids)
        outcomes.append((shown, invalidated(side.pushes, side.ids, is_exact)))
        side.pushes.clear()
    side.close()
    return outcomes


def compare(oracle_port: int, ports: list[int], scenario: str) -> bool:
    steps = [step for step in re.split(r"[;\n]", SCENARIOS[scenario]) if step.strip()]
    deadline = time.monotonic() + RETRY_S
    while True:
        wanted, got = (run(side, steps, len(ports) == 1) for side in ([oracle_port], ports))
        for step, (_, pushes) in zip(steps, wanted, strict=True):
            pushes.extend(EXTRA.get((scenario, step.strip()), []))
        differences = [one for one in zip(steps, wanted, got, strict=True) if one[1] != one[2]]
        for step, theirs, ours in differences:
            print(f"DIFFERENCE: {scenario}: {step.strip()}\n  redis: {theirs}\n  ours:  {ours}", flush=True)
        if not differences or time.monotonic() > deadline:
            return not differences


def main() -> bool:
    options = arguments(__doc__).parse_args()
    with started(options) as (oracle_port, ports):
        scenarios = [name for name in SCENARIOS if len(ports) == 1 or name not in SINGLE_NODE]
        passed = [compare(oracle_port, ports, scenario) for scenario in scenarios]
    print(f"{passed.count(True)} passed, {passed.count(False)} failed, 0 skipped")
    return not all(passed)


if __name__ == "__main__":
    sys.exit(main())
