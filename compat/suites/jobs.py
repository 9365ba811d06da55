"""Runs an application's worker processes, and checks that each job ran exactly once.

Workers record their runs in a file, so that the evidence does not depend on the server under test.
"""

import collections
import contextlib
import os
import signal
import subprocess
import tempfile
import time
from pathlib import Path

from clients import port_of
from harness import HOST, equal

JOBS = 1000
WORKERS = 4
START_TIMEOUT_S = 60
STALL_TIMEOUT_S = 20
READY = "ready"
# The server of this process. Workers and producers each get their own.
URL = os.environ.get("REDIS_URL", f"redis://{HOST}:{port_of(WORKERS)}")


def record(event):
    """In a worker: records READY, or the number of a job that has run."""
    with open(os.environ["JOBS_JOURNAL"], "a") as journal:
        journal.write(f"{os.environ['JOBS_WORKER']} {event}\n")


class Workers:
    """Four processes of one command, each connected to the next node."""

    def __init__(self, command):
        self.command, self.processes = command, []

    def __enter__(self):
        self.directory = tempfile.TemporaryDirectory()
        self.journal, self.output = Path(self.directory.name, "journal"), Path(self.directory.name, "output")
        self.journal.touch()
        try:
            for number in range(WORKERS):
                self.start(number)
            self.wait_for(lambda: len(self.events()), WORKERS, START_TIMEOUT_S, "workers are ready")
        except BaseException as failure:
            self.__exit__(type(failure))
            raise
        return self

    def __exit__(self, failure, *_):
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        if failure:
            print("the end of the workers' output:", self.output.read_text(errors="replace")[-3000:], sep="\n")
        self.directory.cleanup()

    def start(self, number):
        environment = dict(
            os.environ,
            REDIS_URL=f"redis://{HOST}:{port_of(number)}",
            JOBS_JOURNAL=str(self.journal),
            JOBS_WORKER=str(number),
        )
        with open(self.output, "a") as output:
            self.processes.append(
                subprocess.Popen(
                    self.command,
                    cwd=Path(__file__).parent,
                    env=environment,
                    stdout=output,
                    stderr=output,
                    start_new_session=True,
                )
            )

    def events(self):
        return [line.split() for line in self.journal.read_text().split("\n")[:-1]]

    def runs(self):
        return [(int(worker), int(event)) for worker, event in self.events() if event != READY]

    def wait_for(self, count, wanted, timeout, what):
        """Waits until `count()` reaches `wanted`. Fails when it has not changed for `timeout` seconds."""
        last, changed = None, None
        while (now := count()) < wanted:
            if now != last:
                last, changed = now, time.monotonic()
            exits = [process.returncode for process in self.processes if process.poll() is not None]
            equal(exits, [], "exit codes of workers")
            if time.monotonic() - changed > timeout:
                raise AssertionError(f"only {now} of {wanted} {what}")
            time.sleep(0.05)

    def check_each_job_ran_once(self, unfinished, jobs=JOBS):
        """`unfinished()` counts the jobs that the application still holds. At 0, none can run a second time."""
        self.wait_for(lambda: len({job for _, job in self.runs()}), jobs, STALL_TIMEOUT_S, "jobs ran")
        self.wait_for(lambda: jobs - unfinished(), jobs, STALL_TIMEOUT_S, "jobs left the queue")
        runs = self.runs()
        counts = collections.Counter(job for _, job in runs)
        equal({job: counts[job] for job in range(jobs) if counts[job] != 1}, {}, "jobs that did not run once")
        # Dramatiq's workers poll with a backoff, so one of them may get no job.
        assert len({worker for worker, _ in runs}) > 1, "one worker ran all jobs"
