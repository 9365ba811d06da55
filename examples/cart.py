"""A command line for the shopping cart of the sibling helper.

    python3 examples/cart.py PORT KEY [add ITEM | remove ITEM]
"""

import sys
from datetime import timedelta

import redis
from dynamo_siblings import Siblings, cart


def carts(client: redis.Redis) -> Siblings[cart.Cart]:
    return Siblings(client, cart.merge, encode=cart.encode, decode=cart.decode, retry_for=timedelta(minutes=1))


def main(arguments: list[str]) -> None:
    change: cart.Change | None
    match arguments:
        case [port, key]:
            change = None
        case [port, key, "add", item]:
            change = cart.add(item)
        case [port, key, "remove", item]:
            change = cart.remove(item)
        case _:
            sys.exit("usage: cart.py PORT KEY [add ITEM | remove ITEM]")
    store = carts(redis.Redis(host="127.0.0.1", port=int(port), socket_timeout=15))
    print(*cart.items(store.update(key, change) if change else store.get(key)))


if __name__ == "__main__":
    main(sys.argv[1:])
