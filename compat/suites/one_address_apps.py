"""Synapse and Celery with their default Redis settings, and the clients that keep them busy."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

from celery import Celery
from drivers import eventually
from harness import DIRECTORY, equal
from kombu.exceptions import OperationalError
from redis import ConnectionError as Disconnected

HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
LOG_TAIL_BYTES = 1500
# The producer slows down while this many jobs wait for the worker, so that a slow machine builds no backlog.
BACKLOG, BACKLOG_PAUSE_S = 3, 2


def fetch(port: int, path: str, body: dict | None = None, token: str = "") -> tuple[int, str]:
    data = None if body is None else json.dumps(body).encode()
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    try:
        with HTTP.open(urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, headers), timeout=60) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as reply:
        return reply.code, reply.read().decode()


class Processes:
    """Programs that must keep running. Nothing restarts them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, subprocess.Popen] = {}

    def start(self, name: str, *command: object, **variables: str) -> None:
        with open(self.directory / f"{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen(
                [str(word) for word in command], cwd=self.directory, env=os.environ | variables, stdout=log, stderr=log
            )

    def check(self) -> None:
        for name, process in self.running.items():
            if process.poll() is not None:
                log = (self.directory / f"{name}.log").read_text(errors="replace")
                raise AssertionError(f"{name} has exited with {process.returncode}:\n{log[-LOG_TAIL_BYTES:]}")

    def close(self) -> None:
        for process in reversed(self.running.values()):
            # After SIGKILL, the children of PostgreSQL and Celery would stay.
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(20)
            process.kill()


class Synapse:
    """A main process and a worker. The worker caches access tokens, and learns of logouts through pub/sub."""

    def __init__(self, processes: Processes, redis_port: int, first_port: int) -> None:
        self.processes, self.redis_port = processes, redis_port
        self.main, self.worker, self.replication = range(first_port, first_port + 3)
        self.logged_out: list[str] = []
        self.refused: set[str] = set()
        self.was_resubscribing = False

    def start_database(self) -> None:
        programs, data = Path(DIRECTORY, "conda/postgresql/bin"), self.processes.directory / "postgresql"
        # PostgreSQL does not run as root. In a user namespace it has another ID, and can still read its files.
        user = ["unshare", "--map-user=65534"] if os.geteuid() == 0 else []
        options = ["--no-sync", "--auth=trust", "--username=synapse", "--encoding=UTF8", "--locale=C"]
        subprocess.run([*user, programs / "initdb", *options, data], check=True, stdout=subprocess.DEVNULL)
        self.processes.start("postgresql", *user, programs / "postgres", "-F", "-D", data, "-h", "", "-k", data)
        eventually(lambda: subprocess.run([programs / "pg_isready", "-q", "-h", data], check=True))

    def start(self) -> None:
        def listener(port: int, resource: str) -> dict:
            return {"port": port, "bind_addresses": ["127.0.0.1"], "type": "http", "resources": [{"names": [resource]}]}

        self.start_database()
        directory, unlimited = self.processes.directory, {"per_second": 1000, "burst_count": 1000}
        database = {"user": "synapse", "dbname": "postgres", "host": str(directory / "postgresql")}
        shared = {
            "redis": {"enabled": True, "host": "127.0.0.1", "port": self.redis_port},
            "server_name": "localhost",
            "report_stats": False,
            "trusted_key_servers": [],
            "signing_key": "ed25519 test " + "A" * 43,
            "macaroon_secret_key": "only for this test",
            "database": {"name": "psycopg2", "args": database},
            "listeners": [listener(self.main, "client"), listener(self.replication, "replication")],
            "instance_map": {"main": {"host": "127.0.0.1", "port": self.replication}},
            "enable_registration": True,
            "enable_registration_without_verification": True,
            "bcrypt_rounds": 4,
            "rc_login": {"address": unlimited, "account": unlimited},
        }
        worker = {
            "worker_app": "synapse.app.generic_worker",
            "worker_name": "worker",
            "worker_listeners": [listener(self.worker, "client")],
        }
        for name, port, settings in ("homeserver", self.main, shared), ("generic_worker", self.worker, shared | worker):
            (directory / f"{name}.yaml").write_text(json.dumps(settings))
            python = Path(DIRECTORY, "synapse/venv/bin/python")
            self.processes.start(name, python, "-m", f"synapse.app.{name}", "-c", f"{name}.yaml")
            eventually(lambda name=name, port=port: self.processes.running[name].poll() or fetch(port, "/health"))
            self.processes.check()
        self.post("register", {"username": "ann", "password": "secret", "auth": {"type": "m.login.dummy"}})

    def post(self, path: str, body: dict, token: str = "") -> dict:
        status, text = fetch(self.main, f"/_matrix/client/v3/{path}", body, token)
        equal(status, 200, f"{path}: {text}")
        return json.loads(text)

    def worker_accepts(self, token: str) -> bool:
        status, text = fetch(self.worker, "/_matrix/client/v3/account/whoami", token=token)
        assert status in (200, 401), text
        return status == 200

    def is_resubscribing(self) -> bool:
        log = (self.processes.directory / "homeserver.log").read_bytes()
        return log.rfind(b"Lost connection to redis") > log.rfind(b"REPLICATE successfully sent")

    def log_in_and_out(self) -> None:
        # Synapse has a race of its own: an update between its SUBSCRIBE and its announcement of positions hides the
        # earlier ones from a worker that has stayed connected. So only one logout begins during each reconnect.
        was_resubscribing, self.was_resubscribing = self.was_resubscribing, self.is_resubscribing()
        if was_resubscribing and self.was_resubscribing:
            return
        token = self.post("login", {"type": "m.login.password", "user": "ann", "password": "secret"})["access_token"]
        assert self.worker_accepts(token)
        self.post("logout", {}, token)
        self.logged_out.append(token)

    def refuses_first(self, count: int) -> bool:
        """Whether this many logouts have happened, and have taken effect at the worker."""
        for token in self.logged_out[len(self.refused) : count]:
            if self.worker_accepts(token):
                break
            self.refused.add(token)
        return len(self.refused) >= count


