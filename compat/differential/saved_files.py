"""Gives dynamo the ACL files and settings that Redis 8 and Valkey 9 write, and OpenSSL's default certificates."""

import argparse
import contextlib
import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

from migration import TIMEOUT_S, Client, by_name, wait_until
from servers import free_port, start_oracle, start_ours


def run(*words: object) -> str:
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def acl_file_and_flags(binary: Path, program: Path) -> None:
    file = Path("users.acl").resolve()
    file.write_text("")
    with contextlib.closing(start_oracle(str(program), ["--aclfile", str(file)])) as server:
        source = Client(server.port)
        names = source("COMMAND", "LIST") + [b"@" + name for name in source("ACL", "CAT")]
        source("ACL", "SETUSER", "denied", "+@all", *(b"-" + name for name in sorted(names)))
        source.run("acl setuser app on >pw %R~a* +@read +psync (~b +set); acl save")
        settings = by_name(source("CONFIG", "GET", "*"))
    # Every setting as a flag. `check` opens no port.
    flags = [word.decode() for name, value in settings.items() if value for word in (b"--" + name, value)]
    assert f"acl_file = {json.dumps(str(file))}" in run(binary, "check", *flags)
    with contextlib.closing(start_ours(binary, settings=[f"aclfile={file}"])) as node:
        client = Client(node.port)
        client.run("auth app pw; get a; set b 1")
        assert client.call("SET", "a", "1").startswith(b"-NOPERM")


def certificates(binary: Path, redis_cli: Path) -> None:
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    for words in (
        f"req -x509 {key} -keyout CA.key -out CA.crt -subj /CN=localhost",
        f"req -new {key} -keyout OLD.key -out app.csr -subj /CN=app",
        "x509 -req -in app.csr -CA CA.crt -CAkey CA.key -CAcreateserial -out OLD.crt",
    ):
        run("openssl", *words.split())
    port, own = free_port(), Path("CA").resolve()
    settings = [f"tls-port={port}", "tls-auth-clients=yes", "peer.tls=yes"]
    settings += [f"tls-cert-file={own}.crt", f"tls-key-file={own}.key", f"tls-ca-cert-file={own}.crt"]

    def ping(certificate: str, key: str) -> list[str]:
        return ["-p", str(port), "--tls", "--cacert", "CA.crt", "--cert", certificate, "--key", key, "PING"]

    with contextlib.closing(start_ours(binary, settings=settings)) as node:
        assert "PONG" in run(redis_cli, *ping("CA.crt", "CA.key"))
        assert "PONG" in run(binary, "admin", *ping("CA.crt", "CA.key"))
        done = subprocess.run([redis_cli, *ping("OLD.crt", "OLD.key")], capture_output=True, timeout=TIMEOUT_S)
        is_version_1 = "Version: 1" in run("openssl", "x509", "-in", "OLD.crt", "-text")
        assert (b"PONG" in done.stdout) != is_version_1, done
        if is_version_1:
            log = Path(node.directory) / "output"
            wait_until(lambda: "NEW.crt`" in log.read_text())
            run("sh", "-ec", re.findall(r"version 1: .*?`(.*?)`", log.read_text())[0])
            assert "PONG" in run(redis_cli, *ping("NEW.crt", "OLD.key"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=os.path.abspath, required=True, help="our binary")
    parser.add_argument("--programs", type=os.path.abspath, required=True, help="the folder of the real servers")
    options = parser.parse_args()
    binary, programs = Path(options.binary), Path(options.programs)
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        certificates(binary, programs / "redis-cli")
        for name in "redis-server-8", "valkey-server":
            acl_file_and_flags(binary, programs / name)


if __name__ == "__main__":
    main()
