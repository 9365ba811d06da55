"""Runs the Python helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines."""

import sys
from dataclasses import replace
from datetime import timedelta

import dynamo_siblings
import redis
from redis.cache import CacheConfig


def union(lists: list[list[str]]) -> list[str]:
    return sorted({item for items in lists for item in items})


def connect(mode: str, port: int) -> redis.Redis | redis.RedisCluster:
    if mode == "cluster":
        return redis.RedisCluster("127.0.0.1", port)
    if mode == "cached":
        return redis.Redis("127.0.0.1", port, protocol=3, cache_config=CacheConfig())
    return redis.Redis("127.0.0.1", port, protocol=2 if mode == "resp2" else 3, decode_responses=mode == "resp2")


def run(retry_ms: str, ttl_ms: str, verb: str, key: str, item: str = "") -> str:
    wishes = dynamo_siblings.Siblings(client, union)
    ttl = timedelta(milliseconds=int(ttl_ms)) or None
    wishes = replace(wishes, retry_for=timedelta(milliseconds=int(retry_ms)), ttl=ttl)
    if verb == "delete":
        wishes.delete(key)
        return "ok"
    if verb == "get":
        items = wishes.get(key)
    else:
        items = wishes.update(key, lambda old: [*(old or []), item])
    return "missing" if items is None else " ".join(["ok", *items])


client = connect(sys.argv[1], int(sys.argv[2]))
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
