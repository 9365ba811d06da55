#!/usr/bin/env python3
"""Compares random calls of SET IFEQ, DELIFEQ and MSETEX with a current Valkey, each through another node."""

import random
import sys

from pair import arguments, started
from resp import Connection

TEMPLATES = [
    "SET K V IFEQ V",
    "SET K V IFEQ V O",
    "SET K V O IFEQ V O",
    "SET K V IFEQ",
    "DELIFEQ K V",
    "DELIFEQ K",
    "MSETEX 1 K V O",
    "MSETEX 2 K V K V",
    "MSETEX 2 K V K V O O",
    "MSETEX N K V K V",
    "SET K V",
    "DEL K",
    "RPUSH K V",
]
WORDS = {
    "K": ["a", "b", "c"],
    "V": ["1", "2"],
    "N": ["0", "-1", "1", "3", "x"],
    "O": ["NX", "XX", "GET", "KEEPTTL", "EXAT 9000000000", "PXAT 8000000000000", "EXAT 1", "EX 0", "PX x"],
}
READS = [f"{command} {key}" for key in WORDS["K"] for command in ("GET", "PEXPIRETIME")]


def main():
    parser = arguments(__doc__)
    parser.add_argument("--commands", type=int, default=500)
    options = parser.parse_args()
    chance, failed = random.Random(1), 0
    with started(options) as (oracle_port, ports):
        oracle, *nodes = (Connection(port, timeout=120) for port in [oracle_port, *ports])
        for node in nodes:
            node.call("QUORUM", "TIMEOUT", "60000")
        for _ in range(options.commands):
            write = " ".join(chance.choice(WORDS.get(word, [word])) for word in chance.choice(TEMPLATES).split())
            for line in write, *READS:
                wanted, got = (server.call(*line.split()) for server in (oracle, chance.choice(nodes)))
                if wanted != got:
                    failed += 1
                    print(f"DIFFERENCE: {line}, after {write}\n  valkey: {wanted}\n  ours:   {got}")
                    oracle.call("FLUSHALL")
                    nodes[0].call("FLUSHALL")
    print(f"{options.commands - failed} passed, {failed} failed, 0 skipped")
    return failed > 0


if __name__ == "__main__":
    sys.exit(main())
