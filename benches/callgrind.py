"""Counts the instructions of nodes that run under callgrind."""

import re
import shutil
import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from servers import Server

COMMAND = ["valgrind", "--tool=callgrind", "--fair-sched=yes", "--instr-atstart=no", "--callgrind-out-file=profile"]
# A node runs about fifty times slower. These settings keep timeouts, the slow log and most timer work out of the count.
SETTINGS = ["cluster.request_timeout_ms=20000", "repair.interval_ms=3600000", "slowlog-log-slower-than=60000000"]


def control(nodes: Sequence[Server], *words: str) -> list[str]:
    """Sends a command to the callgrind of each node, and returns their replies."""

    def ask(node: Server) -> str:
        assert node.process is not None
        command = ["vgdb", "--max-invoke-ms=0", f"--pid={node.process.pid}", *words]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=120).stdout

    with ThreadPoolExecutor() as pool:
        return list(pool.map(ask, nodes))


def counts(nodes: Sequence[Server]) -> list[int]:
    """The instructions of each node. Dumping a profile instead can stall a node until its peers take its seats."""
    replies = control(nodes, "status", "internal")
    return [sum(map(int, re.findall(r"^events-\d+: (\d+)", reply, re.MULTILINE))) for reply in replies]


def keep_profiles(names: dict[Server, str], folder: Path) -> None:
    control(list(names), "dump")
    folder.mkdir(parents=True, exist_ok=True)
    for node, name in names.items():
        [profile] = Path(node.directory).glob("profile.*")
        shutil.move(profile, folder / name)
