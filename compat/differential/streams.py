#!/usr/bin/env python3
"""Sends random stream commands to Redis and to this server, and compares the replies in RESP2 and RESP3.

    streams.py --oracle PATH --binary target/debug/dynamo [--nodes 3] [--seed 7] [--sequences 60]

Times and the size of the radix tree are not compared. With Redis 7.0 as the oracle, neither is what has changed since.
Redis 8 checks that too, and the newer commands.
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
    "IDS": ("IDS 1 {ID},IDS 3 {ID} {ID} {ID}", "IDS 0 1,IDS 9 1,IDS 1 1 1"),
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
    "REFS": (",KEEPREF,DELREF,ACKED,ACKED", "ACKED DELREF,FOO"),
    "MODE": ("SILENT,FAIL,FATAL", "FOO"),
    "NACK": (",,FORCE,RETRYCOUNT 5", "RETRYCOUNT -1,RETRYCOUNT"),
    "IDMP": ("IDMP p 1,IDMP p 2,IDMP p 3,IDMP q 1,IDMPAUTO p", "IDMP p 1 IDMPAUTO p"),
    "WINDOW": ("IDMP-MAXSIZE 2,IDMP-MAXSIZE 3 IDMP-DURATION 900", ",IDMP-MAXSIZE 0,IDMP-DURATION x,FOO"),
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
NEWER = {
    "XDELEX {KEY} {REFS} {IDS}": 4,
    "XACKDEL {KEY} {GROUP} {REFS} {IDS}": 4,
    "XNACK {KEY} {GROUP} {MODE} {IDS} {NACK}": 5,
    "XTRIM {KEY} {TRIM} {REFS}": 3,
    "XADD {KEY} {REFS} {TRIM} {NEXT} f v": 3,
    "XREADGROUP GROUP {GROUP} {CONSUMER} {COUNT} CLAIM 900000000000 STREAMS {KEY} >": 4,
    "XREAD STREAMS {KEY} +": 1,
    "MULTI;XNACK a g FAIL IDS 1 2;XACKDEL b g ACKED IDS 2 1 2;EXEC": 1,
    "EVAL return({redis.pcall('XDELEX','a','DELREF','IDS',1,3),redis.pcall('XTRIM','b','MAXLEN',1,'ACKED')}) 0": 1,
}
IDEMPOTENT = {
    "XADD a {IDMP} * {FIELDS}": 9,
    "MULTI;XADD a {IDMP} MAXLEN 3 * f v;XLEN b;EXEC": 2,
    "XADD a {IDMP} {ID} f v": 0.5,
    "XCFGSET {KEY} {WINDOW}": 1,
    "XIDMPRECORD {KEY} r {CONSUMER} 9000000000000-1": 1,
    "RENAME a b;RENAME b a": 0.5,
    "XINFO STREAM a": 2,
}
REMOVALS = "DEL a,SET a v,XGROUP DESTROY a g,RENAME a b,XADD b 1 f v;RENAME b a,MOVE a 1,FLUSHALL,FLUSHDB,PEXPIRE a 1"
VARYING = {b"radix-tree-keys", b"radix-tree-nodes", b"idle", b"inactive", b"seen-time", b"active-time"}
CHANGED_AFTER_7_0 = {b"inactive", b"active-time", b"entries-read", b"lag"}
# This server omits these fields until a stream uses them.
UNUSED = {(b"idmp-duration", b"100"), (b"idmp-maxsize", b"100"), (b"nacked-count", b"0")}
UNUSED |= {(name, b"0") for name in (b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates")}


class Comparison:
    def __init__(self, oracle_port: int, ports: list[int], seed: int) -> None:
        self.ports = [[oracle_port] * len(ports), ports]
        self.random = random.Random(seed)
        self.passed = self.failed = 0
        self.history: list[str] = []
        self.pairs = [[Connection(port) for port in pair] for pair in zip(*self.ports, strict=True)]
        self.is_7_0 = b"redis_version:7.0." in self.pairs[0][0].call("INFO", "server")
        self.ignored = CHANGED_AFTER_7_0 if self.is_7_0 else {b"iids-duplicates"} if len(ports) > 1 else set()

    def meaning(self, node: Any, command: str, depth: int = 0) -> Any:
        """A reply with its types, without times."""
        if node.items is None:
            return node.kind, node.text
        items = []
        texts = [None, *(item.text for item in node.items), None]
        for name, item, following in zip(texts, node.items, texts[2:], strict=False):
            if not {name, item.text} & self.ignored and not {(name, item.text), (item.text, following)} & UNUSED:
                items.append(item.kind if name in VARYING else self.meaning(item, command, depth + 1))
        # A pending entry ends in a time and a count.
        has_times = command in ("XPENDING", "XINFO", "XREADGROUP")
        if has_times and depth and [item.kind for item in node.items[-2:]] == [":", ":"]:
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

    def draw(self, ms: int, templates: dict[str, float]) -> str:
        line = self.random.choices(list(templates), list(templates.values()))[0]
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
            line = self.draw(1 + step // 8, TEMPLATES if self.is_7_0 or number % 3 == 0 else TEMPLATES | NEWER)
            if self.is_7_0:
                if line.startswith("XREAD") and "+" in line.split():
                    continue
                self.create_consumers(line)
            self.run(line)
            # Our payloads have the format of Redis 7.0, which lacks released entries.
            if self.random.random() < 0.02 and (self.is_7_0 or number % 3 == 0):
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

    def producers(self) -> None:
        """A last ID in the future makes the generated IDs equal."""
        self.begin(2)
        self.run("XADD a 9000000000000 f v")
        failed = self.failed
        for _ in range(150):
            if self.failed == failed:
                self.run(self.draw(0, IDEMPOTENT))

    def blocks(self, entries: int, size: int) -> None:
        """Approximate trimming follows both limits of a block."""
        self.begin(2)
        for pair in self.pairs:
            for server in pair:
                server.call("CONFIG", "SET", "stream-node-max-entries", entries, "stream-node-max-bytes", size)
        for n in range(1, 120):
            self.history = [f"(blocks of {entries} entries and {size} bytes)"]
            value = self.random.choice(["7", "70000", "x" * self.random.randrange(1, 900)])
            self.run(f"XADD a MAXLEN ~ 5 {n * 50}-{n % 3} f{n % 5 // 4} {value};XLEN a")
            if n % 17 == 0:
                self.run(f"XTRIM a MAXLEN {n % 5}")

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
        for writes in ["XADD a 2 f w"] + ([] if comparison.is_7_0 else REMOVALS.split(",")):
            comparison.blocked(consume, writes)
        if not comparison.is_7_0:
            comparison.blocked("XREAD BLOCK 0 STREAMS b +", "XADD b 2 f w")
            comparison.run("XGROUP CREATE b g 0;XREADGROUP GROUP g bob STREAMS b >")
            comparison.run("XREADGROUP GROUP g ann BLOCK 0 CLAIM 100 STREAMS b >")
            comparison.producers()
            for limits in (100, 4096), (7, 0), (0, 300):
                comparison.blocks(*limits)
    print(f"{comparison.passed} passed, {comparison.failed} failed, 0 skipped")
    return 1 if comparison.failed else 0


if __name__ == "__main__":
    sys.exit(main())
