"""A shopping cart with GETVERSIONS and PUTCTX: read, merge, write. README.md describes the format and the errors.

    python3 examples/cart.py PORT KEY [add ITEM | remove ITEM]
"""

import secrets
import sys
import time
from collections.abc import Callable, Iterable
from typing import TypeVar

import redis

T = TypeVar("T")

# The item that each add has put in, by the add's unique tag. A removed item is the empty string.
Cart = dict[str, str]
Change = Callable[[Cart], Cart]

TRANSIENT = {"NOQUORUM", "CLUSTERDOWN", "TRYAGAIN", "BUSY", "TOOMANYSIBLINGS"}
RETRY_FOR_S = 60


def merge(versions: Iterable[str]) -> Cart:
    """The union of the versions, in which a removal wins over the add of the same tag."""
    cart: Cart = {}
    for version in versions:
        for line in filter(None, version.split("\n")):
            tag, item = line.split("=", 1)
            if cart.get(tag) != "":
                cart[tag] = item
    return cart


def encode(cart: Cart) -> str:
    return "".join(f"{tag}={item}\n" for tag, item in sorted(cart.items()))


def items(cart: Cart) -> list[str]:
    return sorted(set(cart.values()) - {""})


def add(item: str) -> Change:
    """The tag is chosen once, so a retry neither adds twice nor undoes a removal."""
    if not item or "\n" in item:
        raise ValueError("an item is one line of text")
    tag = secrets.token_hex(8)
    return lambda cart: {tag: item} | cart


def remove(item: str) -> Change:
    return lambda cart: {tag: "" if held == item else held for tag, held in cart.items()}


def is_transient(error: redis.RedisError) -> bool:
    if isinstance(error, redis.AuthenticationError):
        return False
    # redis-py moves the first word of the errors that it knows into `status_code`.
    code = error.status_code or str(error).partition(" ")[0]
    return code in TRANSIENT or isinstance(error, redis.ConnectionError | redis.TimeoutError | redis.WatchError)


def retrying(attempt: Callable[[], T]) -> T:
    """After NOQUORUM or a lost connection a write may have happened, so `attempt` must be safe to repeat."""
    deadline, pause = time.monotonic() + RETRY_FOR_S, 0.05
    while True:
        try:
            return attempt()
        except redis.RedisError as error:
            if not is_transient(error) or time.monotonic() > deadline:
                raise
            print(f"retrying: {error}", file=sys.stderr)
        time.sleep(pause)
        pause = min(2 * pause, 1.0)


def read_merge_write(client: redis.Redis, key: str, change: Change | None) -> Cart:
    context, versions = client.execute_command("GETVERSIONS", key)
    cart = merge(versions)
    if change is not None:
        cart = change(cart)
        client.execute_command("PUTCTX", key, context, encode(cart))
    return cart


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
    client = redis.Redis(host="127.0.0.1", port=int(port), decode_responses=True, socket_timeout=15)
    print(*items(retrying(lambda: read_merge_write(client, key, change))))


if __name__ == "__main__":
    main(sys.argv[1:])
