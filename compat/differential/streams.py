#!/usr/bin/env python3
"""Sends random stream commands to Redis and to this server, and compares the replies in RESP2 and RESP3.

    streams.py --oracle PATH --binary target/debug/dynamo [--nodes 3] [--seed 7] [--sequences 60]

Times and the size of the radix tree are not compared. With Redis 7.0 as the oracle, neither is what 7.2 changed;
a later Redis or Valkey checks that too, but not what changed after 7.2.
Some sequences exchange DUMP payloads between the two servers.
"""

import random
import sys
import time
from typing import Any

sys.dont_write_bytecode = True

from pair import arguments, started  # noqa: E402
from resp import Connection, encode, parse  # noqa: E402

MAX = "18446744073709551615"
# Each word in capitals and braces is drawn from its usual values, and now and then from its odd ones.
WORDS = {
    "KEY": ("a,a,a,b", "text,nosuch"),
    "GROUP": ("g,g,g,h", "nogroup"),
    "CONSUMER": ("ann,bob,cleo", "dan"),
    "ID": ("0,1,1-1,2,2-1,3,3-1,4,5,6,7,8,9", f"x,-,+,1-,-1,1-2-3,007,+1,{MAX}-{MAX},{MAX}0,$,>,1-*"),
    "START": ("-,-,0,2,(2,3-1,(3-1", f"+,(,(-,x,({MAX}-{MAX}"),
    "END": ("+,+,4,(5,6-0,(6-0", "-,(+,x,(0-0"),
    "COUNT": (",,COUNT 1,COUNT 2,COUNT 100", "COUNT 0,COUNT -1,COUNT x,COUNT,COUNT 1 COUNT 2,FOO"),
    "FIELDS": ("f v,f 1,f -70000 g 007,a b a c", "f,f v g"),
    "TRIM": (
        "MAXLEN 3,MAXLEN = 5,MINID 2,MINID = 3-1,MAXLEN ~ 2,MAXLEN 0",
        "MAXLEN -1,MAXLEN x,MAXLEN,MINID x,MAXLEN 1 MINID 1,MAXLEN 1 LIMIT 1,LIMIT 1,LIMIT 0,MAXLEN ~ 1 LIMIT -1,"
        "MAXLEN ~,MAXLEN ~ 1 LIMIT 0",
    ),
    "READ": (",,,ENTRIESREAD 1", "ENTRIESREAD -1,ENTRIESREAD -2,ENTRIESREAD x,ENTRIESREAD,FOO"),
    "CLAIM": (
        ",,JUSTID,FORCE,FORCE JUSTID,RETRYCOUNT 7,IDLE 7200000,TIME 5,LASTID 4",
        "IDLE x,TIME x,RETRYCOUNT x,RETRYCOUNT -1,LASTID x,IDLE,FOO",
    ),
    "IDLE": ("0,0,3600000", "-1,x"),
    "SETID": (",,ENTRIESADDED 50,MAXDELETEDID 1", "ENTRIESADDED 0,ENTRIESADDED -1,MAXDELETEDID 99,FOO"),
    "FULL": (",FULL,FULL COUNT 2,FULL COUNT 0", "FULL COUNT -1,FULL COUNT x,FULL COUNT,FOO"),
}
TEMPLATES = {
    "XADD {KEY} {NEXT} {FIELDS}": 22,
    "XADD {KEY} {ID} {FIELDS}": 2,
    "XADD {KEY} NOMKSTREAM {TRIM} {NEXT} {FIELDS}": 3,
    "XTRIM {KEY} {TRIM}": 2,
    "XDEL {KEY} {ID} {ID}": 4,
    "XSETID {KEY} {ID} {SETID}": 2,
    "XLEN {KEY}": 1,
    "XRANGE {KEY} {START} {END} {COUNT}": 3,
    "XREVRANGE {KEY} {END} {START} {COUNT}": 3,
    "XREAD {COUNT} STREAMS {KEY} {KEY} {ID} {ID}": 3,
    "XREAD BLOCK 1 STREAMS {KEY} $": 1,
    "XREAD {COUNT} NOACK STREAMS {KEY} 0": 0.3,
    "XREAD BLOCK {IDLE}x STREAMS {KEY} 0": 0.3,
    "XGROUP CREATE {KEY} {GROUP} {ID} {READ}": 3,
    "XGROUP CREATE {KEY} {GROUP} $ MKSTREAM {READ}": 2,
    "XGROUP SETID {KEY} {GROUP} {ID} {READ}": 2,
    "XGROUP DESTROY {KEY} {GROUP}": 0.5,
    "XGROUP CREATECONSUMER {KEY} {GROUP} {CONSUMER}": 1,
    "XGROUP DELCONSUMER {KEY} {GROUP} {CONSUMER}": 1,
    "XREADGROUP GROUP {GROUP} {CONSUMER} {COUNT} STREAMS {KEY} >": 12,
    "XREADGROUP GROUP {GROUP} {CONSUMER} {COUNT} BLOCK 1 NOACK STREAMS {KEY} >": 2,
    "XREADGROUP GROUP {GROUP} {CONSUMER} {COUNT} STREAMS {KEY} {KEY} {ID} >": 4,
    "XACK {KEY} {GROUP} {ID} {ID} {ID}": 6,
    "XPENDING {KEY} {GROUP}": 3,
    "XPENDING {KEY} {GROUP} {START} {END} 3": 2,
    "XPENDING {KEY} {GROUP} IDLE {IDLE} {START} {END} 9 {CONSUMER}": 2,
    "XCLAIM {KEY} {GROUP} {CONSUMER} {IDLE} {ID} {ID} {CLAIM}": 6,
    "XAUTOCLAIM {KEY} {GROUP} {CONSUMER} {IDLE} {START} {COUNT}": 3,
    "XAUTOCLAIM {KEY} {GROUP} {CONSUMER} {IDLE} {START} COUNT 1 JUSTID": 1,
    "XINFO STREAM {KEY} {FULL}": 4,
    "XINFO GROUPS {KEY}": 4,
    "XINFO CONSUMERS {KEY} {GROUP}": 2,
    "COPY a b REPLACE": 1,
    "RENAME b a": 0.3,
    "DEL {KEY};SET text v": 0.3,
    "TYPE {KEY};OBJECT ENCODING {KEY};EXPIRE {KEY} 9000;PERSIST {KEY};LLEN {KEY};SORT {KEY}": 0.5,
    "MULTI;XADD a {NEXT} f v;XREAD BLOCK 0 STREAMS b $;XACK b g {ID};EXEC": 1,
    "EVAL return({redis.call('XADD','a','{NEXT}','f','v'),redis.call('XRANGE','b','-','+')}) 0": 1,
}
VARYING = {b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"inactive", b"seen-time", b"active-time"}
SINCE_7_2 = {b"inactive", b"active-time"}
CHANGED_AFTER_7_2 = {b"entries-read", b"lag"}


