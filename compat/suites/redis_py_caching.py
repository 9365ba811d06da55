"""redis-py with client-side caching: one client on each node, or three on a single node."""

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import redis
from clients import Client, distant_keys, port_of
from harness import HOST, IS_DYNAMO, case, equal, key, main, wait_until
from redis.cache import CacheConfig

TIMEOUT_S = 60


@contextlib.contextmanager
def caching_clients() -> Iterator[list[redis.Redis]]:
    with contextlib.ExitStack() as stack:
        clients = [redis.Redis(HOST, port_of(number), protocol=3, cache_config=CacheConfig()) for number in range(3)]
        yield [stack.enter_context(client) for client in clients]


def all_show(clients: list[redis.Redis], read: Callable[[redis.Redis], object], wanted: object) -> None:
    wait_until(lambda: all(read(client) == wanted for client in clients), TIMEOUT_S, f"every client shows {wanted!r}")


def calls_of_get(client: redis.Redis) -> int:
    return int(client.info("commandstats")["cmdstat_get"]["calls"])


@case
def repeated_reads_do_not_reach_the_server() -> None:
    name = key()
    with caching_clients() as clients:
        clients[0].set(name, "v")
        for client in clients:

            def is_cached(client: redis.Redis = client) -> bool:
                client.get(name)
                before = calls_of_get(client)
                equal([client.get(name) for _ in range(20)], [b"v"] * 20)
                return calls_of_get(client) == before

            wait_until(is_cached, TIMEOUT_S, "reads from the cache")


@case
def a_client_reads_its_own_write_at_once() -> None:
    with caching_clients() as clients:
        for client in clients:
            for name in distant_keys("a", "b", "c") * 10:
                client.get(name)
                written = b"%d" % client.incr(name)
                equal(client.get(name), written)


@case
def a_write_through_any_node_reaches_every_cache() -> None:
    text, fields = distant_keys("text", "fields")
    with caching_clients() as clients:
        for number, writer in enumerate(clients):
            value = b"%d" % number
            writer.set(text, value)
            writer.hset(fields, "f", value)
            all_show(clients, lambda client: (client.get(text), client.hgetall(fields)), (value, {b"f": value}))


@case
def transactions_scripts_expiry_and_flushes_invalidate() -> None:
    one, other = distant_keys("one", "other")
    writer = Client(1)
    with caching_clients() as clients:

        def both_become(*values: bytes | None) -> None:
            all_show(clients, lambda client: client.mget(one, other), list(values))

        both_become(None, None)
        writer.multi(("SET", one, 1), ("SET", other, 2))
        both_become(b"1", b"2")
        writer.eval("redis.call('INCR', ARGV[1]) redis.call('INCR', ARGV[2])", arguments=[one, other])
        both_become(b"2", b"3")
        writer("PEXPIRE", one, 300)
        both_become(None, b"3")
        writer("FLUSHALL")
        both_become(None, None)


@case
def caches_end_with_the_last_of_concurrent_writes() -> None:
    names = distant_keys("a", "b", "c")

    def work(client: redis.Redis) -> None:
        for name in names * 30:
            client.incr(name)
            client.get(name)

    with caching_clients() as clients, ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(work, clients))
        all_show(clients, lambda client: [client.get(name) for name in names], [b"90"] * 3)


def name_the_server_redis(value: str) -> None:
    """redis-py caches only if HELLO names Redis 7.4 or later."""
    Client()("CONFIG", "SET", "client.hello_as_redis", value)
    nodes = [Client(number) for number in range(3)]
    wait_until(lambda: all(node("CONFIG", "GET", "client.hello_as_redis")[1] == value for node in nodes), TIMEOUT_S)


if __name__ == "__main__":
    if IS_DYNAMO:
        name_the_server_redis("yes")
    main()
    if IS_DYNAMO:
        name_the_server_redis("no")
