"""Starts the programs of compat/java and compat/go, which report their own cases. See run_clients.py."""

import itertools
import os
import subprocess

from drivers import PROGRAMS
from harness import cases, main


@cases(*itertools.product(os.environ["COMPAT_LIBRARIES"].split(), os.environ["COMPAT_MODES"].split()))
def connects_and_runs_all_cases(library: str, mode: str) -> None:
    ports = os.environ["COMPAT_CLUSTER_PORTS" if mode == "cluster" else "COMPAT_PORTS"].split()
    # The log is printed afterwards, so that it cannot split a report.
    done = subprocess.run([*PROGRAMS[library], library, mode, *ports], stderr=subprocess.PIPE, text=True, check=False)
    print(done.stderr)
    done.check_returncode()


main()
