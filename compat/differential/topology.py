"""Compares the replies to CLUSTER and SENTINEL with those of real clusters and sentinels, also with a node down.

A *form* is a reply with its types, the names and order of its fields, and the values that clients act on. Addresses,
IDs and numbers are replaced by their kind. Each list is the set of its entries' forms.
"""

import argparse
import os
import re
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from resp import Connection, Node, parse
from servers import Server, free_port, start_oracle

sys.path.append(str(Path(__file__).resolve().parent.parent))

from cluster import Cluster

TIMEOUT_S = 120
KINDS = [(rb"[0-9a-f]{40}", b"ID"), (rb"127\.0\.0\.1", b"IP"), (rb"\d+", b"N"), (rb"( N-N)+", b" N-N")]
# Redis counts each type of message once it has sent one. The others are those of later versions than dynamo reports.
OTHER_INFO = rb"cluster_(stats_messages_\w+_|stats_\w*bytes_|slot_migration_|(voting_)?nodes_)"
Forms = dict[str, set[str]]


def ask(port: int, line: str, protocol: int = 2) -> Node:
    with closing(Connection(port)) as connection:
        connection.call("HELLO", protocol)
        return parse(connection.call(*line.split()))


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.1)


def kinds(text: bytes) -> str:
    for pattern, kind in KINDS:
        text = re.sub(pattern, kind, text)
    return text.decode()


def form(reply: Node) -> str:
    if reply.items is None:
        return reply.kind + kinds(reply.text or b"nil")
    return f"{reply.kind}[{' '.join(map(form, reply.items))}]"


def cluster_forms(port: int, protocol: int) -> Forms:
    def query(line: str) -> Node:
        return ask(port, f"CLUSTER {line}", protocol)

    ranges, shards, nodes, info = query("SLOTS").items, query("SHARDS"), query("NODES"), query("INFO")
    # Valkey 9 appends the ID of the shard.
    fields = [shard.pairs()[:2] for shard in shards.items]
    lines = nodes.text.removeprefix(b"txt:").splitlines()
    replicas = [query(f"REPLICAS {line[:40].decode()}") for line in lines]
    return {
        "SLOTS": {it.kind + form(it.items[0]) + form(it.items[1]) for it in ranges},
        "nodes in SLOTS": {form(node) for it in ranges for node in it.items[2:]},
        "SHARDS": {shard.kind + "".join(form(name) for name, _ in shard.pairs()[:2]) for shard in shards.items},
        "slots in SHARDS": {form(slot) for it in fields for slot in it[0][1].items},
        "nodes in SHARDS": {form(node) for it in fields for node in it[1][1].items},
        "NODES": {nodes.kind + kinds(line) for line in lines},
        "INFO": {info.kind + kinds(b" ".join(it for it in info.text.split(b"\r\n") if not re.match(OTHER_INFO, it)))},
        "REPLICAS": set(map(form, replicas)),
        **{line: {form(query(line))} for line in ["MYID", "REPLICAS x", "KEYSLOT k", "GETKEYSINSLOT 1 1"]},
    }


def sentinel_forms(port: int, protocol: int) -> Forms:
    lists = ["MASTERS", "REPLICAS mymaster", "SLAVES mymaster", "SENTINELS mymaster"]
    others = [f"{line} {name}" for line in ("MASTER", "GET-MASTER-ADDR-BY-NAME") for name in ("mymaster", "other")]
    forms = {line: set(map(form, ask(port, f"SENTINEL {line}", protocol).items)) for line in lists}
    forms |= {line: {form(ask(port, f"SENTINEL {line}", protocol))} for line in [*others, "MYID", "REPLICAS other"]}
    # A replica that is down cannot report its link. Redis keeps the last report, and dynamo says that it is broken.
    return {name: {it.replace("status $err", "status $ok") for it in found} for name, found in forms.items()}


def all_forms(cluster_port: int, sentinel_port: int, phase: str) -> Forms:
    forms: Forms = {}
    for protocol in 2, 3:
        for command, found in (
            ("CLUSTER", cluster_forms(cluster_port, protocol)),
            ("SENTINEL", sentinel_forms(sentinel_port, protocol)),
        ):
            forms |= {f"{command} {name} in RESP{protocol}, {phase}": it for name, it in found.items()}
    return forms