class Comparison:
    def __init__(self, oracle_port: int, ports: list[int], seed: int) -> None:
        self.ports = [[oracle_port] * len(ports), ports]
        self.random = random.Random(seed)
        self.passed = self.failed = 0
        self.history: list[str] = []
        self.pairs = [[Connection(port) for port in pair] for pair in zip(*self.ports, strict=True)]
        self.is_7_0 = b"redis_version:7.0." in self.pairs[0][0].call("INFO", "server")

    def meaning(self, node: Any, command: str, depth: int = 0) -> Any:
        """A reply with its types, without times."""
        if node.items is None:
            return node.kind, node.text
        items = []
        for before, item in zip([None, *node.items], node.items, strict=False):
            name = before.text if before else None
            if not {name, item.text} & (SINCE_7_2 if self.is_7_0 else CHANGED_AFTER_7_2):
                items.append(item.kind if name in VARYING else self.meaning(item, command, depth + 1))
        # A pending entry ends in a time and a count.
        if command in ("XPENDING", "XINFO") and depth and [item.kind for item in node.items[-2:]] == [":", ":"]:
            items[-2] = ":"
        return node.kind, items

    def compare(self, command: str, replies: list[bytes]) -> None:
        oracle, ours = (self.meaning(parse(reply), command) for reply in replies)
        if oracle == ours:
            self.passed += 1
            return
        self.failed += 1
        print("\nDIFFERENCE after", *self.history, f"redis: {replies[0]!r}", f"ours:  {replies[1]!r}", sep="\n  ")

    def run(self, lines: str) -> None:
        pair = self.random.choice(self.pairs)
        for line in lines.split(";"):
            self.history.append(line)
            words = line.split()
            self.compare(words[0], [server.call(*words) for server in pair])

    def draw(self, ms: int) -> str:
        line = self.random.choices(list(TEMPLATES), list(TEMPLATES.values()))[0]
        line = line.replace("{NEXT}", self.random.choice([f"{ms}-*", f"{ms}-*", f"{ms}"]))
        for name, (usual, odd) in WORDS.items():
            while "{" + name + "}" in line:
                values = odd if self.random.random() < 0.07 else usual
                line = line.replace("{" + name + "}", self.random.choice(values.split(",")), 1)
        return line

    def create_consumers(self, line: str) -> None:
        """Redis 7.2 creates a consumer at its first attempt, and 7.0 at its first success."""
        words = line.split()
        if words[0] in ("XCLAIM", "XAUTOCLAIM"):
            self.run(f"XGROUP CREATECONSUMER {' '.join(words[1:4])}")
        elif words[0] == "XREADGROUP":
            self.run(";".join(f"XGROUP CREATECONSUMER {key} {words[2]} {words[3]}" for key in "ab"))

    def exchange(self, key: str) -> None:
        """Each server restores the other's payload, and both go on from there."""
        pair = self.pairs[0]
        payloads = [parse(server.call("DUMP", key)).text for server in pair]
        if not payloads[0]:
            return
        self.history.append(f"(exchange the payloads of {key})")
        # A later oracle writes an RDB version that this server refuses.
        payloads = payloads[::-1] if self.is_7_0 else [payloads[1]] * 2
        both = zip(pair, payloads, strict=True)
        self.compare("RESTORE", [server.call("RESTORE", key, 0, payload, "REPLACE") for server, payload in both])
        self.run(f"XINFO STREAM {key} FULL COUNT 0")

    def begin(self, protocol: int) -> None:
        self.history = []
        for pair in self.pairs:
            for server in pair:
                server.call("HELLO", protocol)
        self.run("DEL a b nosuch;SET text v")

    def sequence(self, number: int) -> None:
        self.begin(2 + number % 2)
        failed = self.failed
        if number % 4:
            self.run("XGROUP CREATE a g 0 MKSTREAM;XGROUP CREATE b g 0 MKSTREAM")
        for step in range(80):
            line = self.draw(1 + step // 8)
            if self.is_7_0:
                self.create_consumers(line)
            elif line.startswith("EVAL") or (line.startswith("XREAD") and "+" in line.split()):
                continue
            self.run(line)
            if self.random.random() < 0.02:
                self.exchange(self.random.choice("ab"))
            if self.failed > failed:
                return

    def long_stream(self) -> None:
        """Approximate trimming removes whole nodes, and a payload has several."""
        self.begin(2)
        self.run(";".join(f"XADD a {n}-{n % 3} f{n % 7 // 6} {n}" for n in range(1, 651)))
        self.history = ["(650 entries)"]
        self.exchange("a")
        for trim in ("MAXLEN ~ 600", "MAXLEN ~ 0 LIMIT 99", "MAXLEN ~ 0 LIMIT 199", "MINID ~ 301", "MAXLEN ~ 120"):
            self.run(f"XTRIM a {trim};XRANGE a - + COUNT 1")
        self.run("XTRIM a MINID ~ 999;XINFO STREAM a")

    def blocked(self, read: str, writes: str) -> None:
        """A client blocks on the last node until another one writes."""
        self.begin(2)
        self.run("XADD a 1 f v;XGROUP CREATE a g $;XGROUP CREATECONSUMER a g ann")
        clients = [Connection(ports[-1], timeout=60) for ports in self.ports]
        for client, observer in zip(clients, self.pairs[-1], strict=True):
            identity = parse(client.call("CLIENT", "ID")).text
            client.send(encode(read.encode().split()))
            deadline = time.monotonic() + 60
            while b" flags=b " not in observer.call("CLIENT", "LIST", "ID", identity):
                assert time.monotonic() < deadline, f"{read} does not block"
                time.sleep(0.01)
        self.history.append(f"(another client) {read}")
        self.run(writes)
        self.compare("XREAD", [client.read() for client in clients])
        for client in clients:
            client.close()


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--sequences", type=int, default=60)
    options = parser.parse_args()
    with started(options) as (oracle_port, ports):
        comparison = Comparison(oracle_port, ports, options.seed)
        for number in range(options.sequences):
            if comparison.failed < 10:
                comparison.sequence(number)
        comparison.long_stream()
        comparison.blocked("XREAD BLOCK 0 STREAMS b a $ $", "XDEL a 1;XADD a 2 f w")
        comparison.blocked("XREAD BLOCK 0 STREAMS a b 5 0", "XADD a 2 f w;SET a text;DEL a;XADD a 6 f w")
        consume = "XREADGROUP GROUP g ann BLOCK 0 STREAMS a >"
        for writes in ["XADD a 2 f w"] + ([] if comparison.is_7_0 else ["DEL a", "SET a v", "XGROUP DESTROY a g"]):
            comparison.blocked(consume, writes)
    print(f"{comparison.passed} passed, {comparison.failed} failed, 0 skipped")
    return 1 if comparison.failed else 0


if __name__ == "__main__":
    sys.exit(main())
