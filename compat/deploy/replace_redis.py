"""Runs the commands of docs/recipes/replace-redis.md as written, from a real Redis to three machines.

The page's placeholders are the real values here. Scripts stand in for ssh, sudo, apt-get and systemctl.
"""

import base64
import json
import os
import re
import subprocess
import textwrap
import time
import urllib.request
from pathlib import Path

import package
from containers import DEPLOY
from sandbox import Host, get, run, until

PAGE = DEPLOY.parent / "docs/recipes/replace-redis.md"
BRIDGE = "10.78.0.254"
MAXMEMORY_MB, ENTRY_BYTES = 6, 64_000

STAND_INS = {
    "sudo": 'exec "$@"',
    "ssh": """while [ "${1#-o}" != "$1" ]; do shift; done
        host=$1; shift; [ ! -e /hosts/$host.dead ] || exit 255
        exec nsenter --net=/hosts/$host.net chroot /hosts/$host env -i $BASE TOOLS=$TOOLS sh -c "$*" """,
    "apt-get": """test "$*" = "install haproxy"
        id haproxy || useradd --system haproxy
        mkdir -p /etc/haproxy /var/lib/haproxy; echo stock >/etc/haproxy/haproxy.cfg""",
}


def add_stand_ins(host: Host, tools: Path) -> None:
    for name, script in STAND_INS.items():
        host.write(f"/usr/local/bin/{name}", f"#!/bin/sh -e\n{script}\n").chmod(0o755)
    host.write("/usr/local/bin/systemctl", Path(__file__).with_name("systemctl").read_text()).chmod(0o755)
    base = " ".join(f"{name}={value}" for name, value in host.environment.items())
    host.environment |= {"BASE": base, "TOOLS": str(tools)}


def add_ssh_target(client: Host, name: str, node: Host) -> None:
    node.log = node.path("/node.log")
    run("mount", "--bind", f"/run/netns/{node.namespace}", client.write(f"/hosts/{name}.net", ""))
    client.path(f"/hosts/{name}").mkdir()
    run("mount", "--rbind", node.root, client.path(f"/hosts/{name}"))


def commands(page: Path) -> tuple[str, str]:
    """The page's commands as a script, and the output that it shows for the last one."""
    text = page.read_text()
    steps = re.findall(r"^\d+\. ", text, re.MULTILINE)
    blocks = [textwrap.dedent(it) for it in re.findall(r"```console\n(.*?) *```", text, re.DOTALL)]
    *lines, shown = "".join(blocks).splitlines()
    script = "\n".join(line.removeprefix("$ ") for line in lines)
    assert len(steps) <= 12 and sum(line.startswith("$ ") for line in lines) <= 12 and "redis-cli" not in text
    return script, shown


