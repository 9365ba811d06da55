"""An RQ producer or worker for outages.py.

    REDIS_URL=... python outage_rq.py produce|work
"""

import itertools
import os
import sys
import time
from importlib import import_module

# Enough queues that the failing node is the seat of some.
QUEUES = 6


def report(event: str) -> None:
    os.write(1, f"{event}\n".encode())


def main(role: str) -> None:
    rq, redis = import_module("rq"), import_module("redis")
    connection = redis.Redis.from_url(os.environ["REDIS_URL"])
    queues = [rq.Queue(f"q{number}", connection=connection) for number in range(QUEUES)]
    if role == "work":
        rq.SimpleWorker(queues, connection=connection).work(logging_level="ERROR")
        return
    for number, queue in enumerate(itertools.cycle(queues)):
        job = f"{os.getpid()}/{number}"
        try:
            queue.enqueue("outage_rq.report", f"ran {job}")
            report(f"added {job}")
        except redis.RedisError as error:
            report(f"error {error}")
        time.sleep(0.02)


if __name__ == "__main__":
    main(sys.argv[1])
