#!/usr/bin/env python3
"""Gives random rules to a user on Redis 7.0 and on this server, and compares what that user may do.

    acl.py --oracle PATH --binary target/debug/dynamo [--nodes 3] [--seed 7] [--users 60]

Redis 7.2 reworded the denials, so those are compared by reason and, where both name it, by object.
"""

import random
import re
import sys
import time
from typing import Any

sys.dont_write_bytecode = True

from command_table import CALLS, plain, table  # noqa: E402
from pair import arguments, started  # noqa: E402
from resp import Connection, parse  # noqa: E402

HASH = "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"  # Of the password "a".
PERMISSIONS = """
allkeys resetkeys resetkeys ~a ~b ~d ~[ab] ~? ~k* ~z %R~a %R~b %W~a %W~b %W~d %RW~g %R~* %w~* allchannels resetchannels
&a &a* &b +@all +@all -@all allcommands nocommands +@read +@write -@write +@string -@list +@set -@dangerous +@scripting
-@fast +@slow +@pubsub +@transaction +@connection -@keyspace +@stream +get -get +SET -del +eval +sort +config -config
+config|get -config|set -object +object|encoding +select|0 -select +publish
""".split()
ACCOUNT = f"on on off nopass resetpass >a >b <a <b #{HASH} !{HASH} reset clearselectors skip-sanitize-payload".split()
INVALID = "+nope -@nope +config|nope -get|a +get| +config|get|a %X~a %RR~a #zz (on) (~a nonsense".split()
PROBES = [
    *CALLS.strip().splitlines(),
    *"publish a m,publish ab m,subscribe a b,spublish a m,ssubscribe a b".split(","),
    *"psubscribe a*,psubscribe ab*,unsubscribe c,select 0,select 1".split(","),
]
# These change no state that the two servers could disagree on, apart from the keys.
RUNS = """
set a 1,set b 2 get,get a,mget a b,incr a,append b 1,exists a b,del a d,rename a d,copy b d,strlen b,lpush k 1,
lmove k z left left,sort k store z,sort k by w*,sort_ro k get #,blpop k z 0.001,publish a m,publish b m,acl whoami,
eval return(redis.call('get',KEYS[1])) 1 a,eval return(redis.call('set',ARGV[1],1)) 1 a b,
eval return(redis.pcall('publish','a','m')) 0,eval return(redis.acl_check_cmd('get','b')) 1 a,
multi;set a 3;get b;exec,watch a;unwatch,auth u a,auth u b,auth nobody a
""".replace("\n", "").split(",")
# READONLY and READWRITE choose quorums here.
DIFFERENT = {"readonly", "readwrite"}


def meaning(raw: bytes) -> Any:
    """A reply as values, without the differences in wording."""
    return reworded(plain(parse(raw)))


