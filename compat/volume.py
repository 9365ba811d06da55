"""A file system that can lose power. It works as the one in tests/system/crash/power.rs does."""

import shutil
import subprocess
import tempfile
from pathlib import Path

# Enough for the disk reserves of all nodes. The image is sparse.
IMAGE_BYTES = 4 << 30


def run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(f"{command[0]}: {' '.join(done.stderr.split())}")


class Volume:
    """Without root, loop devices or mkfs.ext4, `path` is a plain directory, and `problem` says why."""

    def __init__(self) -> None:
        self.directory = Path(tempfile.mkdtemp(prefix="dynamo-volume-"))
        self.image, self.path = self.directory / "image", self.directory / "disk"
        self.problem: str | None = None
        self.path.mkdir()
        try:
            with self.image.open("wb") as image:
                image.truncate(IMAGE_BYTES)
            run("mkfs.ext4", "-q", "-N", "8192", "-J", "size=8", self.image)
            self.mount()
            unsynced = self.path / "unsynced"
            unsynced.write_text("data")
            self.lose_power()
            if unsynced.exists() and unsynced.read_text():
                self.problem = "unsynced data survives on this machine"
        except OSError as failure:
            self.problem = str(failure)

    def mount(self) -> None:
        run("mount", "-o", "loop,noauto_da_alloc", self.image, self.path)

    def lose_power(self) -> None:
        """Discards unsynced data. No file may be open."""
        run("mount", "-o", "remount,abort", self.path)
        run("umount", self.path)
        # A mount namespace that was created meanwhile keeps the aborted file system alive, and `mount` would reuse it.
        copy = self.directory / "copy"
        run("cp", "--sparse=always", self.image, copy)
        copy.replace(self.image)
        self.mount()

    def close(self) -> None:
        if self.path.is_mount():
            run("umount", "--lazy", self.path)
        shutil.rmtree(self.directory)
