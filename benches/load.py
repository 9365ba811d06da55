"""Load: a million keys put in, redis-benchmark run for a time, its figures read."""

import csv
import io
import multiprocessing
import random
import socket
import subprocess
import threading
import time

from servers import Client

VALUE_BYTES = 64
PROBE = 0.020  # Seconds between two requests of a probe.
CONNECTIONS = 50
KEY = b"key:%012d"  # 16 bytes, as redis-benchmark makes them.


def fill(server, keys, generation=0, batch=2000):
    """Sets every key once, in an order without locality, to bytes that do not compress."""
    client = server.client()
    head = b"*3\r\n$3\r\nSET\r\n$16\r\n"
    bytes_of = random.Random(generation)
    tails = [b"\r\n$%d\r\n%s\r\n" % (VALUE_BYTES, bytes_of.randbytes(VALUE_BYTES)) for _ in range(8191)]
    step = coprime_step(keys)
    position = 0
    try:
        for start in range(0, keys, batch):
            count = min(batch, keys - start)
            parts = []
            for _ in range(count):
                parts.append(head + KEY % position + tails[position % 8191])
                position = (position + step) % keys
            client.socket.sendall(b"".join(parts))
            for _ in range(count):
                line = client.file.readline()
                if line != b"+OK\r\n":
                    raise RuntimeError("%s: SET answered %r" % (server.name, line))
    finally:
        client.close()


def coprime_step(keys):
    """A stride that visits each of `keys` positions once, far apart."""
    def gcd(a, b):
        while b:
            a, b = b, a % b
        return a
    step = int(keys * 0.618034) | 1
    while gcd(step, keys) != 1:
        step += 2
    return step


class Sample:
    """One run of the load generator against one server."""

    def __init__(self, rate, p99_ms, cpu_us, drained_us, drain_seconds):
        self.rate, self.p99_ms = rate, p99_ms
        self.cpu_us, self.drained_us, self.drain_seconds = cpu_us, drained_us, drain_seconds


class Generator:
    """redis-benchmark or valkey-benchmark, one thread, told a number of requests.

    It cannot be told a time, so the number is taken from the rate of a short run, once for each
    server and kind of load.
    """

    def __init__(self, program, keys, seconds):
        self.program, self.keys, self.seconds = program, keys, seconds
        self.requests = {}

    def target(self, server):
        return ["-p", str(server.port)]

    def once(self, server, test, pipeline, requests):
        command = [self.program, *self.target(server), "-t", test, "-n", str(requests),
                   "-c", str(CONNECTIONS), "-P", str(pipeline), "-d", str(VALUE_BYTES),
                   "-r", str(self.keys), "--csv"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=3600)
        row = None
        # In cluster mode, a list of the nodes comes before the table.
        table = done.stdout[done.stdout.find('"test"'):]
        for found in csv.DictReader(io.StringIO(table)):
            if (found.get("test") or "").upper() == test.upper():
                row = found
        if done.returncode != 0 or row is None:
            raise RuntimeError("%s against %s failed: %s%s"
                               % (self.program, server.name, done.stdout, done.stderr))
        return float(row["rps"]), float(row["p99_latency_ms"])

    def calibrated(self, server, test, pipeline):
        key = (server.name, server.port, test, pipeline)
        if key not in self.requests:
            requests = 20000 * min(pipeline, 16)
            while True:
                began = time.monotonic()
                rate, _ = self.once(server, test, pipeline, requests)
                took = time.monotonic() - began
                if took >= 0.3:
                    break
                requests *= 4
            server.drain()
            self.requests[key] = max(1000, int(rate * self.seconds))
        return self.requests[key]

    def sample(self, server, test, pipeline):
        requests = self.calibrated(server, test, pipeline)
        before = server.cpu_seconds()
        rate, p99 = self.once(server, test, pipeline, requests)
        after = server.cpu_seconds()
        drain_seconds = server.drain()
        drained = server.cpu_seconds()
        return Sample(rate, p99, (after - before) / requests * 1e6,
                      (drained - before) / requests * 1e6, drain_seconds)


