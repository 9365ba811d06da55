#!/usr/bin/env python3
"""Takes the lines of docs/recipes through a kill and through splits, and checks what each recipe promises.

The output and the exit code are those of run.py.
"""

import argparse
import os
import signal
import sys

from run import DEFAULT_DIR, Tally, choose_binary, run_suite, suite
from run_clients import installed

TIMEOUT_S = 900
# The part of setup.py that each job library needs.
LIBRARIES = {"BullMQ": "node", "Sidekiq": "sidekiq", "RQ": "python", "Celery": "python"}


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--binary", help="the dynamo binary")
    arguments.add_argument("--library", action="append", choices=LIBRARIES, help="only this job library")
    given = arguments.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("compat/run_recipes: terminated"))
    root, tally = DEFAULT_DIR.resolve(), Tally()
    os.environ["COMPAT_BINARY"] = str(choose_binary(root, given.binary))
    if installed(root, {"redis_py": "python"}, None, tally):
        os.environ["COMPAT_LIBRARIES"] = " ".join(installed(root, LIBRARIES, given.library, tally))
        run_suite(root, suite("recipes.py", TIMEOUT_S), "127.0.0.1", 0, "dynamo", "", tally, "dynamo/recipes")
    if installed(root, {"LangGraph": "search"}, None, tally):
        agent = suite("recipe_agent_memory.py", TIMEOUT_S, needs="search")
        run_suite(root, agent, "127.0.0.1", 0, "dynamo", "", tally, f"dynamo/{agent.name}")
    print(f"{tally.passed} passed, {tally.failed} failed, {tally.skipped} skipped")
    sys.exit(1 if tally.failed else 0)


if __name__ == "__main__":
    main()