def wait_for_failures(cluster_port: int, sentinel_port: int) -> None:
    wait_until(lambda: bool(re.search(rb"fail .* disconnected", ask(cluster_port, "CLUSTER NODES").raw)), "a failure")
    for line in "SENTINEL REPLICAS mymaster", "SENTINEL SENTINELS mymaster":
        wait_until(lambda line=line: bool(re.search(rb"s_down,\w+,disconnected", ask(sentinel_port, line).raw)), line)


def start_sentinel(program: Path, master: Server) -> Server:
    port, directory = free_port(), tempfile.mkdtemp(prefix="differential-")
    file = Path(directory) / "sentinel.conf"
    file.write_text(
        f"port {port}\nbind 127.0.0.1\nsentinel monitor mymaster 127.0.0.1 {master.port} 3\n"
        "sentinel down-after-milliseconds mymaster 4000\n"
    )
    return Server([str(program), str(file), "--sentinel"], port, directory).wait_ready()


def real_forms(program: Path) -> Forms:
    """Three primaries, and later a replica that fails. A master with two replicas and three sentinels."""
    with ExitStack() as stack:

        def start(*settings: str) -> Server:
            server = start_oracle(str(program), ["--bind", "127.0.0.1", "--repl-diskless-sync-delay", "0", *settings])
            return stack.enter_context(closing(server))

        def all_know(servers: list[Server], line: str, text: bytes, count: int) -> None:
            wait_until(lambda: all(ask(it.port, line).raw.count(text) == count for it in servers), line)

        *primaries, replica = [start("--cluster-enabled", "yes", "--cluster-node-timeout", "4000") for _ in range(4)]
        first, master = primaries[0], start()
        replicas = [start("--replicaof", "127.0.0.1", str(master.port)) for _ in range(2)]
        for server, slots in zip(primaries, ["0 99", "100 199", "200 16383"], strict=True):
            ask(server.port, f"CLUSTER ADDSLOTSRANGE {slots}")
            ask(server.port, f"CLUSTER MEET 127.0.0.1 {first.port}")
        all_know([master], "INFO replication", b"online", 2)
        all_know(replicas, "INFO replication", b"master_link_status:up", 1)
        sentinels = [stack.enter_context(closing(start_sentinel(program, master))) for _ in range(3)]
        all_know(primaries, "CLUSTER INFO", b"cluster_state:ok", 1)
        all_know(primaries, "CLUSTER NODES", b" connected", 3)
        all_know(sentinels, "SENTINEL SENTINELS mymaster", b"\nsentinel\r", 2)
        all_know(sentinels, "SENTINEL REPLICAS mymaster", b"\nok\r", 2)
        forms = all_forms(first.port, sentinels[0].port, "all up")

        ask(replica.port, f"CLUSTER MEET 127.0.0.1 {first.port}")
        first_id = ask(first.port, "CLUSTER MYID").text.decode()
        follow = f"CLUSTER REPLICATE {first_id}"
        wait_until(lambda: ask(replica.port, follow).text == b"OK", follow)
        # Gossip can tell a node that another is a replica, before it learns of which primary.
        all_know(primaries, f"CLUSTER REPLICAS {first_id}", b"slave", 1)
        for server in replica, replicas[1], sentinels[2]:
            server.process.kill()
        wait_for_failures(first.port, sentinels[0].port)
        return forms | all_forms(first.port, sentinels[0].port, "one down")


def our_forms(binary: str) -> Forms:
    with Cluster(binary, 4, "memory", has_cluster_ports=True) as cluster:
        first = cluster.nodes[0]
        forms = all_forms(first.cluster_port, first.port, "all up")
        cluster.nodes[3].kill()
        wait_for_failures(first.cluster_port, first.port)
        return forms | all_forms(first.cluster_port, first.port, "one down")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=os.path.abspath, required=True, help="our binary")
    parser.add_argument("--programs", type=os.path.abspath, required=True, help="the folder of the real servers")
    options = parser.parse_args()
    ours, differences = our_forms(options.binary), 0
    for name in "redis-server", "redis-server-8", "valkey-server":
        for query, real in real_forms(Path(options.programs) / name).items():
            if real != ours[query]:
                differences += 1
                print(f"{query}\n  only {name}: {real - ours[query]}\n  only dynamo: {ours[query] - real}")
    print(f"{differences} differences in {len(ours)} replies from each of three servers")
    sys.exit(1 if differences else 0)


if __name__ == "__main__":
    main()
