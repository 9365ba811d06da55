"""Three nodes that accept only TLS, from clients and from each other, with certificates made by OpenSSL."""

import contextlib
import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from node import Node, NodeFailed, free_port

PASSWORD = "only-for-this-test"
SETTLE_TIMEOUT_S = 120
CA = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\nsubjectKeyIdentifier=hash\n"
LEAF = "subjectAltName=IP:127.0.0.1,DNS:localhost\nauthorityKeyIdentifier=keyid\n"
P256 = "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256"


def make_certificates(directory: Path) -> None:
    """Each node gets another key format. `v1` is a server certificate without extensions, as many tutorials make."""

    def openssl(words: str) -> bytes:
        return subprocess.run(["openssl", *words.split()], cwd=directory, check=True, capture_output=True).stdout

    def issue(name: str, make_key: str, extensions: str, issuer: str) -> None:
        (directory / f"{name}.key").write_bytes(openssl(make_key))
        (directory / "extensions").write_text(extensions)
        openssl(f"req -new -key {name}.key -subj /CN={name} -out request")
        signer = f"-signkey {name}.key" if issuer == name else f"-CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial"
        extend = "-extfile extensions" if extensions else ""
        openssl(f"x509 -req -in request -days 365 {signer} {extend} -out {name}.crt")

    issue("ca", P256, CA, "ca")
    issue("intermediate", P256, CA, "ca")
    issue("client", P256, LEAF, "ca")
    issue("v1", P256, "", "ca")
    issue("n1", "genrsa -traditional 2048", LEAF, "ca")
    issue("n2", "ecparam -genkey -name secp384r1", LEAF, "ca")
    issue("n3", "pkey -in n1.key", LEAF, "intermediate")
    with open(directory / "n3.crt", "ab") as chain:
        chain.write((directory / "intermediate.crt").read_bytes())
    for file in directory.glob("n3.*"):
        file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))
    for name, label in ("n1", "RSA PRIVATE"), ("n2", "EC PRIVATE"), ("n3", "PRIVATE"):
        assert f"BEGIN {label} KEY" in (directory / f"{name}.key").read_text()
    (directory / "password").write_text(PASSWORD + "\n")


def tls_flags(certificates: Path) -> list[str]:
    """The flags that redis-cli, redis-benchmark and `dynamo admin` share."""
    files = {"--cacert": "ca.crt", "--cert": "client.crt", "--key": "client.key"}
    return ["--tls", *(word for flag, name in files.items() for word in (flag, str(certificates / name)))]


class TlsNode(Node):
    """A node whose only client port uses TLS and needs a client certificate and the password."""

    def __init__(self, binary: Path, certificates: Path, name: str, port: int, settings: list[str]) -> None:
        super().__init__(binary, "memory")
        self.certificates, self.name, self.port, self.settings = certificates, name, port, settings

    def launch(self) -> None:
        settings = [
            f"node.name={self.name}",
            "port=0",
            f"tls-port={self.port}",
            f"tls-cert-file={self.certificates / self.name}.crt",
            f"tls-key-file={self.certificates / self.name}.key",
            f"tls-ca-cert-file={self.certificates / 'ca.crt'}",
            "tls-auth-clients=yes",
            f"client.password_file={self.certificates / 'password'}",
            # A busy machine must not fail the test.
            "cluster.request_timeout_ms=20000",
            *self.settings,
        ]
        command = [*self.command(), *(f"--set={setting}" for setting in settings)]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def admin(self, *words: str) -> subprocess.CompletedProcess[str]:
        flags = ["-u", f"rediss://:{PASSWORD}@127.0.0.1:{self.port}", *tls_flags(self.certificates)]
        return subprocess.run([self.binary, "admin", *flags, *words], capture_output=True, text=True, timeout=60)

    def wait_for_members(self, size: int) -> None:
        """Waits until the node reaches all members, and the first owner of each partition is its seat."""
        deadline = time.monotonic() + SETTLE_TIMEOUT_S
        while self.process.poll() is None and time.monotonic() < deadline:
            status, ring = (self.admin("--json", "--insecure", verb) for verb in ("status", "map"))
            if status.returncode == ring.returncode == 0 and json.loads(status.stdout)["reachable"] == size:
                rows = json.loads(ring.stdout)
                seats = {row["seat"] for row in rows}
                if len(seats) == size and all(row["owners"][0] == row["seat"] for row in rows):
                    return
            time.sleep(0.1)
        raise NodeFailed(f"{self.name} did not reach {size} members:\n{self.log_tail()}")

    def close(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        self.stop()


@contextlib.contextmanager
def three_nodes(binary: Path) -> Iterator[list[TlsNode]]:
    with contextlib.ExitStack() as stack:
        certificates = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dynamo-tls-")))
        make_certificates(certificates)
        first = free_port(3)
        nodes: list[TlsNode] = []
        for number in range(3):
            seeds = f"localhost:{first + 10_000}" if nodes else ""
            settings = ["peer.tls=yes", f"peer.seeds={seeds}"]
            node = TlsNode(binary, certificates, f"n{number + 1}", first + number, settings)
            stack.callback(node.close)
            node.launch()
            nodes.append(node)
        for node in nodes:
            node.wait_for_members(3)
        yield nodes
