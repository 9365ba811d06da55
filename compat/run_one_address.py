#!/usr/bin/env python3
"""Runs Synapse and Celery behind HAProxy, as docs/recipes/replace-redis.md sets them up, while each node fails.
Another application awaits answers by pub/sub.

The output and the exit code are those of run.py.
"""

import argparse
import os
import signal
import sys

from run import DEFAULT_DIR, Tally, choose_binary, run_suite, suite
from run_clients import installed

TIMEOUT_S = 900
FAULTS = ["kill", "stall", "cut", "restart"]
PARTS = {"Celery": "python", "Redis": "debian", "HAProxy": "haproxy", "Synapse": "synapse"}
SUITES = {"one_address": PARTS, "one_seat": {"redis-py": "python", "HAProxy": "haproxy"}}


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--binary", help="the dynamo binary")
    arguments.add_argument("--fault", action="append", choices=FAULTS, help="only this fault")
    arguments.add_argument("--suite", action="append", choices=list(SUITES), help="only this suite")
    given = arguments.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compat/run_one_address: terminated"))
    root, tally = DEFAULT_DIR.resolve(), Tally()
    os.environ["COMPAT_BINARY"] = str(choose_binary(root, given.binary))
    os.environ["COMPAT_FAULTS"] = " ".join(given.fault or FAULTS)
    for name in given.suite or SUITES:
        if installed(root, SUITES[name], None, tally) == list(SUITES[name]):
            run_suite(root, suite(f"{name}.py", TIMEOUT_S), "127.0.0.1", 0, "dynamo", "", tally, f"dynamo/{name}")
    print(f"{tally.passed} passed, {tally.failed} failed, {tally.skipped} skipped")
    sys.exit(1 if tally.failed else 0)


if __name__ == "__main__":
    main()
