"""Runs the Python helpers for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines."""

import asyncio
import sys
from dataclasses import replace
from datetime import timedelta

import dynamo_siblings
import redis
import redis.asyncio
from dynamo_siblings import AsyncSiblings, Siblings, cart
from redis.cache import CacheConfig

TASKS = 30


def union(lists: list[list[str]]) -> list[str]:
    return sorted({item for items in lists for item in items})


def connect(module, port: int):
    if mode == "cluster":
        return module.RedisCluster("127.0.0.1", port)
    if mode == "cached":
        return module.Redis("127.0.0.1", port, protocol=3, cache_config=CacheConfig())
    options = {"protocol": 2 if mode == "resp2" else 3, "decode_responses": mode == "resp2"}
    return module.Redis(host="127.0.0.1", port=port, **options)


def run_blocking(options: dict, verb: str, key: str, item: str) -> list[str] | None:
    wishes = replace(dynamo_siblings.Siblings(client, union), **options)
    carts = Siblings(client, cart.merge, encode=cart.encode, decode=cart.decode)
    match verb:
        case "get":
            return wishes.get(key)
        case "add":
            return wishes.update(key, lambda old: [*(old or []), item])
        case "delete":
            wishes.delete(key)
        case "cart-get":
            items = cart.items(carts.get(key))
            return items
        case "cart-add":
            carts.update(key, cart.add(item))
        case "cart-remove":
            carts.update(key, cart.remove(item))
        case "cart-clear":
            carts.update(key, cart.clear())
    return []


async def update_side_by_side(wishes: AsyncSiblings) -> None:
    """No change returns until all have begun. The keys have several nodes."""
    barrier = asyncio.Barrier(TASKS)

    async def change(_):
        await barrier.wait()
        return ["item"]

    updates = (wishes.update(f"wishes:task:{number}", change) for number in range(TASKS))
    results = asyncio.gather(*updates)
    # Regression: redis-py does this by itself after redirects, and the other tasks then failed with AttributeError.
    for turns in range(30):
        await client.initialize()
        for _ in range(turns):
            await asyncio.sleep(0)
        await client.aclose()
    assert await asyncio.wait_for(results, 120) == [["item"]] * TASKS


async def run_asyncio(options: dict, verb: str, key: str, item: str) -> list[str] | None:
    wishes = AsyncSiblings(client, union, **options)
    carts = AsyncSiblings(client, cart.merge, encode=cart.encode, decode=cart.decode)
    if mode == "cluster":
        await update_side_by_side(wishes)
    match verb:
        case "get":
            return await wishes.get(key)
        case "add":
            return await wishes.update(key, lambda old: [*(old or []), item])
        case "delete":
            await wishes.delete(key)
        case "cart-get":
            items = cart.items(await carts.get(key))
            return items
        case "cart-add":
            await carts.update(key, cart.add(item))
        case "cart-remove":
            await carts.update(key, cart.remove(item))
        case "cart-clear":
            await carts.update(key, cart.clear())
    return []


def run(retry_ms: str, ttl_ms: str, verb: str, key: str, item: str = "") -> str:
    options = {"retry_for": timedelta(milliseconds=int(retry_ms)), "ttl": timedelta(milliseconds=int(ttl_ms)) or None}
    request = options, verb, key, item.replace("|", "\n")
    items = runner.run(run_asyncio(*request)) if library == "asyncio" else run_blocking(*request)
    return "missing" if items is None else " ".join(["ok", *items])


def check_that_the_other_helper_refuses_the_client() -> None:
    try:
        (Siblings if library == "asyncio" else AsyncSiblings)(client, union)
    except TypeError as error:
        assert "AsyncSiblings" in str(error)
    else:
        raise AssertionError("the wrong helper has taken the client")


library, mode, port = sys.argv[1:]
runner = asyncio.Runner()
client = connect(redis.asyncio if library == "asyncio" else redis, int(port))
check_that_the_other_helper_refuses_the_client()
for line in sys.stdin:
    try:
        outcome = run(*line.split())
    except dynamo_siblings.WrongTypeError:
        outcome = "wrongtype"
    except dynamo_siblings.OutcomeUnknownError:
        outcome = "unknown"
    except (redis.RedisError, ValueError) as error:
        outcome = f"error {error!r}"
    print(outcome, flush=True)
