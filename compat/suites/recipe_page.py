"""Reads a page of docs/recipes, and runs its lines. The comment at the end of a line is its label."""

import collections
import re
import shlex
import sys
import tomllib
from pathlib import Path

from clients import Client
from drivers import eventually

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster, Member

RECIPES = Path(__file__).resolve().parents[2] / "docs/recipes"
# redis-py removes the prefix of the errors that it knows, and names their classes after it.
REFUSAL = re.compile("CLUSTERDOWN|UNCERTAIN|TRYAGAIN", re.IGNORECASE)


def call(node: Member, *words: str):
    client = Client(port=node.port)
    try:
        return client(*words)
    finally:
        client.connection.disconnect()


def refused(attempt, *arguments) -> None:
    """The server must refuse the attempt for lack of a quorum. Other errors are retried."""

    def is_refused() -> bool:
        try:
            attempt(*arguments)
        except Exception as error:
            # RedisVL wraps the error of redis-py.
            if not REFUSAL.search(f"{type(error).__name__} {error} {type(error.__cause__).__name__}"):
                raise
            return True
        return False

    assert eventually(is_refused), "a node without a quorum has served the request"


class Preset:
    """The settings that `dynamo init --purpose replace-redis` writes, for a cluster that is started without it."""

    def __init__(self) -> None:
        self.tables = tomllib.loads((RECIPES.parents[1] / "deploy/helm/dynamo/files/replace-redis.toml").read_text())

    def settings(self) -> dict[str, object]:
        """Those that cannot change after the start."""
        return {f"cluster.{name}": value for name, value in self.tables["cluster"].items()}

    def commands(self) -> list[list[str]]:
        policies = [["POLICY", "SET", prefix, it["conflict"]] for prefix, it in self.tables["policy"].items()]
        return policies + [["CONFIG", "SET", f"client.{name}", value] for name, value in self.tables["client"].items()]


class Page:
    def __init__(self, name: str, section: str | None = None) -> None:
        self.text = (RECIPES / f"{name}.md").read_text()
        if section:
            self.text = self.text.split(f"\n## {section}\n")[1].split("\n## ")[0]

    def code(self, language: str) -> str:
        return "".join(re.findall(rf"^```{language}\n(.*?)^```", self.text, re.DOTALL | re.MULTILINE))

    def settings(self) -> dict[str, object]:
        tables = tomllib.loads(self.code("toml"))
        return {f"{table}.{name}": value for table in tables for name, value in tables[table].items()}

    def commands(self, label: str) -> list[list[str]]:
        lines = re.findall(r"^redis-cli ([^#]*)# (.*)", self.code("sh"), re.MULTILINE)
        return [shlex.split(command) for command, found in lines if found == label]

    def set_up(self, cluster: Cluster) -> None:
        """Sets the policies. Changes the example's user and hash tag, so that the faults hit the seat of its keys."""
        first, second = cluster.nodes[:2]
        is_everywhere = len(call(first, "RING", "OWNERS", "any")) == len(cluster.nodes)
        tags = collections.defaultdict(lambda: cluster.key_at("", first, None if is_everywhere else second))
        self.text = re.sub(r"(?<=:)(ann|visits)\b|\{\w+\}", lambda found: tags[found[0]], self.text)
        self.tag = tags["default"]
        for command in self.commands("once"):
            eventually(lambda command=command: call(first, *command))
        for node in cluster.nodes:
            eventually(lambda node=node: self.check_policies(node))

    def check_policies(self, node: Member) -> None:
        listed = str(call(node, "POLICY", "LIST"))
        assert all(repr(command[2]) in listed for command in self.commands("once")), listed

    def run(self, node: Member, label: str, **placeholders: str):
        (command,) = self.commands(label)
        return call(node, *(placeholders.get(word, word) for word in command))

    def retry(self, node: Member, label: str, **placeholders: str):
        """Retries after errors, and returns the first reply."""
        return eventually(lambda: self.run(node, label, **placeholders))
