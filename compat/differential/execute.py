"""Runs one sequence on both servers and stops at the first reply that differs."""

import collections
import re
import time

import transactions
from generate import NOW
from resp import CLOSED, SILENT, Connection, encode, parse, quote, shape

SENTINEL = b"sentinel-7f3a"
MAY_SORT = (b"SORT", b"SORT_RO", b"EXEC", b"EVAL")
# Of ours: an eleventh wrong password within a second ends the connection.
TRIES_PER_SECOND = 9
_tries = collections.deque(maxlen=TRIES_PER_SECOND)
_now = re.compile(re.escape(NOW) + rb"(s|ms)([+-]\d+)")


class Mismatch:
    def __init__(self, position, args, oracle, ours, what):
        self.position, self.args, self.oracle, self.ours, self.what = position, args, oracle, ours, what

    def signature(self):
        """Groups failures with one cause: the command, and how each reply begins."""
        name = self.args[0].upper() if self.args else b""
        words = b" ".join(self.args[:2] if name in CONTAINERS else self.args[:1])
        return (self.what, words.upper()[:40], mask(self.oracle), mask(self.ours))


CONTAINERS = (b"CLIENT", b"OBJECT", b"COMMAND", b"CONFIG", b"PUBSUB", b"MEMORY", b"SLOWLOG", b"LATENCY")


def mask(raw):
    return re.sub(rb"\d+", b"N", raw[:60] if raw[:1] == b"-" else raw[:1])


class Side:
    """The connections of a sequence to one server."""

    def __init__(self, *ports):
        self.port = ports[-1]
        self.connections = [Connection(ports[number % len(ports)]) for number in range(3)]
        self.connections[0].call("FLUSHALL")

    def close(self):
        for connection in self.connections:
            connection.close()

    def drain(self, at_least=0):
        """What the subscriber has received, up to the answer to a PING of ours."""
        subscriber = self.connections[2]
        if subscriber.closed:
            return [CLOSED]
        subscriber.send(encode([b"PING", SENTINEL]))
        replies = self.until_sentinel(subscriber, 5.0)
        while len(replies) < at_least:
            # A message may cross the PING's answer: it is sent by another connection's command.
            late = subscriber.read(timeout=3.0)
            replies.append(late)
            if late in (SILENT, CLOSED):
                break
        return replies

    def until_sentinel(self, connection, seconds):
        replies = []
        while True:
            reply = connection.read(timeout=seconds)
            if SENTINEL in reply and len(reply) < 80:
                return replies
            replies.append(reply)
            if reply in (SILENT, CLOSED):
                return replies

    def fresh(self, raw, seconds=0.6):
        connection = Connection(self.port)
        try:
            connection.send(raw)
            connection.send(encode([b"PING", SENTINEL]))
            return b"".join(self.until_sentinel(connection, seconds))
        finally:
            connection.close()

    def clear_errno(self) -> None:
        """Redis 7.0's SORT fails if an earlier command left ERANGE in errno. Parsing a score resets it."""
        connection = Connection(self.port)
        try:
            connection.call("ZINCRBY", "unused", "not-a-score", "member")
        finally:
            connection.close()

    def scan(self, options):
        """Every key that a whole iteration returns, or the first reply that is not a page."""
        return self.walk([b"SCAN"], options, 1)

    def walk(self, words, options, width):
        """What a whole iteration returns, `width` elements being one; or a reply that is not a page."""
        connection = Connection(self.port)
        found, cursor = set(), b"0"
        try:
            for _ in range(100000):
                reply = connection.call(*words, cursor, *options)
                page = parse(reply)
                if page.kind != "*":
                    return reply
                cursor = page.items[0].text
                shown = [quote(one.text).encode() for one in page.items[1].items]
                found.update(b"=".join(shown[at:at + width]) for at in range(0, len(shown), width))
                if cursor == b"0":
                    return b"all:" + b" ".join(sorted(found))
            return b"the iteration does not end"
        finally:
            connection.close()

    def chance(self, args):
        """(the reply, what is wrong with it): what is drawn is there, and of SPOP no longer."""
        connection = Connection(self.port)
        try:
            whole = b"HGETALL" if args[0] == b"HRANDFIELD" else b"SMEMBERS"
            before = elements(connection.call(whole, args[1]), whole == b"HGETALL")
            reply = connection.call(*args)
            drawn = elements(reply, len(args) > 3)
            if before is None or drawn is None:
                return reply, ""
            if len(args) < 4:
                before = {(one[0],) for one in before}
            if not set(drawn) <= set(before):
                return reply, "drew what is not there"
            if (len(args) < 3 or not args[2].startswith(b"-")) and len(set(drawn)) < len(drawn):
                return reply, "drew one twice"
            if args[0] != b"SPOP":
                return reply, ""
            left = set(before) - set(drawn)
            if set(elements(connection.call(whole, args[1]), False)) != left:
                return reply, "popped something else"
            return reply, ""
        finally:
            connection.close()

    def members(self, key):
        connection = Connection(self.port)
        try:
            return elements(connection.call("SMEMBERS", key), False)
        finally:
            connection.close()

    def refill(self, key, members):
        connection = Connection(self.port)
        try:
            connection.call("DEL", key)
            if members:
                connection.call("SADD", key, *(one[0] for one in members))
        finally:
            connection.close()


