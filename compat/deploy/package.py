"""Builds the Debian package, installs it on a host, and runs the unit's command as systemd would."""

import configparser
import functools
import os
import shutil
import socket
from pathlib import Path

from containers import DEPLOY
from sandbox import TIMEOUT_S, Host, run, until

BACKUP = "/lib/systemd/system/dynamo-backup"

FORMER_PACKAGE = """
    mkdir -p /former/DEBIAN /former/etc/dynamo; echo '# Other defaults.' >/former/etc/dynamo/dynamo.toml
    dpkg-deb --field /dynamo.deb | sed 's/^Version: .*/Version: 0.7.0/' >/former/DEBIAN/control
    echo /etc/dynamo/dynamo.toml >/former/DEBIAN/conffiles
    dpkg-deb --build /former; dpkg --force-confold --install /former.deb"""


def check_backups(host: Host) -> None:
    """The timer's service keeps the newest backups, and deletes none after a failure."""
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(host.run("cat", f"{BACKUP}.service"))
    command = unit["Service"]["ExecStart"]
    directory = host.path(f"/var/lib/{unit['Service']['StateDirectory']}")
    old = [directory / f"dynamo-2001010{day}T030000Z" for day in (1, 2, 3)]
    for backup in old:
        backup.mkdir(parents=True)
        (backup / "backup.dyn").touch()
    environment = ["env", *unit["Service"]["Environment"].split(), "KEEP=2"]
    assert host.attempt(*environment, "OPTIONS=--user nobody", "sh", "-c", command).returncode == 1
    assert sorted(directory.glob("dynamo-*")) == old
    host.run(*environment, "sh", "-c", command)
    kept, new = sorted(directory.glob("dynamo-*"))
    assert kept == old[-1] and (new / "backup.dyn").exists()


@functools.cache
def build(directory: Path, binary: Path) -> Path:
    # Compressing a debug build takes long.
    uncompressed = os.environ | {"DPKG_DEB_COMPRESSOR_TYPE": "none", "TMPDIR": str(directory)}
    return Path(run(DEPLOY / "debian" / "build", binary, directory, env=uncompressed).strip())


def check(directory: Path, binary: Path) -> None:
    package = build(directory, binary)
    host = Host(directory)
    run("mount", "--bind", package, host.write("/dynamo.deb", ""))
    assert "systemctl enable" in host.run("dpkg", "--install", "/dynamo.deb")
    unit_file = "/lib/systemd/system/dynamo.service"
    if shutil.which("systemd-analyze"):
        verified = host.attempt("systemd-analyze", "verify", unit_file, f"{BACKUP}.timer", f"{BACKUP}.service")
        assert verified.returncode == 0 and "dynamo" not in verified.stderr, verified.stderr
    else:
        print("note    systemd-analyze is not installed, so the unit was not verified")
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(host.run("cat", unit_file))
    service = unit["Service"]
    assert service["Type"] == "notify"

    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.bind(str(host.path("/run/notify")))
    manager.settimeout(TIMEOUT_S)
    host.path("/run/notify").chmod(0o666)
    host.environment["NOTIFY_SOCKET"] = "/run/notify"

    def start() -> None:
        host.start(*service["ExecStart"].split(), user=service["User"])

    def notified(*parts: str) -> None:
        until(f"{parts}", lambda: all(map(manager.recv(4096).decode().__contains__, parts)))

    # A node that waits for its peers has started, and says so.
    settings = {"DYNAMO_CLUSTER_BOOTSTRAP_EXPECT": "2", "DYNAMO_PEER_SEEDS": "127.0.0.1:16379"}
    plain, host.environment = host.environment, host.environment | settings
    start()
    notified("READY=1\n", "STATUS=waiting for nodes: found 1 of 2")
    assert host.stop() == 0

    host.environment = plain
    start()
    notified("READY=1\n", "STATUS=ready\n")
    host.run("dynamo", "admin", "set", "key", "kept")
    check_backups(host)
    host.run("dynamo", "admin", "config", "set", "slowlog.max_len", "77")
    host.run("dynamo", "admin", "config", "rewrite")
    host.run(*service["ExecReload"].replace("$MAINPID", str(host.process.pid)).split())
    assert host.stop() == 0
    notified("STOPPING=1\n")

    # An upgrade keeps the edited file and the data, and asks nothing. Up to 0.7.0, that file was a conffile.
    host.run("sh", "-ec", FORMER_PACKAGE)
    assert "one node at a time" in host.run("sh", "-c", "dpkg --install /dynamo.deb </dev/null")
    start()
    notified("STATUS=ready\n")
    assert "kept" in host.run("dynamo", "admin", "get", "key")
    assert "77" in host.run("dynamo", "admin", "config", "get", "slowlog.max_len")
    assert host.stop() == 0
    host.run("dpkg", "--purge", "dynamo")
    assert not host.path("/usr/bin/dynamo").exists() and not host.path("/etc/dynamo/dynamo.toml").exists()
    assert host.path("/var/lib/dynamo/node.toml").exists()


def check_recipe(directory: Path, binary: Path) -> None:
    """Runs the manual's commands for a distribution without dpkg."""
    host, root = Host(directory), DEPLOY.parent
    run("mount", "--bind", binary, host.write("/target/dist/dynamo", ""))
    for name in "dynamo.toml", "deploy/dynamo.service":
        host.write(name, (root / name).read_text())
    block = (root / "docs/install.md").read_text().split("On another distribution")[1].split("```")[1]
    *steps, last = (line.removeprefix("# ") for line in block.splitlines()[1:])
    host.run("sh", "-ec", "\n".join(steps))
    assert last == "systemctl enable --now dynamo"
    unit = configparser.ConfigParser(interpolation=None)
    unit.read_string(host.run("cat", "/etc/systemd/system/dynamo.service"))
    service = unit["Service"]
    host.run("install", "-d", "-o", service["User"], f"/var/lib/{service['StateDirectory']}")
    host.start(*service["ExecStart"].split(), user=service["User"])
    until("a write", lambda: "OK" in host.attempt("dynamo", "admin", "set", "key", "1").stdout)
    host.run("dynamo", "admin", "config", "rewrite")
    assert host.stop() == 0 and host.path("/var/lib/dynamo/node.toml").exists()
