"""The application of tasks.py. `write URL` sets new keys until it is ended, and `check URL` reads them back."""

import socket
import ssl
import sys
import time
import urllib.parse
from pathlib import Path

# Each line is the key of an acknowledged write: the time at which it began.
ACKNOWLEDGED = Path("/root/acknowledged")

# A line for each connection that it has opened or tried to.
CONNECTIONS = Path("/root/connections")


class Connection:
    def __init__(self, text: str) -> None:
        url = urllib.parse.urlsplit(text)
        stream = socket.create_connection((url.hostname, url.port), timeout=20)
        if url.scheme == "rediss":
            context = ssl.create_default_context(cafile="/root/cluster/ca.crt")
            stream = context.wrap_socket(stream, server_hostname=url.hostname)
        self.file = stream.makefile("rwb")
        self.call(f"AUTH {url.username or ''} {url.password}")

    def call(self, line: str) -> bytes:
        self.file.write(f"{line}\r\n".encode())
        self.file.flush()
        reply = self.file.readline()
        if reply.startswith((b"-WRONGPASS", b"-NOAUTH")):
            sys.exit(reply.decode())
        if not reply.startswith((b"+", b":")):
            raise ConnectionError(reply)
        return reply.strip()


def write(url: str) -> None:
    connection = None
    with ACKNOWLEDGED.open("a", buffering=1) as log, CONNECTIONS.open("a", buffering=1) as connections:
        while True:
            if connection is None:
                connections.write(f"{time.monotonic()}\n")
            try:
                connection, key = connection or Connection(url), time.monotonic()
                connection.call(f"SET {key} 1")
                log.write(f"{key}\n")
            except OSError:
                connection = None
            time.sleep(0.2)


def check(url: str) -> None:
    keys, connection = ACKNOWLEDGED.read_text().split(), Connection(url)
    parts = [keys[at : at + 20] for at in range(0, len(keys), 20)]
    print(len(keys) - sum(int(connection.call(f"EXISTS {' '.join(part)}")[1:]) for part in parts))


if __name__ == "__main__":
    {"write": write, "check": check}[sys.argv[1]](sys.argv[2])
