"""Runs the real job and lock libraries for compare.py. compat/setup.py installs the job libraries.

A driver prints `started` and `finished`. Only the work between the two is timed, so its own start does not count.
"""

import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from peers import CONNECTIONS, Lab, Sample, System

HERE = Path(__file__).resolve().parent
COMPAT = HERE.parent / "target" / "compat"
LOCKS = HERE.parent / "target" / "bench-locks"
TIMEOUT_S = 600


def require_job_libraries(part: str) -> None:
    if not (COMPAT / "stamps" / part).exists():
        raise RuntimeError("the job libraries are missing: run compat/setup.py")


def drive(system: System, command: Sequence[object], jobs: int) -> Sample:
    seconds, cpu_seconds = {}, {}
    words = list(map(str, command))
    with tempfile.TemporaryFile("w+") as errors:
        driver = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=errors, text=True, env=system.environment)
        with driver:
            watchdog = threading.Timer(TIMEOUT_S, driver.kill)
            watchdog.daemon = True
            watchdog.start()
            for line in driver.stdout or ():
                seconds[line.strip()], cpu_seconds[line.strip()] = time.monotonic(), system.cpu_by_server()
            watchdog.cancel()
        if driver.returncode != 0 or "finished" not in seconds:
            errors.seek(0)
            raise RuntimeError(f"{command[1]} exited with {driver.returncode}: {errors.read()[-1500:]}")
    return system.sample(jobs / (seconds["finished"] - seconds["started"]), jobs, cpu_seconds["started"])


def bullmq_command(system: System, queue: str, jobs: int, producers: int) -> list[object]:
    """Without further arguments, it adds the jobs and runs no worker."""
    require_job_libraries("node")
    return ["node", HERE / "jobs_bullmq.mjs", queue, jobs, producers, system.port]


def bullmq(system: System, queue: str, jobs: int, producers: int, worker_ports: Sequence[int]) -> Sample:
    return drive(system, [*bullmq_command(system, queue, jobs, producers), *worker_ports], jobs)


def fill_bullmq(lab: Lab, system: System, queue: str, jobs: int) -> None:
    """Lets BullMQ add one job, and copies it. Adding every job through the library would take minutes."""
    bullmq(system, queue, 1, 1, [])
    prefix, ids = f"bull:{queue}", range(2, jobs + 1)
    fields = system.call("HGETALL", f"{prefix}:1")
    if not isinstance(fields, list) or system.call("LRANGE", f"{prefix}:wait", 0, -1) != [b"1"]:
        raise RuntimeError("this BullMQ stores waiting jobs in an unknown way")
    lab.load(system, (["HSET", f"{prefix}:{number}", *fields] for number in ids))
    lab.load(system, (["LPUSH", f"{prefix}:wait", *ids[at : at + 100]] for at in range(0, len(ids), 100)))
    system.call("INCRBY", f"{prefix}:id", len(ids))
    system.drain()


def build_locks(go: str) -> None:
    """The first build takes a few minutes, for etcd's client."""
    command = [go, "build", "-buildvcs=false", "-o", str(LOCKS)]
    if subprocess.run(command, cwd=HERE / "locks", env=dict(os.environ, CGO_ENABLED="0")).returncode:
        raise RuntimeError("benches/locks does not build")


def locks(system: System, protocol: str, rounds: int) -> Sample:
    return drive(system, [LOCKS, protocol, "lock:", CONNECTIONS, rounds, *system.write_ports], CONNECTIONS * rounds)


def python_library(system: System, library: str, queue: str, jobs: int) -> Sample:
    require_job_libraries("python")
    python = COMPAT / "venv" / "bin" / "python"
    return drive(system, [python, HERE / "jobs_python.py", library, queue, jobs, system.port], jobs)
