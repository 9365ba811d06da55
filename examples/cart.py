"""A shopping cart on the sibling helper. README.md describes the format.

    python3 examples/cart.py PORT KEY [add ITEM | remove ITEM]
"""

import secrets
import sys
from collections.abc import Callable
from datetime import timedelta

import redis
from dynamo_siblings import Siblings

# The item that each add has put in, by the add's unique tag. A removed item is the empty string.
Cart = dict[str, str]
Change = Callable[[Cart | None], Cart]


def merge(carts: list[Cart]) -> Cart:
    """The union of the carts, in which a removal wins over the add of the same tag."""
    removals = {tag: "" for cart in carts for tag, item in cart.items() if not item}
    return {tag: item for cart in carts for tag, item in cart.items()} | removals


def decode(stored: bytes) -> Cart:
    return dict(line.split("=", 1) for line in stored.decode().split("\n") if line)


def encode(cart: Cart) -> str:
    return "".join(f"{tag}={item}\n" for tag, item in sorted(cart.items()))


def items(cart: Cart | None) -> list[str]:
    return sorted(set((cart or {}).values()) - {""})


def add(item: str) -> Change:
    """The tag is chosen once, so a retry neither adds twice nor undoes a removal."""
    if not item or "\n" in item:
        raise ValueError("an item is one line of text")
    tag = secrets.token_hex(8)
    return lambda cart: {tag: item} | (cart or {})


def remove(item: str) -> Change:
    return lambda cart: {tag: "" if held == item else held for tag, held in (cart or {}).items()}


def carts(client: redis.Redis) -> Siblings[Cart]:
    return Siblings(client, merge, encode=encode, decode=decode, retry_for=timedelta(minutes=1))


def main(arguments: list[str]) -> None:
    change: Change | None
    match arguments:
        case [port, key]:
            change = None
        case [port, key, "add", item]:
            change = add(item)
        case [port, key, "remove", item]:
            change = remove(item)
        case _:
            sys.exit("usage: cart.py PORT KEY [add ITEM | remove ITEM]")
    store = carts(redis.Redis(host="127.0.0.1", port=int(port), socket_timeout=15))
    print(*items(store.update(key, change) if change else store.get(key)))


if __name__ == "__main__":
    main(sys.argv[1:])
