"""valkey-benchmark without `-t`: every default test must run, and none may get an error."""

import csv
import os
import subprocess

from clients import PORTS, Client
from harness import DIRECTORY, HOST, case, equal, main

# The first word of each title, in order.
TESTS = """PING_INLINE PING_MBULK SET GET INCR LPUSH RPUSH LPOP RPOP SADD HSET SPOP ZADD ZPOPMIN LPUSH LRANGE_100
LRANGE_300 LRANGE_500 LRANGE_600 MSET MGET XADD FUNCTION FCALL""".split()


@case
def the_default_run_has_no_errors() -> None:
    program = os.path.join(DIRECTORY, "bin", "valkey-benchmark")
    command = [program, "-h", HOST, "-p", str(PORTS[-1]), "-n", "100", "-c", "5", "--csv"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=500)
    # The program exits with 1 at the first error reply.
    equal((done.returncode, done.stderr), (0, ""), done.stdout)
    rates = [(row["test"].split()[0], float(row["rps"])) for row in csv.DictReader(done.stdout.splitlines())]
    equal([test for test, rate in rates if rate > 0], TESTS)
    equal(Client()("XLEN", "mystream"), 100)
    Client()("FUNCTION", "FLUSH")


if __name__ == "__main__":
    main()
