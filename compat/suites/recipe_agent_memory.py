"""The promises of docs/recipes/agent-memory.md, on three nodes. See run_recipes.py."""

import operator
import os
from typing import Annotated, TypedDict

from drivers import eventually
from harness import case, equal, main
from langgraph.graph import START, StateGraph
from recipe_page import Cluster, Member, Page, call, refused

BINARY = os.environ["COMPAT_BINARY"]
DIMENSIONS = 384
ANN = ("memories", "ann")


class State(TypedDict):
    messages: Annotated[list[str], operator.add]


def embed(texts: list[str]) -> list[list[float]]:
    """Texts about drinks have one direction, and all others have another."""
    return [[float("tea" in text or "drink" in text), *[0.01] * (DIMENSIONS - 1)] for text in texts]


class Application:
    """The page's code, run at one node."""

    def __init__(self, page: Page, node: Member) -> None:
        builder = StateGraph(State).add_node("reply", lambda _: {"messages": ["noted"]}).add_edge(START, "reply")
        names = {"builder": builder, "embed": embed}
        exec(page.code("python").replace("6379", str(node.port)), names)
        equal(names["found"][0].value, {"text": "Ann likes tea"})
        self.agent, self.store, self.thread = names["agent"], names["store"], names["thread"]

    def tell(self, text: str) -> None:
        self.agent.invoke({"messages": [text]}, self.thread, durability="sync")
        self.store.put(ANN, text, {"text": text})

    def recall(self) -> tuple[list[str], list[str]]:
        """The memories, with the nearest to the question first, and the conversation."""
        memories = [item.value["text"] for item in self.store.search(ANN, query="What does Ann drink?")]
        return memories, self.agent.get_state(self.thread).values["messages"]

    def check(self, *told: str) -> None:
        memories, messages = eventually(self.recall)
        equal((memories[0], sorted(memories[1:])), ("Ann likes tea", sorted(told)))
        # A turn that is repeated after an error can be in the conversation twice.
        equal(list(dict.fromkeys(messages)), ["Hello", "noted", *told])


@case
def an_agent_keeps_its_conversation_and_memories_through_a_kill_and_a_split() -> None:
    with Cluster(BINARY, 3) as cluster:
        page, (first, second, _) = Page("agent-memory"), cluster.nodes
        page.set_up(cluster)
        near, far = Application(page, first), Application(page, second)
        near.tell("before")
        first.kill()
        far.check("before")
        eventually(lambda: far.tell("killed"))
        first.start()
        cluster.settle()
        near.check("before", "killed")

        cluster.partition(1)
        eventually(lambda: far.tell("split"))
        far.check("before", "killed", "split")
        refused(near.recall)
        refused(near.tell, "refused")
        cluster.heal()
        near.check("before", "killed", "split")

        prefixes = tuple(command[2] for command in page.commands("once"))
        keys = eventually(lambda: call(second, "KEYS", "*"))
        equal([key for key in keys if not key.startswith(prefixes)], [], "the keys that are not strong")


main()
