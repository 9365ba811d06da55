"""The flags that say where a benchmark finds the programs that it runs."""

import argparse
import shutil
from collections.abc import Collection

from servers import tool

# The programs that every comparison needs, by flag.
COMMON = {"valkey": "valkey-server", "benchmark": "redis-benchmark", "cli": "redis-cli"}


class Programs:
    """Adds a flag for each common program, and for each of the `others`."""

    def __init__(self, parser: argparse.ArgumentParser, *others: str) -> None:
        self.parser = parser
        self.by_flag = COMMON | {name: name for name in others}
        for flag, program in self.by_flag.items():
            parser.add_argument(f"--{flag}", default=tool(program) or program, help=f"the path of {program}")

    def require(self, options: argparse.Namespace, unused: Collection[str] = ()) -> None:
        """Exits with a usage error if the server or a program is missing."""
        paths = [getattr(options, flag) for flag in ("binary", *self.by_flag) if flag not in unused]
        if absent := [path for path in paths if not shutil.which(path)]:
            self.parser.error(f"not found: {', '.join(absent)}. benches/README.md has the set-up")
