#!/usr/bin/env python3
"""Compares the commands and options added after Redis 7.2 with a current Redis or Valkey.

Random calls go through random nodes: alone, in a transaction across partitions, or in a script. The oracle's COMMAND
DOCS must have nothing that is missing both from ours and from the compatibility page.
"""

import random
import re
import sys
from pathlib import Path

from command_table import plain
from pair import arguments, started
from resp import Connection, parse

PAGE = Path(__file__).resolve().parents[2] / "docs/compatibility.md"
BOTH = """
SET K V IFEQ V;SET K V IFEQ;SET K V;SET K V;DEL K;RPUSH K V;HSET h V V;HSCAN h 0 NOVALUES;ZADD z N V N M;SADD s I I I
ZSCAN z 0 COUNT 1;SSCAN s 0 COUNT 1 MATCH *1*;ZSCAN z 0 NOVALUES;DEL h z s"""
REDIS = """
SET K V C;SET K V C T;SET K V IFNE V GET;SET K V NX C;DELEX K;DELEX K C;DELEX K V;DELEX K V V;DIGEST K;SET K I;SET K M
BITOP B K K;BITOP B K K K K;ZUNION 2 z s AGGREGATE COUNT WITHSCORES;ZINTER 2 z z WEIGHTS 2 N AGGREGATE COUNT WITHSCORES
INCREX K;INCREX K X X;INCREX K BYINT I X X;INCREX K BYINT I LBOUND I UBOUND I X;INCREX K BYFLOAT F X
INCREX K BYFLOAT F UBOUND F SATURATE;INCREX K BYFLOAT F LBOUND F X;INCREX K T ENX"""
VALKEY = """
SET K V IFEQ V O;SET K V O IFEQ V O;DELIFEQ K V;DELIFEQ K;MSETEX 1 K V O;MSETEX 2 K V K V;MSETEX 2 K V K V O O
MSETEX N K V K V;ZSCAN z 0 NOSCORES;HSETEX h E FIELDS 1 V V;GEOADD g P M;GEOSEARCH g BYPOLYGON N P P P ASC
GEOSEARCH g BYPOLYGON 4 P P P P WITHDIST DESC;GEOSEARCHSTORE near g BYPOLYGON 3 P P P"""
WORDS = {
    "K": "a,b,c",
    "V": "1,2",
    "M": "ann,bob,cleo,dan,eve,frederick,g,h,i,j",
    "N": "0,-1,1,3,x",
    "I": "0,1,-1,5,-12,100,9223372036854775807,-9223372036854775808",
    "F": "0.1,-2.5,3,1e3,inf,x",
    "O": "NX,XX,GET,KEEPTTL,EXAT 9000000000,PXAT 8000000000000,EXAT 1,EX 0,PX x",
    "T": "EXAT 9000000000,PXAT 8000000000000,EX 0",
    "C": "IFEQ 1,IFNE 1,IFDEQ 65cd25028f98f158,IFDNE 65CD25028F98F158,IFDEQ 1",
    "B": "DIFF,DIFF1,ANDOR,ONE",
    "X": "SATURATE,SATURATE,UBOUND 3,LBOUND 2,EXAT 9000000000,EXAT 1,PERSIST,ENX,,",
    "E": "NX,XX,XX FNX,NX XX",
}
READS = [f"{command} {key}" for key in "abc" for command in ("GET", "PEXPIRETIME")]
FILTERS = """
NAME ann;NOT-NAME ann;DB 3;NOT-DB 3 NAME bob;LIB-NAME ann;NOT-LIB-VER 1;FLAGS e;NOT-FLAGS e;IP 127.0.0.1 USER default
NOT-IP 127.0.0.1;TYPE primary;NOT-TYPE pubsub;SKIPME yes;MAXAGE 9999;IDLE 9999;NOT-ID 999998 999999 DB 0;MAXAGE 0;DB 99
FLAGS Z;IDLE x;NOT-IDLE 1;NAME"""


def split(text):
    return re.split("[;\n]", text.strip())


def fields(node):
    return {name.text.decode(): value for name, value in node.pairs()}