def elements(reply, in_pairs):
    """The elements of a reply, each a tuple; None: it is an error."""
    node = parse(reply)
    if node.kind in "-x":
        return None
    if node.items is None:
        return [] if node.is_null() else [(node.text,)]
    if in_pairs:
        return [(field.text, value.text) for field, value in node.pairs()]
    return [(one.text,) for one in node.items]


def resolve(args):
    now = time.time()

    def text(match):
        base = int(now * 1000) if match[1] == b"ms" else int(now)
        return b"%d" % (base + int(match[2]))
    return [_now.sub(text, arg) for arg in args]


def execute(steps, oracle_port, ours_ports, comparison):
    """(steps compared, Mismatch or None)."""
    oracle, ours = Side(oracle_port), Side(*ours_ports)
    queues = [None, None]
    comparison.slowest_ms = 0
    try:
        for position, item in enumerate(steps):
            found = run_step(item, oracle, ours, queues, comparison)
            if found is not None:
                return position, Mismatch(position, item["args"], *found)
        first = oracle.drain()
        second = ours.drain(len(first))
        if sorted(first) != sorted(second):
            return len(steps), Mismatch(len(steps) - 1, [b"(messages)"], b"".join(first),
                                        b"".join(second), "messages")
        return len(steps), None
    finally:
        oracle.close()
        ours.close()


def run_step(item, oracle, ours, queues, comparison):
    args = resolve(item["args"])
    kind = item["kind"]
    if kind == "fresh":
        first = oracle.fresh(args[0])
        second = ours.fresh(args[0]) if first.endswith(SILENT) else ours.fresh(args[0], 5.0)
        return None if same_stream(first, second) else (first, second, "stream")
    if kind == "scan":
        first, second = oracle.scan(args), ours.scan(args)
        return None if first == second else (first, second, "scan")
    if kind == "walk":
        width = 2 if args[0] == b"HSCAN" else 1
        first, second = (side.walk(args[:2], args[2:], width) for side in (oracle, ours))
        return None if first == second else (first, second, "walk")
    if kind == "chance":
        return by_chance(args, oracle, ours)
    pace(args)
    if args and args[0].upper() in MAY_SORT:
        oracle.clear_errno()
    request, conn = encode(args), item["conn"]
    began = time.monotonic()
    for side in (oracle, ours):
        side.connections[conn].send(request)
    if kind == "sub":
        first = oracle.drain()
        second = ours.drain(len(first))
        if len(first) == len(second) and all(
            comparison.same(args, x, y) for x, y in zip(first, second)
        ):
            return None
        if args[0].upper() == b"PUBLISH" and sorted(first) == sorted(second):
            # A RESP3 client's own message: before its reply in 7.0, behind it in 7.2 and here.
            return None
        if len(args) == 1 and same_farewell(first, second):
            return None
        return b"".join(first), b"".join(second), "subscriber"
    first, second = oracle.connections[conn].read(), ours.connections[conn].read()
    comparison.slowest_ms = max(comparison.slowest_ms, 1000 * (time.monotonic() - began))
    if item.get("sleep"):
        time.sleep(item["sleep"])
    if not same_reply(args, conn, first, second, queues, comparison):
        if args[0].upper() != b"DBSIZE" or not same_in_time(request, conn, oracle, ours):
            return first, second, "reply"
    if args and args[0].upper() in (b"PUBLISH", b"EXEC", b"EVAL"):
        first = oracle.drain()
        second = ours.drain(len(first))
        if sorted(first) != sorted(second):
            return b"".join(first), b"".join(second), "messages"
    return None


