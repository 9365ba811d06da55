"""Client libraries behind one interface, so that a suite can take all of them through the same faults."""

import asyncio
import json
import subprocess
import time
from pathlib import Path

from harness import equal

KEYS = 60
TIMEOUT_S = 120


class RedisPy:
    def __init__(self, client):
        self.call = client.execute_command
        self.close = client.close


class Ioredis:
    """`mode` is `cluster` or `sentinel`."""

    def __init__(self, mode, ports):
        command = ["node", Path(__file__).with_name("ioredis_driver.mjs"), mode, *map(str, ports)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, *words):
        print(json.dumps(words), file=self.process.stdin, flush=True)
        answer = json.loads(self.process.stdout.readline())
        if "error" in answer:
            raise ConnectionError(answer["error"])
        return answer["reply"].encode() if isinstance(answer["reply"], str) else answer["reply"]

    def close(self):
        self.process.kill()
        self.process.wait()


class Glide:
    def __init__(self, port):
        from glide import GlideClusterClient, GlideClusterClientConfiguration, NodeAddress

        self.run = asyncio.new_event_loop().run_until_complete
        configuration = GlideClusterClientConfiguration([NodeAddress("127.0.0.1", port)])
        self.client = eventually(lambda: self.run(GlideClusterClient.create(configuration)))

    def call(self, *words):
        return self.run(self.client.custom_command(list(words)))

    def close(self):
        self.run(self.client.close())


def eventually(attempt):
    """Retries as an application does while a node fails. On a busy machine, any request can time out."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except Exception:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def write(name, driver, phase):
    for number in range(KEYS):
        eventually(lambda number=number: driver.call("SET", f"{name}:{phase}:{number}", str(number)))


def verify(name, driver, *phases):
    for phase in phases:
        for number in range(KEYS):
            key = f"{name}:{phase}:{number}"
            equal(eventually(lambda key=key: driver.call("GET", key)), str(number).encode(), key)
