"""Relays a worker's connections to a node, and counts those that end during a fetch, which can lose a job on Redis."""

import contextlib
import re
import socket
import socketserver
import threading

RECORD = re.compile(rb"\r\nHSET\r\n\$\d+\r\n\S*unacked\r\n")


class FetchRelay(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, node_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Connection)
        self.node_port, self.port = node_port, self.server_address[1]
        self.broken_fetches: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Connection(socketserver.BaseRequestHandler):
    """Sidekiq and Celery send BRPOP alone, and then wait for its reply.

    Celery ends its fetch with an EXEC that adds the job to `unacked`, and drops the job if that fails. Only an unknown
    outcome counts as a break, which a write has if its node is cut off during the commit.
    """

    def handle(self) -> None:
        self.is_fetching = self.is_recording = False
        with socket.create_connection(("127.0.0.1", self.server.node_port)) as node:
            threading.Thread(target=self.copy, args=(node, self.request), daemon=True).start()
            self.copy(self.request, node)

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        is_worker = source is self.request
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                self.is_fetching = is_worker and b"\r\nbrpop\r\n" in data.lower()
                if is_worker:
                    self.is_recording = RECORD.search(data) is not None
                elif self.is_recording and b"-UNCERTAIN " in data:
                    self.server.broken_fetches.append("record")
                sink.sendall(data)
        if self.is_fetching:
            self.is_fetching = False
            self.server.broken_fetches.append("worker" if is_worker else "node")
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
