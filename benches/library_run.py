"""Runs the drivers of one load of libraries.py, and measures the servers and an unrelated client meanwhile.

A driver finds its server in REDIS_URL. It prints `@ready`, and starts its work when its input closes. It then prints
`@done COUNT` and `@error TEXT`. Its other output is shown only if it fails.
"""

import collections
import contextlib
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from peers import System
from servers import TICKS, Server

READY_TIMEOUT_S = 60
PROBE_PAUSE_S = 0.05


@dataclass
class Load:
    name: str
    operations: int
    drivers: Sequence[Sequence[object]]
    bypasses_haproxy: bool = False


@dataclass
class Result:
    done: int = 0
    errors: collections.Counter[str] = field(default_factory=collections.Counter)
    seconds: float = 0
    cpu_seconds: float = 0
    thread_share: float = 0
    longest_wait_s: float = 0


def kill_group(process: subprocess.Popen[bytes]) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


class Drivers(contextlib.ExitStack):
    """Processes whose reports go into one result."""

    def __init__(self, result: Result) -> None:
        super().__init__()
        self.result, self.ready, self.last_output = result, 0, ""
        self.running: dict[int, subprocess.Popen[bytes]] = {}
        self.partial_lines = collections.defaultdict[int, str](str)

    def start(self, command: Sequence[object], server: Server) -> None:
        login = f"{server.user}:{server.password}@" if server.password else ""
        process = subprocess.Popen(
            list(map(str, command)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=dict(os.environ, REDIS_URL=f"redis://{login}127.0.0.1:{server.port}"),
            process_group=0,  # Celery's worker has children.
        )
        assert process.stdout is not None
        self.running[process.stdout.fileno()] = self.enter_context(process)
        self.callback(kill_group, process)

    def release(self) -> None:
        for process in self.running.values():
            assert process.stdin is not None
            process.stdin.close()

    def follow(self, is_done: Callable[[], bool], timeout_s: float) -> bool:
        """Returns False if the time runs out first, a driver fails, or all have ended."""
        deadline = time.monotonic() + timeout_s
        while not is_done() and self.running and (left_s := deadline - time.monotonic()) > 0:
            time.sleep(0.002)  # Waking for each report would take CPU from the servers.
            for pipe in select.select(list(self.running), [], [], left_s)[0]:
                arrived = os.read(pipe, 65536).decode(errors="replace")
                if not arrived and self.running.pop(pipe).wait():
                    self.result.errors[f"a driver failed: {self.last_output}"] += 1
                    return False
                *lines, self.partial_lines[pipe] = (self.partial_lines[pipe] + arrived).split("\n")
                for line in lines:
                    self.record(line)
        return is_done()

    def record(self, line: str) -> None:
        event, _, detail = line.partition(" ")
        if event == "@ready":
            self.ready += 1
        elif event == "@done":
            self.result.done += int(detail)
        elif event == "@error":
            self.result.errors[detail] += 1
        else:
            self.last_output = f"{self.last_output} {line}"[-300:]


class Bystander(threading.Thread):
    """An unrelated client, which alternates a SET and a GET of its own key."""

    def __init__(self, server: Server) -> None:
        super().__init__(daemon=True)
        self.server, self.stop = server, threading.Event()
        self.errors = list[str]()
        self.longest_s = 0.0
        self.sent: float | None = None

    def run(self) -> None:
        client, turn = None, 0
        while not self.stop.is_set():
            self.sent, turn = time.monotonic(), turn + 1
            try:
                client = client or self.server.client()
                client.call(*(["SET", "bystander", turn] if turn % 2 else ["GET", "bystander"]))
            except (OSError, RuntimeError) as error:
                self.errors.append(f"the unrelated client: {error}")
                client = None
            self.longest_s, self.sent = self.longest_wait_s(), None
            time.sleep(PROBE_PAUSE_S)

    def longest_wait_s(self) -> float:
        """Includes a request that has no reply yet."""
        sent = self.sent
        return max(self.longest_s, time.monotonic() - sent if sent else 0)


def cpu_seconds(system: System) -> float:
    """Reads the clocks that `clock_getcpuclockid` names, because some loads take Valkey only a few ticks."""
    return sum(time.clock_gettime(~one.process.pid << 3 | 2) for one in system.servers if one.process)


def cpu_by_thread(server: Server) -> collections.Counter[str]:
    """In ticks."""
    assert server.process is not None
    ticks = collections.Counter[str]()
    for thread in Path(f"/proc/{server.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has ended.
            ticks[thread.name] = sum(map(int, (thread / "stat").read_text().rpartition(")")[2].split()[11:13]))
    return ticks


def measure(system: System, seat: Server, load: Load, limit_s: float) -> Result:
    result, bystander = Result(), Bystander(system.servers[0])
    with Drivers(result) as drivers:
        for command in load.drivers:
            drivers.start(command, seat if load.bypasses_haproxy else system.servers[0])
        if not drivers.follow(lambda: drivers.ready == len(load.drivers), READY_TIMEOUT_S):
            result.errors["the drivers did not start"] += 1
            return result
        cpu_before, threads_before, began = cpu_seconds(system), cpu_by_thread(seat), time.monotonic()
        bystander.start()
        drivers.release()
        is_complete = drivers.follow(lambda: result.done >= load.operations, limit_s)
        bystander.stop.set()
        result.seconds, result.longest_wait_s = time.monotonic() - began, bystander.longest_wait_s()
        result.thread_share = max((cpu_by_thread(seat) - threads_before).values(), default=0) / TICKS / result.seconds
        result.errors.update(bystander.errors)
        if is_complete:
            system.save()
        result.cpu_seconds = cpu_seconds(system) - cpu_before
    return result