def by_chance(args, oracle, ours):
    """Each draws for itself; as many, of the same types. After SPOP both are given the same set."""
    (first, wrong), (second, ours_wrong) = oracle.chance(args), ours.chance(args)
    if parse(first).kind == "-" or parse(second).kind == "-":
        return None if first == second else (first, second, "chance")
    if wrong or ours_wrong or shape(parse(first)) != shape(parse(second)):
        return first + wrong.encode(), second + ours_wrong.encode(), "chance"
    if args[0] == b"SPOP":
        left = oracle.members(args[1])
        for side in (oracle, ours):
            side.refill(args[1], left)
    return None


def pace(args):
    """Waits when too many passwords were tried: the limit on guessers is not what is compared."""
    words = [arg.upper() for arg in args]
    if b"AUTH" not in words[:1] and not (words[:1] == [b"HELLO"] and b"AUTH" in words):
        return
    if len(_tries) == TRIES_PER_SECOND:
        time.sleep(max(0.0, _tries[0] + 1.1 - time.monotonic()))
    _tries.append(time.monotonic())


def same_in_time(request, conn, oracle, ours):
    """DBSIZE counts expired keys until they are reaped, on both sides: that happens some time."""
    for _ in range(40):
        for side in (oracle, ours):
            side.connections[conn].send(request)
        if oracle.connections[conn].read() == ours.connections[conn].read():
            return True
        time.sleep(0.025)
    return False


def same_reply(args, conn, first, second, queues, comparison):
    name = args[0].upper() if args else b""
    queue = queues[conn]
    if name == b"MULTI" and first == b"+OK\r\n":
        queues[conn] = []
    elif name in (b"EXEC", b"DISCARD", b"RESET"):
        queues[conn] = None
        if name == b"EXEC" and queue is not None:
            return comparison.same_exec(queue, first, second)
    elif queue is not None and first == b"+QUEUED\r\n":
        queue.append(args)
    elif name == b"EVAL":
        return comparison.same_exec(transactions.calls(args), *map(transactions.without_overflow, (first, second)))
    return comparison.same(args, first, second)


def same_farewell(first, second):
    """UNSUBSCRIBE from everything: the names have no order, the counts do."""
    def parts(replies):
        nodes = [parse(reply) for reply in replies]
        if any(not node.items or len(node.items) != 3 for node in nodes):
            return None
        return (sorted((n.kind, n.items[0].raw, n.items[1].raw) for n in nodes),
                [n.items[2].raw for n in nodes])
    return len(first) == len(second) and parts(first) is not None and parts(first) == parts(second)


def same_stream(first, second):
    """Whole byte streams; HELLO's server, version, id and modules are each server's own."""
    modules = re.compile(rb"\$7\r\nmodules\r\n\*(0\r\n|2\r\n(.*?args\r\n\*0\r\n){2})", re.DOTALL)
    first, second = modules.sub(b"", first), modules.sub(b"", second)
    blank = re.compile(rb"(\$6\r\nserver\r\n\$\d+\r\n[^\r]*|\$7\r\nversion\r\n\$\d+\r\n[^\r]*|\$2\r\nid\r\n:\d+)")
    return blank.sub(b"", first) == blank.sub(b"", second)


def shrink(steps, differs, budget=300):
    """Leaves steps out, in ever smaller chunks, while the sequence still differs."""
    size = max(1, len(steps) // 2)
    while budget > 0:
        position, removed = 0, False
        while position < len(steps) and budget > 0:
            shorter = steps[:position] + steps[position + size:]
            budget -= 1
            if shorter and differs(shorter):
                steps, removed = shorter, True
            else:
                position += size
        if size == 1 and not removed:
            break
        size = max(1, size // 2)
    return steps