def celery_app(port: int) -> Celery:
    return Celery(broker=f"redis://127.0.0.1:{port}/0", backend=f"redis://127.0.0.1:{port}/1")


class Jobs:
    """A Celery worker, which serves the queue `celery` throughout, and the queue `waiting` only at the end."""

    def __init__(self, processes: Processes) -> None:
        self.processes, self.numbers = processes, itertools.count()
        self.acknowledged: dict[str, list[int]] = {"celery": [], "waiting": []}
        self.record = processes.directory / "jobs"
        self.record.touch()
        self.enqueued_at = 0.0

    def connect(self, port: int) -> None:
        self.port, self.app = port, celery_app(port)

    def start_worker(self, queue: str) -> None:
        self.processes.start(f"worker-{queue}", sys.executable, __file__, self.port, queue)

    def enqueue(self) -> None:
        latest = max(self.done(), default=0)
        is_behind = sum(number > latest for number in self.acknowledged["celery"]) >= BACKLOG
        if is_behind and time.monotonic() < self.enqueued_at + BACKLOG_PAUSE_S:
            return
        self.enqueued_at = time.monotonic()
        for queue, acknowledged in self.acknowledged.items():
            number = next(self.numbers)
            try:
                self.app.send_task("job", [number], queue=queue, ignore_result=True)
            except OperationalError as error:
                if not isinstance(error.__cause__, Disconnected):
                    raise
            except AttributeError as error:
                # If the connection breaks while kombu 5.7 declares the queue, it reconnects, but publishes on the
                # closed channel. It does that with Redis too.
                if error.name != "client" or error.obj is not None:
                    raise
            else:
                acknowledged.append(number)

    def done(self) -> set[int]:
        return {int(number) for number in self.record.read_text().split()}

    def missing(self, queue: str) -> set[int]:
        return set(self.acknowledged[queue]) - self.done()


def job(number: int) -> int:
    with open("jobs", "a") as record:
        record.write(f"{number}\n")
    return -number


if __name__ == "__main__":
    app = celery_app(int(sys.argv[1]))
    app.task(name="job")(job)
    app.worker_main(["worker", "--concurrency=1", f"--queues={sys.argv[2]}", f"--hostname={sys.argv[2]}"])
