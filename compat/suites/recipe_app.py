"""A worker of RQ or Celery, or a producer that enqueues each line of its input. See recipe_queue.py."""

import os
import sys
import time
from collections.abc import Callable
from pathlib import Path


def run_job(number: str) -> None:
    while not Path("gate").exists():
        Path("waiting").touch()
        time.sleep(0.05)
    Path(number).touch()


def rq() -> tuple[Callable, Callable]:
    from redis import Redis
    from rq import Queue, SimpleWorker

    connection = Redis("127.0.0.1", int(os.environ["RECIPE_PORT"]))
    queue = Queue(connection=connection, default_timeout=900)
    return (
        lambda number: queue.enqueue("recipe_app.run_job", number),
        lambda: SimpleWorker([queue], connection=connection).work(),
    )


def celery() -> tuple[Callable, Callable]:
    from celery import Celery

    names = {"Celery": Celery}
    exec(os.environ["RECIPE_CODE"], names)
    app = names["app"]
    # By default, the prefetched tasks of a worker that has failed return after an hour.
    app.conf.broker_transport_options["visibility_timeout"] = 20
    # A worker takes a lock to return them. If a split prevents its release, the others wait five minutes by default.
    app.conf.broker_transport_options["unacked_mutex_expire"] = 20
    return app.task(name="job")(run_job).delay, lambda: app.worker_main(["worker", "--concurrency=1"])


def produce(enqueue: Callable[[str], object]) -> None:
    for line in sys.stdin:
        try:
            enqueue(line.strip())
            print("+", flush=True)
        except Exception as error:
            print([(type(one).__name__, str(one)) for one in (error, error.__cause__)], flush=True)


if __name__ == "__main__":
    enqueue, work = {"rq": rq, "celery": celery}[sys.argv[1]]()
    if "work" in sys.argv:
        work()
    else:
        produce(enqueue)