def start_s3(directory: Path, tools: Path) -> subprocess.Popen:
    folder = directory / "s3"
    folder.mkdir()
    credentials = [{"accessKey": "KEY", "secretKey": "SECRET"}]
    user = {"name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "users.json").write_text(json.dumps({"identities": [user]}))
    flags = f"""-dir=. -ip={BRIDGE} -ip.bind={BRIDGE} -master.peers=none -master.telemetry=false -volume.max=20
        -volume.minFreeSpace=0 -s3 -s3.config=users.json -s3.port.iceberg=0 -s3.localSocket=s3.sock
        -filer.localSocket=filer.sock"""
    with open(folder / "log", "w") as log:
        server = subprocess.Popen([tools / "weed", "server", *flags.split()], cwd=folder, env={}, stderr=log)

    def stores() -> bool:
        """The filer makes a bucket of the file's folder."""
        request = urllib.request.Request(f"http://{BRIDGE}:8888/buckets/my-bucket/ready", b"1", method="PUT")
        return get(request)[0] == 201 and get(f"http://{BRIDGE}:8333/")[0] != 0

    until("the S3 server", stores)
    return server


def cache_entries(name: str, megabytes: int) -> str:
    """Commands for entries that have no TTL, and do not compress."""
    values = (base64.b64encode(os.urandom(ENTRY_BYTES * 3 // 4)) for _ in range((megabytes << 20) // ENTRY_BYTES))
    return "".join(f"SET CACHE_PREFIX{name}{number} {value.decode()}\n" for number, value in enumerate(values))


def ask(host: Host, tools: Path, url: str, lines: str) -> list[str]:
    """The replies that an application on this host gets."""
    words = host.inside((str(tools / "redis-cli"), "--no-auth-warning", "-u", url))
    return run(*words, env=host.environment, input=lines).split()


def start_old_server(directory: Path, tools: Path) -> Host:
    host = Host(directory)
    host.share(tools.parent)
    settings = f"""--requirepass PASSWORD --databases 20 --notify-keyspace-events Ex --maxmemory {MAXMEMORY_MB}mb
        --maxmemory-policy allkeys-lru --repl-diskless-sync-delay 0 --user shop on >its-own ~shop:* +@all"""
    host.start(str(tools / "redis-server"), *settings.split())
    until("the old server", lambda: "NOAUTH" in host.attempt(str(tools / "redis-cli"), "PING").stdout)
    data = "RPUSH queue first second\nSET session:ann 1 EX 3600\nSELECT 19\nSET far away\nINFO stats\n"
    url = "redis://default:PASSWORD@127.0.0.1"
    ask(host, tools, url, cache_entries("old", MAXMEMORY_MB + 1))
    # Redis measures idle times in seconds. It evicts again during the import, and must then find the cache older.
    time.sleep(2)
    assert "evicted_keys:0" not in ask(host, tools, url, data)
    return host


def set_up_machines(directory: Path, binary: Path, tools: Path, old: Host) -> tuple[Host, dict[str, Host]]:
    """Step 1. Returns the application's machine and those of the nodes, whose names have both kinds of address."""
    application, nodes = Host(directory), {f"db{number}": Host(directory) for number in (1, 2, 3)}
    names = "".join(f"{it.address} {name}\n{it.ipv6_address} {name}\n" for name, it in nodes.items())
    for host in application, *nodes.values():
        host.write("/etc/hosts", f"127.0.0.1 localhost\n{old.address} old-redis\n{names}")
        run("mount", "--bind", package.build(directory, binary), host.write("/dynamo.deb", ""))
        host.run("dpkg", "--install", "/dynamo.deb")
        add_stand_ins(host, tools)
    for name, node in nodes.items():
        add_ssh_target(application, name, node)
    application.share(tools.parent)
    application.environment["AWS_ENDPOINT_URL"] = f"http://{BRIDGE}:8333"
    return application, nodes


def check(directory: Path, binary: Path, tools: Path) -> None:
    old = start_old_server(directory, tools)
    application, nodes = set_up_machines(directory, binary, tools, old)
    script, shown = commands(PAGE)
    s3 = start_s3(directory, tools)
    output = application.run("timeout", "120", "bash", "-ec", f"set -o pipefail; cd /root\n{script}")
    assert output.splitlines()[-1] == shown and "PASSWORD" not in output, output
    assert application.path("/etc/haproxy/haproxy.cfg~").read_text() == "stock\n"
    assert "dynamo-" in get(f"http://{BRIDGE}:8888/buckets/my-bucket/shop/")[1]
    s3.kill()
    for node in nodes.values():
        private = ["/etc/dynamo/dynamo.toml", "/etc/dynamo/backup.env"]
        assert node.run("stat", "--format=%U:%a", *private).split() == ["dynamo:600"] * 2
    old.stop()

    url = application.path("/root/cluster/url").read_text().strip()
    lines = "LRANGE queue 0 -1\nGET session:ann\nCONFIG GET notify-keyspace-events\nSELECT 19\nGET far\n"
    wanted = ["first", "second", "1", "notify-keyspace-events", "xE", "OK", "away"]
    replies = ask(application, tools, url, lines)
    assert replies == wanted, replies
    replies = ask(application, tools, "redis://shop:its-own@127.0.0.1:6380", "SET shop:1 v\nGET queue\n")
    assert replies[:2] == ["OK", "NOPERM"], replies
    # Under the limit for strings, twice as much again must displace the imported cache, and nothing else.
    (limit,) = re.findall(r"--set storage.max_disk=(\w+) is enough", output)
    application.run("/root/cluster/admin", "--all", "config", "set", "storage.max_disk", limit)
    writes = cache_entries("new", 2 * MAXMEMORY_MB).replace("\n", "\nSET session:bob 1 EX 3600\n")
    replies = ask(application, tools, url, writes)
    assert replies == ["OK"] * writes.count("\n"), set(replies)
    until("eviction", lambda: len(ask(application, tools, url, "KEYS CACHE_PREFIXold*\n")) < 20)
    assert ask(application, tools, url, lines) == wanted

    for node in nodes.values():
        node.attempt("dynamo", "admin", "-a", "PASSWORD", "shutdown")
