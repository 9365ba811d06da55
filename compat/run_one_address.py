#!/usr/bin/env python3
"""Runs Synapse and Celery behind HAProxy, as docs/recipes/replace-redis.md sets them up, while each node fails.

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


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--binary", help="the dynamo binary")
    arguments.add_argument("--fault", action="append", choices=FAULTS, help="only this fault")
    given = arguments.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compat/run_one_address: terminated"))
    root, tally = DEFAULT_DIR.resolve(), Tally()
    os.environ["COMPAT_BINARY"] = str(choose_binary(root, given.binary))
    os.environ["COMPAT_FAULTS"] = " ".join(given.fault or FAULTS)
    if installed(root, PARTS, None, tally) == list(PARTS):
        run_suite(root, suite("one_address.py", TIMEOUT_S), "127.0.0.1", 0, "dynamo", "", tally, "dynamo/one_address")
    print(f"{tally.passed} passed, {tally.failed} failed, {tally.skipped} skipped")
    sys.exit(1 if tally.failed else 0)


if __name__ == "__main__":
    main()
