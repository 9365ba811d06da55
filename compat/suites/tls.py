"""redis-cli, redis-benchmark and redis-py over TLS, with a client certificate and a user. See run_tls.py."""

import os
import socket
import ssl
import subprocess
import sys
from pathlib import Path
from urllib.parse import urlsplit

import redis
import redis.asyncio
from harness import DIRECTORY, case, cases, equal, key, main, raises

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from node import free_port
from tls_cluster import PASSWORD, TlsNode, tls_flags

URLS = os.environ["COMPAT_URLS"].split()
CERTIFICATES = Path(os.environ["COMPAT_CERTIFICATES"])
FILES = {
    "ssl_ca_certs": str(CERTIFICATES / "ca.crt"),
    "ssl_certfile": str(CERTIFICATES / "client.crt"),
    "ssl_keyfile": str(CERTIFICATES / "client.key"),
    "socket_timeout": 60,
}


def connect(node, **options):
    return redis.Redis.from_url(URLS[node], **{**FILES, **options})


def tool(program, url, *words, stdin="", tls=True):
    url = urlsplit(url)
    flags = ["-p", str(url.port), "--user", url.username, "-a", url.password, *(tls_flags(CERTIFICATES) if tls else [])]
    command = [Path(DIRECTORY) / "bin" / program, *flags, *words]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120)


@case
def redis_cli_writes_on_one_node_and_reads_on_the_others():
    name = key()
    equal(tool("redis-cli", URLS[0], "SET", name, "value").stdout, "OK\n")
    for url in URLS[1:]:
        equal(tool("redis-cli", url, "-3", "GET", name).stdout, "value\n")
    equal(tool("redis-cli", URLS[1], "ACL", "WHOAMI").stdout.strip(), urlsplit(URLS[1]).username)


@case
def redis_cli_pipes_commands():
    name = key()
    done = tool("redis-cli", URLS[2], "--pipe", stdin=f"INCR {name}\r\n" * 2000)
    assert "errors: 0, replies: 2000" in done.stdout, done
    equal(connect(0).get(name), b"2000")


@case
def redis_cli_without_tls_is_told_why():
    done = tool("redis-cli", URLS[0], "PING", tls=False)
    assert "plain text on a TLS port" in done.stdout + done.stderr, done


@cases(0, 1, 2)
def redis_benchmark_runs_pipelines(node):
    name = key()
    done = tool("redis-benchmark", URLS[node], "-c", "8", "-P", "16", "-n", "1280", "-q", "RPUSH", name, "x" * 200)
    equal((done.returncode, done.stderr), (0, ""))
    assert connect(node - 1).llen(name) >= 1280


@cases(2, 3)
def redis_py_runs_transactions_and_large_values(protocol):
    first, second, value = key(), key(), os.urandom(2 << 20)
    equal(connect(0, protocol=protocol).pipeline().set(first, value).incr(second).execute(), [True, 1])
    for node in 1, 2:
        assert connect(node, protocol=protocol).mget(first, second) == [value, b"1"]


@case
async def redis_py_asyncio_gets_messages_from_another_node():
    channel, client = key(), redis.asyncio.Redis.from_url(URLS[1], **FILES)
    async with client, client.pubsub() as subscriber:
        await subscriber.subscribe(channel)
        equal((await subscriber.get_message(timeout=30))["type"], "subscribe")
        connect(2).publish(channel, "hello")
        equal((await subscriber.get_message(timeout=30))["data"], b"hello")


@case
def redis_py_needs_both_the_certificate_and_the_password():
    raises(redis.ConnectionError, "", connect(0, ssl_certfile=None, ssl_keyfile=None).ping)
    anonymous = redis.Redis("localhost", urlsplit(URLS[0]).port, ssl=True, **FILES)
    raises(redis.AuthenticationError, "", anonymous.ping)


@cases(0, 1, 2)
def redis_py_reaches_only_its_users_keys(node):
    admin = redis.Redis("localhost", urlsplit(URLS[node]).port, password=PASSWORD, ssl=True, **FILES)
    name, client = key(), connect(node)
    admin.mset({"foreign": 1, name: 2})
    raises(redis.exceptions.NoPermissionError, "", client.get, "foreign")
    for seen in client.keys(), list(client.scan_iter(count=1000)):
        assert name.encode() in seen and b"foreign" not in seen, seen
    equal(admin.acl_log(1)[0]["object"], "foreign")
    equal(admin.acl_getuser("app")["keys"], ["~tls*", "~redis-rs:*"])


@cases(0, 1, 2)
def tls_1_2_works_with_each_key_format(node):
    context = ssl.create_default_context(cafile=FILES["ssl_ca_certs"])
    context.load_cert_chain(FILES["ssl_certfile"], FILES["ssl_keyfile"])
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    url = urlsplit(URLS[node])
    plain = socket.create_connection((url.hostname, url.port), timeout=60)
    with context.wrap_socket(plain, server_hostname=url.hostname, suppress_ragged_eofs=False) as connection:
        connection.sendall(f"AUTH {url.username} {url.password}\r\nPING\r\nQUIT\r\n".encode())
        equal(connection.makefile("rb").read(), b"+OK\r\n+PONG\r\n+OK\r\n")


@case
def a_certificate_without_extensions_serves_clients():
    node = TlsNode(os.environ["COMPAT_BINARY"], CERTIFICATES, "v1", free_port(), [])
    try:
        node.launch()
        node.wait_for_members(1)
        equal(tool("redis-cli", f"rediss://default:{PASSWORD}@localhost:{node.port}", "PING").stdout, "PONG\n")
    finally:
        node.close()


main()