def reworded(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return [reworded(item) for item in value]
    if not isinstance(value, bytes):
        return value
    text = re.sub(rb"([Tt]his user|User \w+) has no", b"has no", value)
    text = re.sub(rb"modifier '([<>#!]).*?'", rb"modifier '\1'", text)
    text = re.sub(rb"(has no|No) permissions to access (one of the|a) (key|channel).*", rb"denied \3", text)
    if re.match(rb"ERR (The user executing the script|ACL failure in script)", text):
        return b"script denied " + next(word for word in (b"key", b"channel", b"command") if word in text)
    return text


class Comparison:
    def __init__(self, oracle_port: int, ports: list[int], seed: int) -> None:
        self.oracle_port, self.ports, self.random = oracle_port, ports, random.Random(seed)
        self.admins = [Connection(oracle_port), Connection(ports[0], timeout=60)]
        self.nodes = [Connection(port, timeout=60) for port in ports]
        self.history: list[str] = []
        self.permissions = PERMISSIONS
        self.passed = self.failed = 0
        oracle, ours = (table(admin) for admin in self.admins)
        # The number of words that both accept: COMMAND GETKEYS needs one fewer since Redis 7.2.
        names = sorted(oracle.keys() & ours.keys() - DIFFERENT)
        self.common = {name: max(abs(int(one[name][1].text)) for one in (oracle, ours)) for name in names}

    def compare(self, what: str, oracle: Any, ours: Any) -> None:
        if oracle == ours:
            self.passed += 1
            return
        self.failed += 1
        print(f"\nDIFFERENCE: {what}\n  after: {'; '.join(self.history)}\n  redis: {oracle!r}\n  ours:  {ours!r}")

    def both(self, pair: list[Connection], *words: str) -> Any:
        oracle, ours = (meaning(one.call(*words)) for one in pair)
        self.compare(" ".join(words), oracle, ours)
        return oracle

    def rule(self) -> list[str]:
        draw = self.random.random()
        if draw < 0.04:
            return [self.random.choice(INVALID)]
        if draw < 0.2:
            return [self.random.choice(ACCOUNT)]
        if draw < 0.3:
            selector = f"({' '.join(self.random.choices(self.permissions, k=4))})"
            return self.random.choice([[selector], selector.split()])
        return [self.random.choice(self.permissions)]

    def set_user(self, *rules: str) -> None:
        self.history.append(" ".join(rules))
        self.both(self.admins, "ACL", "SETUSER", "u", *rules)
        deadline = time.monotonic() + 60
        while len({node.call("ACL", "LIST") for node in self.nodes}) > 1 and time.monotonic() < deadline:
            time.sleep(0.01)

    def categories(self) -> None:
        for category in plain(parse(self.admins[0].call("ACL", "CAT"))):
            members = (plain(parse(admin.call("ACL", "CAT", category))) for admin in self.admins)
            oracle, ours = (sorted(name for name in names if name.decode() in self.common) for names in members)
            self.compare(f"ACL CAT {category.decode()}", oracle, ours)
        for line in "CAT nope,CAT a b,GENPASS 0,GENPASS x,LOG x,LOG -1,DELUSER default,GETUSER x".split(","):
            self.both(self.admins, "ACL", *line.split())
        for line in ("nobody get a", "default nope", "default get", "default config nope"):
            self.both(self.admins, "ACL", "DRYRUN", *line.split())

    def user(self) -> None:
        self.history = []
        # These two together are `allkeys` here, and not in Redis (docs/users.md), so each user gets at most one.
        left_out = self.random.choice(["%R~*", "%w~*"])
        self.permissions = [rule for rule in PERMISSIONS if rule != left_out]
        self.both(self.admins, "ACL", "DELUSER", "u")
        self.set_user(*self.random.choice([["+@all"], ["+@all", "~a"], ["allkeys"], []]))
        for _ in range(4):
            self.set_user(*(word for _ in range(3) for word in self.rule()))
        # Redis 7.0 rewrites the rules about commands. 7.2 keeps them as they were given.
        shown = (one.call("ACL", "GETUSER", "u") for one in self.admins)
        self.compare("ACL GETUSER", *(re.sub(rb"\$\d+\r\n[+-]@all.*\r\n", b"$0\r\n\r\n", raw) for raw in shown))
        for call in self.random.sample(PROBES, 40):
            if call != "zunionstore d 0 a b":  # Redis finds no key in this invalid call, and this server finds d.
                self.both(self.admins, "ACL", "DRYRUN", "u", *call.split())
        for name, arity in self.random.sample(sorted(self.common.items()), 40):
            words = name.split("|")
            words += ["1"] * (arity - len(words))
            answers = (one.call("ACL", "DRYRUN", "u", *words) for one in self.admins)
            self.compare(f"may run {name}", *(b"to run the" in answer for answer in answers))
        self.run_as_user()

    def run_as_user(self) -> None:
        self.set_user("on", ">pw", "+multi", "+exec")
        self.both(self.admins, "FLUSHALL")
        for admin in [self.admins[0], *self.nodes]:
            admin.call("ACL", "LOG", "RESET")
        pair = [Connection(self.oracle_port), Connection(self.random.choice(self.ports), timeout=60)]
        self.both(pair, "AUTH", "u", "pw")
        for run in self.random.choices(RUNS, k=30):
            for line in run.split(";"):
                self.both(pair, *line.split())
        for one in pair:
            one.close()
        self.compare("ACL LOG", denials(self.admins[:1]), denials(self.nodes))


def denials(servers: list[Connection]) -> set[tuple[bytes, ...]]:
    entries = [entry for server in servers for entry in parse(server.call("ACL", "LOG", 100)).items]
    fields = [{name.text: value.text for name, value in entry.pairs()} for entry in entries]
    return {tuple(entry[name] for name in (b"reason", b"context", b"object", b"username")) for entry in fields}


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--users", type=int, default=60, help="random users to compare")
    options = parser.parse_args()
    with started(options) as (oracle_port, ports):
        comparison = Comparison(oracle_port, ports, options.seed)
        comparison.categories()
        for _ in range(options.users):
            if comparison.failed < 20:
                comparison.user()
    print(f"{comparison.passed} passed, {comparison.failed} failed, 0 skipped")
    return 1 if comparison.failed else 0


if __name__ == "__main__":
    sys.exit(main())
