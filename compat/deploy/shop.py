"""The applications of sharded.py. Each prints a line for each outcome, until it is ended.

`carts URL NAME` changes shared carts through the helper. `scan URL` lists the catalogue with a cluster client.
`items URL` prints the items of all carts, and `fill URL` writes the catalogue.
"""

import itertools
import random
import sys
import time
import urllib.parse

import redis
from dynamo_siblings import OutcomeUnknownError, Siblings, cart

CARTS = [f"basket:{number}" for number in range(8)]
CATALOGUE = {f"product:{number}" for number in range(500)}


def open_carts(url: str) -> Siblings:
    return Siblings(redis.Redis.from_url(url, socket_timeout=5), cart.merge, encode=cart.encode, decode=cart.decode)


def carts(url: str, name: str) -> None:
    store = open_carts(url)
    for number in itertools.count():
        key, item = random.choice(CARTS), f"{name}{number}"
        try:
            store.update(key, cart.add(item))
            print("added", item, flush=True)
            # Only an item that the service sees can be removed.
            if number % 3 == 0 and (held := cart.items(store.get(key))):
                remove(store, key, random.choice(held))
        except (redis.RedisError, OutcomeUnknownError) as error:
            print("failed", repr(error), flush=True)
        time.sleep(0.2)


def remove(store: Siblings, key: str, item: str) -> None:
    print("removing", item, flush=True)
    seen = []

    def change(old: cart.Cart | None) -> cart.Cart:
        seen.append(item in cart.items(old))
        return cart.remove(item)(old)

    store.update(key, change)
    if seen[-1]:
        print("removed", item, flush=True)


def items(url: str) -> None:
    store = open_carts(url)
    print(*(item for key in CARTS for item in cart.items(store.get(key))))


def fill(url: str) -> None:
    redis.Redis.from_url(url).mset(dict.fromkeys(CATALOGUE, "1"))


def scan(url: str) -> None:
    client, parts = None, urllib.parse.urlsplit(url)
    login = {"username": parts.username, "password": parts.password}
    while True:
        try:
            client = client or redis.RedisCluster("db3", 7000, socket_timeout=5, **login)
            missing = CATALOGUE - {key.decode() for key in client.scan_iter("product:*", count=100)}
            print(f"incomplete {len(missing)}" if missing else "complete", flush=True)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print("failed", repr(error), flush=True)
        time.sleep(0.5)


if __name__ == "__main__":
    {"carts": carts, "items": items, "fill": fill, "scan": scan}[sys.argv[1]](*sys.argv[2:])
