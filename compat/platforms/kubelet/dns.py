"""dns.py ADDRESS: stands in for CoreDNS. It answers for Services and their pods, from `kubectl proxy`.

It caches answers and denials, and denies the names of pods while the file `no-records` exists.
"""

import json
import socket
import struct
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

# The default of CoreDNS's plugin for Kubernetes.
TTL_SECONDS = 5
HEADER_BYTES = 12
TYPE_A = b"\0\1"
FOUND = 0x8580
NO_SUCH_NAME = 0x8583


def get(namespace: str, kind: str, name: str) -> Any:
    with urllib.request.urlopen(f"http://127.0.0.1:8001/api/v1/namespaces/{namespace}/{kind}/{name}") as reply:
        return json.load(reply)


def look_up(name: tuple[str, ...]) -> list[str]:
    if name[-3:] != ("svc", "cluster", "local") or len(name) not in (5, 6):
        return []
    *pod, service, namespace = name[:-3]
    if pod and Path("no-records").exists():
        return []
    try:
        if not pod and (address := get(namespace, "services", service)["spec"]["clusterIP"]) != "None":
            return [address]
        subsets = get(namespace, "endpoints", service).get("subsets", [])
    except OSError:
        return []
    endpoints = [it for subset in subsets for it in subset.get("addresses", [])]
    return [it["ip"] for it in endpoints if pod in ([], [it.get("hostname")])]


def serve(address: str) -> None:
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((address, 53))
    cache: dict[tuple[str, ...], tuple[float, list[str]]] = {}
    while True:
        query, client = server.recvfrom(4096)
        name: tuple[str, ...] = ()
        at = HEADER_BYTES
        while length := query[at]:
            name += (query[at + 1 : at + 1 + length].decode().lower(),)
            at += 1 + length
        expiry, addresses = cache.get(name, (0, []))
        if expiry <= time.monotonic():
            addresses = look_up(name)
            cache[name] = time.monotonic() + TTL_SECONDS, addresses
        # Each record points at the name in the question.
        prefix = struct.pack(">3HIH", 0xC000 | HEADER_BYTES, 1, 1, TTL_SECONDS, 4)
        records = [prefix + socket.inet_aton(it) for it in addresses if query[at + 1 : at + 3] == TYPE_A]
        header = query[:2] + struct.pack(">5H", FOUND if addresses else NO_SUCH_NAME, 1, len(records), 0, 0)
        server.sendto(header + query[HEADER_BYTES : at + 5] + b"".join(records), client)


if __name__ == "__main__":
    serve(sys.argv[1])
