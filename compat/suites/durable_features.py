"""Function libraries and keyspace notifications across a kill and a backup. The suite starts its own nodes."""

import os
import subprocess
import sys
from pathlib import Path

import redis
from harness import case, equal, main, raises, wait_until

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from cluster import Cluster

BINARY = os.environ["COMPAT_BINARY"]
LIBRARY = "#!lua name=lib\nredis.register_function('add', function(keys) return redis.call('incr', keys[1]) end)\n--"
LIBRARY += "x" * 40_000


def connect(node, **options):
    return redis.Redis(port=node.port, socket_timeout=120, **options)


def admin(node, *words):
    subprocess.run([BINARY, "admin", "--addr", f"127.0.0.1:{node.port}", *words], check=True, capture_output=True)


@case
def a_library_survives_a_kill_and_is_in_a_backup():
    with Cluster(BINARY, 1) as first, Cluster(BINARY, 1) as second:
        (node,), (other,) = first.nodes, second.nodes
        connect(node).function_load(LIBRARY)
        connect(node).config_set("notify-keyspace-events", "Ex")
        node.kill()
        node.start()
        equal(connect(node).fcall("add", 1, "count"), 1)
        equal(connect(node).config_get("notify-keyspace-events"), {"notify-keyspace-events": "xE"})
        admin(node, "backup", node.directory / "backup")
        for _ in range(2):
            admin(other, "restore", node.directory / "backup")
        equal(connect(other).fcall("add", 1, "count"), 2)

        connect(other).execute_command("ACL", "SETUSER", "app", "on", ">secret", "~count", "+@all", "-incr")
        app = connect(other, username="app", password="secret")
        raises(redis.ResponseError, "ACL failure in script", app.fcall, "add", 1, "count")


@case
def keys_that_are_only_on_disk_announce_their_expiry():
    with Cluster(BINARY, 1) as cluster:
        client = connect(cluster.nodes[0])
        client.config_set("notify-keyspace-events", "Ex")
        subscriber = client.pubsub()
        subscriber.subscribe("__keyevent@0__:expired")
        equal(subscriber.get_message(timeout=120)["type"], "subscribe")
        client.config_set("maxmemory", "1mb")
        pipeline = client.pipeline(transaction=False).hset("hash", "f", 1).pexpire("hash", 3_000)
        for number in range(40):
            pipeline.set(number, os.urandom(100_000), px=3_000)
        pipeline.save().execute()
        heard = sorted(subscriber.get_message(timeout=120)["data"] for _ in range(41))
        equal(heard, sorted([b"hash", *(b"%d" % number for number in range(40))]))


@case
def writes_since_the_last_save_are_counted():
    with Cluster(BINARY, 1) as cluster:
        client = connect(cluster.nodes[0])
        wait_until(lambda: client.set("k", 1) and client.info("persistence")["rdb_changes_since_last_save"] > 0, 120)
        client.save()
        equal(client.info("persistence")["rdb_changes_since_last_save"], 0)


main()
