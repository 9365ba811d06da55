"""RQ. It stores the result of each job in a stream, and a caller waits for one with XREAD."""

import sys

from harness import case, equal, main
from jobs import READY, URL, Workers, record
from redis import Redis
from rq import Queue, Retry, SimpleWorker
from rq.results import Result

# Each job takes dozens of commands, so there are fewer than in the other suites.
JOBS = 50
# Enough for a debug build on a busy machine.
RESULT_TIMEOUT_S = 120


def job(number):
    record(number)
    return number


def fail():
    raise ValueError("on purpose")


@case
def every_job_runs_exactly_once_and_keeps_its_result():
    queue = Queue(connection=Redis.from_url(URL, socket_timeout=2 * RESULT_TIMEOUT_S))
    with Workers([sys.executable, "app_rq.py", "work"]) as workers:
        jobs = [queue.enqueue("app_rq.job", number, result_ttl=3600) for number in range(JOBS)]
        equal(jobs[-1].latest_result(timeout=RESULT_TIMEOUT_S).return_value, JOBS - 1)
        finished = queue.finished_job_registry
        workers.check_each_job_ran_once(lambda: JOBS - finished.get_job_count(cleanup=False), JOBS)
        equal([one.return_value() for one in jobs], list(range(JOBS)))
        failing = queue.enqueue("app_rq.fail", retry=Retry(max=1))
        workers.wait_for(lambda: int(failing.is_failed), 1, RESULT_TIMEOUT_S, "jobs failed")
        result = failing.latest_result(timeout=RESULT_TIMEOUT_S)
        equal((result.type, "on purpose" in result.exc_string), (Result.Type.FAILED, True))


if __name__ == "__main__":
    if sys.argv[1:] == ["work"]:
        # The default worker forks for each job, and sends the same commands.
        worker = SimpleWorker(["default"], connection=Redis.from_url(URL))
        record(READY)
        worker.work(logging_level="WARNING")
    else:
        main()
