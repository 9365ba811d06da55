"""Starts Redis beside one node or a cluster, for the programs that compare a single feature."""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from servers import start_oracle, start_ours

sys.path.append(str(Path(__file__).resolve().parents[1]))

from cluster import Cluster


def arguments(description: str) -> argparse.ArgumentParser:
    """A parser with the options that `started` needs."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--oracle", required=True, help="the redis-server to compare with")
    parser.add_argument("--binary", required=True, help="our binary")
    parser.add_argument("--nodes", type=int, default=1)
    return parser


@contextlib.contextmanager
def started(options: argparse.Namespace) -> Iterator[tuple[int, list[int]]]:
    """Yields the port of Redis, and those of our nodes."""
    with contextlib.closing(start_oracle(options.oracle)) as oracle:
        if options.nodes > 1:
            with Cluster(os.path.abspath(options.binary), options.nodes, "memory") as cluster:
                yield oracle.port, cluster.ports
        else:
            with contextlib.closing(start_ours(options.binary)) as node:
                yield oracle.port, [node.port]
