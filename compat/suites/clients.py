"""Clients for the suites that spread their work over the nodes of a cluster."""

import itertools
import os
from concurrent.futures import ThreadPoolExecutor

import redis
from harness import HOST, IS_DYNAMO, PORT, key

PORTS = [int(port) for port in os.environ.get("COMPAT_PORTS", str(PORT)).split()]
TIMEOUT_S = 20


def port_of(number):
    """The port for the client with this number: clients take the nodes in turn."""
    return PORTS[number % len(PORTS)]


class Client:
    """One connection that returns replies as the server sent them, raises errors, and never retries."""

    def __init__(self, number=0, port=None):
        self.number = number
        self.connection = redis.Connection(
            host=HOST, port=port or port_of(number), protocol=2, decode_responses=True, socket_timeout=TIMEOUT_S
        )
        self.connection.connect()

    def __call__(self, *command):
        return self.pipeline([command])[0]

    def send(self, commands):
        self.connection.send_packed_command(self.connection.pack_commands(commands))

    def read(self):
        return self.connection.read_response()

    def pipeline(self, commands):
        """Returns all replies. Raises the first error, after it has read them all."""
        self.send(commands)
        replies = []
        for _ in commands:
            try:
                replies.append(self.read())
            except redis.ResponseError as error:
                replies.append(error)
        raise_first_error(replies)
        return replies

    def multi(self, *commands):
        """Returns the reply of EXEC: None if a watched key has changed."""
        replies = self.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
        for reply in replies or []:
            if isinstance(reply, Exception):
                # Other commands of the transaction may have run, so this must not look like a TRYAGAIN.
                raise redis.ResponseError(f"an error inside EXEC: {replies!r}")
        return replies

    def eval(self, script, keys=(), arguments=()):
        return self("EVAL", script, len(keys), *keys, *arguments)


def raise_first_error(replies):
    for reply in replies:
        if isinstance(reply, Exception):
            raise reply


def concurrently(*functions):
    """Runs each function in a thread, with a client at the next node. Returns their results."""
    clients = [Client(number) for number in range(len(functions))]
    with ThreadPoolExecutor(len(functions)) as pool:
        futures = [pool.submit(function, client) for function, client in zip(functions, clients, strict=True)]
        return [future.result() for future in futures]


def distant_keys(*names):
    """Returns a fresh key for each name. On a cluster, neighbors in the list have different seats."""
    client, keys, previous = Client(), [], None
    for name in names:
        for candidate in map(key, itertools.repeat(name)):
            seat = client("RING", "OWNERS", candidate)[0] if IS_DYNAMO and len(PORTS) > 1 else object()
            if seat != previous:
                keys.append(candidate)
                previous = seat
                break
    return keys
