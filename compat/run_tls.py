#!/usr/bin/env python3
"""Runs real Redis clients over TLS on three nodes that use TLS between them.

The output and the exit code are those of run.py. `cargo slow compat::tls` adds
redis-rs, with --hold.
"""

import argparse
import json
import os
import signal
import sys
import time
from pathlib import Path

from run import DEFAULT_DIR, Tally, choose_binary, run_suite, suite
from tls_cluster import SETTLE_TIMEOUT_S, TlsNode, three_nodes

SUITES = [suite("tls.py", timeout_s=300), suite("tls_ioredis.mjs", timeout_s=300)]


def prepare_login(nodes: list[TlsNode]) -> tuple[str, str]:
    """Creates the user of every client on one node. Returns its name and password once all nodes know it."""
    user, password = "app", "the-apps-own-password"
    rules = f"on >{password} ~tls* ~redis-rs:* &tls* +@all -@dangerous +info +keys +config|get"
    nodes[0].admin("ACL", "SETUSER", user, *rules.split()).check_returncode()
    deadline = time.monotonic() + SETTLE_TIMEOUT_S
    while not all(user in node.admin("ACL", "USERS").stdout for node in nodes):
        if time.monotonic() > deadline:
            sys.exit("compat/run_tls: the user did not reach every node")
        time.sleep(0.1)
    return user, password


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--binary", help="the dynamo binary")
    arguments.add_argument("--dir", type=Path, default=DEFAULT_DIR, help="where setup.py installed")
    arguments.add_argument("--hold", action="store_true", help="then keep the nodes until standard input ends")
    given = arguments.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compat/run_tls: terminated"))
    root, tally = given.dir.resolve(), Tally()
    binary = choose_binary(root, given.binary)
    with three_nodes(binary) as nodes:
        user, password = prepare_login(nodes)
        certificates = str(nodes[0].certificates)
        urls = [f"rediss://{user}:{password}@localhost:{node.port}" for node in nodes]
        os.environ.update(COMPAT_BINARY=str(binary), COMPAT_CERTIFICATES=certificates, COMPAT_URLS=" ".join(urls))
        for one in SUITES:
            run_suite(root, one, "localhost", nodes[0].port, "dynamo", "", tally, f"dynamo-tls/{one.name}")
        if tally.failed:
            print(*(node.log_tail() for node in nodes), sep="\n\n")
        elif given.hold:
            print("holding", json.dumps({"certificates": certificates, "urls": urls}), flush=True)
            sys.stdin.read()
    print(f"{tally.passed} passed, {tally.failed} failed, {tally.skipped} skipped")
    sys.exit(1 if tally.failed else 0)


if __name__ == "__main__":
    main()
