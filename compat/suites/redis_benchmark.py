"""redis-benchmark 7.0: it must end well and report a rate for each test asked for."""

import contextlib
import os
import subprocess
import sys

from harness import DIRECTORY, HOST, IS_DYNAMO, PORT, Skip, case, cases, main

sys.path.append(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from node import free_port  # noqa: E402, since it is one folder up

PROGRAM = os.path.join(DIRECTORY, "bin", "redis-benchmark")
TESTS = ["ping_inline", "ping_mbulk", "set", "get", "incr", "mset"]
TITLES = ["PING_INLINE", "PING_MBULK", "SET", "GET", "INCR", "MSET (10 keys)"]
# What it runs when nothing is chosen, in its order.
DEFAULT_RUN = [
    "PING_INLINE", "PING_MBULK", "SET", "GET", "INCR", "LPUSH", "RPUSH", "LPOP", "RPOP", "SADD",
    "HSET", "SPOP", "ZADD", "ZPOPMIN", "LPUSH (needed to benchmark LRANGE)",
    "LRANGE_100 (first 100 elements)", "LRANGE_300 (first 300 elements)",
    "LRANGE_500 (first 500 elements)", "LRANGE_600 (first 600 elements)", "MSET (10 keys)",
]  # fmt: skip


def bench(*words, port=PORT):
    command = [PROGRAM, "-h", HOST, "-p", str(port), *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    output = done.stdout + done.stderr
    if done.returncode != 0:
        raise AssertionError(f"exit code {done.returncode}:\n{output[-3000:]}")
    for bad in ["Error from server", "WARNING", "Could not", "ERR "]:
        if bad in output:
            raise AssertionError(f"{bad!r} in the output:\n{output[-3000:]}")
    return output


def rates(output):
    """Title to requests per second, from the lines of --csv."""
    found = {}
    for line in output.splitlines():
        cells = [cell.strip('"') for cell in line.split('","')]
        if len(cells) > 1 and cells[0] != "test":
            found[cells[0]] = float(cells[1])
    return found


@cases(1, 16)
def default_tests_at_pipeline(pipeline):
    found = rates(bench("-t", ",".join(TESTS), "-n", 5000, "-c", 20, "-P", pipeline, "--csv"))
    for title in TITLES:
        if found.get(title, 0) <= 0:
            raise AssertionError(f"no rate for {title}: {found}")


def run_all(port):
    found = rates(bench("-n", 2000, "-c", 20, "--csv", port=port))
    if list(found) != DEFAULT_RUN or min(found.values()) <= 0:
        raise AssertionError(f"no rate for each test: {found}")


@case
def the_default_run_from_end_to_end():
    run_all(PORT)


@contextlib.contextmanager
def cluster_of_three():
    """A port of `dynamo demo`, which shows its prompt once the cluster stands."""
    program = os.environ.get("COMPAT_BINARY")
    if not (IS_DYNAMO and program):
        raise Skip("needs the binary of a dynamo node")
    first = free_port(3)
    command = [program, "demo", "--nodes", "3", "--port", str(first)]
    if os.environ.get("COMPAT_ENGINE") != "fjall":
        command.append("--memory")
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            text = ""
            while not text.endswith("dynamo> "):
                letter = process.stdout.read(1)
                if not letter:
                    raise AssertionError(f"the cluster has ended:\n{text}")
                text += letter
            yield first + 1
        finally:
            # It ends its nodes when nobody speaks to it any more.
            process.stdin.close()


@case
def the_default_run_on_a_cluster_of_three():
    with cluster_of_three() as port:
        run_all(port)


@case
def resp3_random_keys_and_larger_values():
    output = bench("-3", "-t", "set,get", "-n", 5000, "-c", 10, "-r", 1000, "-d", 1024, "--csv")
    if len(rates(output)) != 2:
        raise AssertionError(output)


@case
def the_stream_test_of_valkey_benchmark():
    output = bench("-n", 2000, "-c", 20, "-q", "XADD", "mystream", "*", "myfield", "xxx")
    if "requests per second" not in output:
        raise AssertionError(output)


@case
def two_threads():
    output = bench("--threads", 2, "-t", "set,get", "-n", 4000, "-c", 10, "-q")
    if output.count("requests per second") < 2:
        raise AssertionError(output)


@case
def a_command_of_ones_own():
    output = bench("-n", 2000, "-c", 5, "-r", 100, "-q", "SETEX", "bench:__rand_int__", 100, "v")
    if "requests per second" not in output:
        raise AssertionError(output)


if __name__ == "__main__":
    main()
