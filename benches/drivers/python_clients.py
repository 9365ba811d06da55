"""The Python clients of libraries.py. The arguments are a role and its parameters."""

import logging
import os
import select
import socket
import sys
import time
from collections.abc import Callable
from importlib import import_module
from typing import Any
from urllib.parse import urlsplit

URL = os.environ["REDIS_URL"]


def report(event: str) -> None:
    os.write(1, f"@{event}\n".encode())  # Celery replaces sys.stdout.


def wait_for_start() -> None:
    report("ready")
    sys.stdin.read()


class ErrorReporter(logging.Handler):
    """A Celery worker only logs the exceptions from which it recovers."""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info or record.levelno >= logging.ERROR:
            report(f"error {record.getMessage()}")


def celery_task() -> Any:
    def job(number: int) -> None:
        report("done 1")

    return import_module("celery").Celery(broker=URL).task(name="job")(job)


def run_celery_worker() -> None:
    signals = import_module("celery.signals")
    signals.worker_ready.connect(lambda **_: report("ready"), weak=False)
    signals.after_setup_logger.connect(lambda logger, **_: logger.addHandler(ErrorReporter()), weak=False)
    celery_task().app.worker_main(["worker"])


def run_celery_producer(jobs: str, pause_s: str) -> None:
    task = celery_task()
    with task.app.producer_or_acquire() as producer:
        producer.connection.connect()
    wait_for_start()
    for number in range(int(jobs)):
        time.sleep(float(pause_s))
        task.delay(number)


def run_django(groups: str, size: str) -> None:
    """Each call has its own group of keys, because a write ends the mix of their TTLs."""
    backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}
    import_module("django.conf").settings.configure(CACHES={"default": backend})
    cache = import_module("django.core.cache").cache
    calls = [cache.get_many, cache.delete_many, cache.set_many]
    cache.get("connect")
    wait_for_start()
    for group in range(int(groups)):
        call = calls[group % len(calls)]
        try:
            if call({f"page:{group}:{number}": "w" * 64 for number in range(int(size))}) == {}:
                report("error get_many found no key")
            report(f"done {size}")
        except import_module("redis").RedisError as error:
            report(f"error {call.__name__}: {error}")


def encode(*words: str) -> bytes:
    return (f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)).encode()


def run_idle_workers(unit: str, count: str, timeout_s: str, *queues: str) -> None:
    """Plain connections repeat a BRPOP, evenly spread over its timeout. `unit` is what they report: jobs or polls."""
    url, request, poll = urlsplit(URL), encode("BRPOP", *queues, timeout_s), select.epoll()
    workers = {}
    for _ in range(int(count)):
        worker = socket.create_connection((url.hostname, url.port))
        worker.sendall(encode("AUTH", url.password) if url.password else encode("PING"))
        if not (reply := worker.recv(1024)).startswith(b"+"):
            sys.exit(f"a worker was refused: {reply!r}")
        workers[worker.fileno()] = worker
        poll.register(worker, select.EPOLLIN)
    began = time.monotonic()
    for number, worker in enumerate(workers.values()):
        time.sleep(max(0, began + number * float(timeout_s) / len(workers) - time.monotonic()))
        worker.sendall(request)
    report("ready")
    while True:
        done = 0
        for descriptor, _ in poll.poll():
            worker, reply = workers[descriptor], b""
            while reply.count(b"\r\n") < (5 if reply.startswith(b"*2") else 1):
                reply += worker.recv(4096) or sys.exit("a worker's connection was closed")
            if reply.startswith(b"-"):
                report(f"error {reply.decode().strip()}")
            done += reply.startswith(b"*2" if unit == "jobs" else b"*-1")
            worker.sendall(request)
        if done:
            report(f"done {done}")


ROLES: dict[str, Callable[..., None]] = {
    "celery-worker": run_celery_worker,
    "celery-producer": run_celery_producer,
    "django": run_django,
    "idle-workers": run_idle_workers,
}

if __name__ == "__main__":
    ROLES[sys.argv[1]](*sys.argv[2:])