class Probe(threading.Thread):
    """One request after the other at one node, on keys of its own. A connection that has ended, or is refused,
    is made anew before anything is asked, as pools do; any other failure is an error."""

    KEYS = 1000

    def __init__(self, port, number, stop):
        super().__init__()
        self.port, self.number, self.stop, self.found = port, number, stop, []
        self.may_hold = {}  # What each key may hold: the last value that was acknowledged, and later ones.
        self.longest_ms = 0.0  # From sending a request to its reply, without the wait for earlier requests.

    def run(self):
        client, turn, due = None, 0, time.monotonic()
        while not self.stop.is_set():
            due += PROBE
            time.sleep(max(0.0, due - time.monotonic()))
            if client is None or ended(client):
                try:
                    client = Client(self.port, timeout=10.0)
                except OSError:
                    client, due = None, time.monotonic()
                    continue
            turn += 1
            sent = time.monotonic()
            try:
                self.ask(client, turn)
                error = None
            except (OSError, RuntimeError, ConnectionError) as failed:
                error = str(failed)
                if not isinstance(failed, RuntimeError):
                    client = None
            self.found.append((due, (time.monotonic() - due) * 1000, error))
            self.longest_ms = max(self.longest_ms, (time.monotonic() - sent) * 1000)

    def ask(self, client, turn):
        key = b"probe:%d:%08d" % (self.number, turn // 2 % self.KEYS)
        if turn % 2:
            client.call("GET", key)
            return
        value = b"%064d" % turn
        self.may_hold.setdefault(key, {None}).add(value)
        client.call("SET", key, value)
        self.may_hold[key] = {value}

    def lost(self, client):
        return sum(client.call("GET", key) not in values for key, values in self.may_hold.items())


def ended(client):
    client.socket.setblocking(False)
    try:
        return client.socket.recv(1, socket.MSG_PEEK) == b""
    except BlockingIOError:
        return False
    except OSError:
        return True
    finally:
        client.socket.settimeout(10.0)


class Beats:
    """SETs at several nodes, in batches, each from a process of its own so that nothing else is held up:
    so many a second for all nodes together, or as fast as they are answered."""

    SECONDS = 0.002   # Between two batches.
    FLOOD = 50        # In a batch where the next one follows at once.
    AHEAD = 8         # Batches on their way at each node.

    def __init__(self, ports, keys, rate=None):
        self.counts, self.processes = [], []
        fork = multiprocessing.get_context("fork")
        for place, port in enumerate(ports):
            count = max(1, int(rate * self.SECONDS / len(ports))) if rate else self.FLOOD
            answered = fork.Value("Q", 0, lock=False)
            pause = self.SECONDS if rate else 0.0
            run = (port, batches(keys, count, place), count, (pause, place / len(ports)), answered)
            self.counts.append(answered)
            self.processes.append(fork.Process(target=beat, args=run, daemon=True))

    def answered(self):
        return sum(answered.value for answered in self.counts)

    def __enter__(self):
        for process in self.processes:
            process.start()
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.terminate()
            process.join()


def batches(keys, count, place, most=512):
    """Batches of SETs, encoded once: keys all over the ring, others for each place."""
    head, tail = b"*3\r\n$3\r\nSET\r\n$16\r\n", b"\r\n$%d\r\n%s\r\n" % (VALUE_BYTES, b"b" * VALUE_BYTES)
    step, position = coprime_step(keys), place * 104729
    made = []
    for _ in range(min(most, max(1, 200_000 // count))):
        parts = []
        for _ in range(count):
            position = (position + step) % keys
            parts.append(head + KEY % position + tail)
        made.append(b"".join(parts))
    return made


def beat(port, made, count, rhythm, answered):
    """Sends one batch after the other and takes their replies, until it is killed."""
    connection, turn, left, (pause, offset) = None, 0, 0, rhythm
    due = time.monotonic() + pause * offset
    while True:
        # What a node could not take for a second is not made up for.
        due = max(due + pause, time.monotonic() - 1.0)
        time.sleep(max(0.0, due - time.monotonic()))
        turn += 1
        try:
            if connection is None:
                connection, left = socket.create_connection(("127.0.0.1", port), timeout=10.0), 0
            connection.sendall(made[turn % len(made)])
            left += count
            while left >= Beats.AHEAD * count:
                read = connection.recv(65536)
                if not read:
                    raise ConnectionError("closed")
                left -= read.count(b"\n")
                answered.value += read.count(b"\n")
        except OSError:
            connection = None
            time.sleep(0.01)


def ping_latencies(server, until, pause=0.001):
    """Round trips of PING on one connection, in milliseconds, until the event is set."""
    client, found = server.client(), []
    try:
        while not until.is_set():
            began = time.perf_counter()
            client.call("PING")
            found.append((time.perf_counter() - began) * 1000)
            time.sleep(pause)
    finally:
        client.close()
    return found


def ping_during(server, generator, test, pipeline, requests):
    """p99 of PING while the generator runs: (p99 ms, pings, rate of the load)."""
    done, found = threading.Event(), []
    thread = threading.Thread(target=lambda: found.extend(ping_latencies(server, done)))
    thread.start()
    try:
        rate, _ = generator.once(server, test, pipeline, requests)
    finally:
        done.set()
        thread.join()
    return percentile(found, 0.99), len(found), rate


def percentile(values, share):
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))] if ordered else float("nan")


def median(values):
    ordered = sorted(values)
    middle = len(ordered) // 2
    if not ordered:
        return float("nan")
    return ordered[middle] if len(ordered) % 2 else (ordered[middle - 1] + ordered[middle]) / 2