def tokens(entry):
    own = {entry["token"].text.decode().upper()} if "token" in entry else set()
    children = entry["arguments"].items if "arguments" in entry else []
    return own.union(*(tokens(fields(child)) for child in children)) - {""}


def options_by_command(docs):
    found = {}
    for name, node in fields(docs).items():
        entry = fields(node)
        if "subcommands" in entry:
            found |= options_by_command(entry["subcommands"])
        elif entry["group"].text != b"module":
            found[name.replace("|", " ").upper()] = tokens(entry)
    return found


def undocumented(oracle, node):
    theirs, ours = (options_by_command(parse(server.call("COMMAND", "DOCS"))) for server in (oracle, node))
    notes = dict(re.findall(r"^\| (.+?) \| \w+ \| (.*)\|$", PAGE.read_text(), re.M))
    missing = sorted(theirs.keys() - notes.keys())
    for name in theirs.keys() & ours.keys() & notes.keys():
        if not notes[name].startswith("Refused"):
            missing += [f"{name} {option}" for option in theirs[name] - ours[name] if option not in notes[name]]
    return missing


def filtered_clients(port):
    ann, bob = (Connection(port, timeout=120) for _ in range(2))
    for line in "CLIENT SETNAME ann", "CLIENT SETINFO LIB-NAME ann", "SELECT 3", "CLIENT NO-EVICT on":
        ann.call(*line.split())
    bob.call("CLIENT", "SETNAME", "bob")
    found = [re.findall(rb" name=\w+|^-.*", bob.call("CLIENT", "LIST", *it.split())) for it in split(FILTERS)]
    return [*map(sorted, found), *(bob.call("CLIENT", "KILL", "NAME", name) for name in ("bob", "ann"))]


def shown_scripts(server):
    name = plain(parse(server.call("SCRIPT", "LOAD", "return 1")))
    return [server.call("SCRIPT", "SHOW", it) for it in (name, "0" * 40)]


def draw(chance, templates):
    def word(name):
        if name == "P":
            return f"{chance.uniform(10, 12)} {chance.uniform(40, 42)}"
        return chance.choice(WORDS.get(name, name).split(","))

    call = " ".join(map(word, chance.choice(templates).split()))
    script = f"EVAL return(redis.pcall(unpack(ARGV))) 0 {call}"
    forms = [[call], [call], ["MULTI", call, "INCR other", "EXEC"]]
    # In a script, each server words the arity error of DELIFEQ differently.
    return chance.choice(forms if re.fullmatch(r"DELIFEQ \w", call) else [*forms, [script]])


def main():
    parser = arguments(__doc__)
    parser.add_argument("--commands", type=int, default=500)
    options = parser.parse_args()
    chance, results = random.Random(1), []

    def compare(what, wanted, got):
        results.append(wanted == got)
        if wanted != got:
            print(f"DIFFERENCE: {what}\n  theirs: {wanted}\n  ours:   {got}")
        return wanted == got

    with started(options) as (oracle_port, ports):
        oracle, *nodes = (Connection(port, timeout=120) for port in [oracle_port, *ports])
        for node in nodes:
            node.call("QUORUM", "TIMEOUT", "60000")
        is_valkey = b"valkey_version" in oracle.call("INFO", "server")
        compare("COMMAND DOCS", [], undocumented(oracle, nodes[0]))
        if is_valkey:
            compare("client filters", filtered_clients(oracle_port), filtered_clients(ports[0]))
            compare("SCRIPT SHOW", shown_scripts(oracle), shown_scripts(nodes[0]))
        templates = split(BOTH + (VALKEY if is_valkey else REDIS))
        for number in range(options.commands):
            if number == options.commands // 2:
                for server in oracle, *nodes:
                    server.call("HELLO", 3)
            lines = draw(chance, templates)
            for part in lines, READS:
                both = oracle, chance.choice(nodes)
                if not compare(lines, *([server.call(*line.split()) for line in part] for server in both)):
                    for server in both:
                        server.call("FLUSHALL")
    print(f"{results.count(True)} passed, {results.count(False)} failed, 0 skipped")
    return not all(results)


if __name__ == "__main__":
    sys.exit(main())
