"""images.py DOCKERFILE BINARY RELEASE_BINARY OUTPUT: makes the pods' images from this machine's programs."""

import hashlib
import json
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

# Besides HAProxy, these are in Debian's base image.
PROGRAMS = "sh bash cat cut getent grep haproxy sleep sort timeout".split()
# As in the official image.
HAPROXY = {"StopSignal": "SIGUSR1", "Cmd": ["/bin/haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]}


def run(*words: str | Path) -> str:
    return subprocess.check_output(words, text=True).strip()


def write_layer(binary: str, archive: Path) -> str:
    """Writes a root with this server, and returns its digest."""
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        root.chmod(0o755)
        programs = [shutil.which(name) or name for name in PROGRAMS]
        run("install", "-D", "--strip", binary, root / "usr/local/bin/dynamo")
        run("install", "-D", "--target-directory", root / "bin", *programs)
        for library in set(re.findall(r"\s(/\S+) \(0x", run("ldd", binary, *programs))):
            run("install", "-D", library, f"{root}{library}")
        run("tar", "-cf", archive / "layer", "-C", root, ".")
    digest = hashlib.sha256((archive / "layer").read_bytes()).hexdigest()
    (archive / "layer").rename(archive / f"{digest}.tar")
    return digest


def settings_of(dockerfile: str) -> dict[str, Any]:
    def each(instruction: str) -> list[str]:
        return re.findall(rf"^{instruction} (.*)", dockerfile, re.MULTILINE)

    variables = ["PATH=/usr/local/bin:/bin", *each("ENV")]
    return {"User": each("USER")[-1], "Entrypoint": json.loads(each("ENTRYPOINT")[-1]), "Env": variables}


def main(dockerfile: str, binary: str, released: str, output: str) -> None:
    server = settings_of(Path(dockerfile).read_text())
    platform = {"os": "linux", "architecture": run("dpkg", "--print-architecture")}
    with tempfile.TemporaryDirectory() as directory:
        archive = Path(directory)
        current = write_layer(binary, archive)
        manifest = []
        for name, layer, settings in [
            ("pause:test", current, {"Entrypoint": ["/bin/sleep", "infinity"]}),
            ("haproxy:lts", current, HAPROXY),
            ("dynamo:current", current, server),
            ("dynamo:released", write_layer(released, archive), server),
        ]:
            image = platform | {"config": settings, "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}"]}}
            (archive / f"{name}.json").write_text(json.dumps(image))
            manifest.append({"Config": f"{name}.json", "RepoTags": [name], "Layers": [f"{layer}.tar"]})
        (archive / "manifest.json").write_text(json.dumps(manifest))
        run("tar", "-cf", output, "-C", archive, *(file.name for file in archive.iterdir()))


if __name__ == "__main__":
    main(*sys.argv[1:])
