"""A shopping cart whose removed items stay removed. clients/README.md describes the format that all helpers share."""

import secrets
from collections.abc import Callable

Cart = dict[str, str]
"""The item of each addition, by the addition's unique tag. A removed item is the empty string."""
Change = Callable[[Cart | None], Cart]


def merge(carts: list[Cart]) -> Cart:
    """The union of the carts, in which a removal wins over the addition with the same tag."""
    removals = {tag: "" for cart in carts for tag, item in cart.items() if not item}
    return {tag: item for cart in carts for tag, item in cart.items()} | removals


def decode(stored: bytes) -> Cart:
    *lines, rest = stored.decode().split("\n")
    if rest or any(line.find("=") < 1 for line in lines):
        raise ValueError("the value is not a cart")
    return dict(line.split("=", 1) for line in lines)


def encode(cart: Cart) -> str:
    return "".join(f"{tag}={item}\n" for tag, item in sorted(cart.items()))


def items(cart: Cart | None) -> list[str]:
    """The distinct items, sorted."""
    return sorted(set((cart or {}).values()) - {""})


def add(item: str) -> Change:
    """The tag is chosen once, so repeating the change neither adds twice nor undoes a removal."""
    if not item or "\n" in item:
        raise ValueError("an item is one line of text")
    tag = secrets.token_hex(8)
    return lambda cart: {tag: item} | (cart or {})


def remove(item: str) -> Change:
    return lambda cart: {tag: "" if held == item else held for tag, held in (cart or {}).items()}


def clear() -> Change:
    """Removes every item. Unlike a delete of the key, it keeps the record of removals."""
    return lambda cart: dict.fromkeys(cart or {}, "")
