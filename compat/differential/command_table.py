"""COMMAND INFO of every command that both servers have, and what a call does with each of its keys.

Clients and proxies route by this table. What may differ is listed in `ALLOWED`, with its reason; the notes of key
specifications, which are sentences for people, are not compared.
"""

from resp import Connection, parse

FIELDS = {1: "arity", 2: "flags", 3: "first key", 4: "last key", 5: "step", 6: "categories", 7: "tips", 8: "keys"}

SCRIPTS = "Locks and routes go by the flags: a script may write, and one that is read only reads. MONITOR shows both."
SEVEN_TWO = "As Redis 7.2 has it."
NO_STORE = "STORE and STOREDIST are refused (docs/commands.md), so that these only read."
QUORUMS = "READONLY and READWRITE choose quorums here."

ALLOWED = {
    "eval": (SCRIPTS, "flags"), "evalsha": (SCRIPTS, "flags"),
    "eval_ro": (SCRIPTS, "flags"), "evalsha_ro": (SCRIPTS, "flags"),
    "fcall": (SCRIPTS, "flags"), "fcall_ro": (SCRIPTS, "flags"),
    "georadius": (NO_STORE, "flags", "categories", "keys"),
    "georadiusbymember": (NO_STORE, "flags", "categories", "keys"),
    "migrate": ("It is refused in MULTI and scripts, and only the server finds the keys after KEYS.", "flags", "keys"),
    "readonly": (QUORUMS, "categories"), "readwrite": (QUORUMS, "categories"),
    "config|resetstat": (SEVEN_TWO, "tips"), "config|rewrite": (SEVEN_TWO, "tips"),
    # Scripts may call them: they answer at once.
    **{name: (SEVEN_TWO, "flags") for name in ("blmove", "blpop", "brpop", "brpoplpush", "bzpopmax", "bzpopmin")},
    "command|getkeys": (SEVEN_TWO, "arity"), "command|getkeysandflags": (SEVEN_TWO, "arity"),
    "wait": (SEVEN_TWO, "flags"), "zrank": (SEVEN_TWO, "arity"), "zrevrank": (SEVEN_TWO, "arity"),
}

CALLS = """
append k v
bitcount k
bitfield k get u8 0
bitfield k set u8 0 1
bitfield_ro k get u8 0
bitop and d a b
bitpos k 1
blmove a b left left 0
blmpop 0 2 a b left
blpop a b 0
brpoplpush a b 0
bzmpop 0 2 a b min
bzpopmin a b 0
copy a b
copy a b replace
del a b
dump a
eval s 2 a b c
eval s 0
evalsha_ro s 1 a
exists a b
expire a 1
geoadd g 1 1 a
georadius g 1 1 1 km
georadiusbymember g a 1 km
geosearch g frommember a byradius 1 km
geosearchstore d g frommember a byradius 1 km
get a
getdel a
getex a
getex a ex 1
getset a b
hset h f v
incr a
lcs a b
lmove a b left left
lmpop 2 a b left
lpush a b
mget a b
mset a 1 b 2
msetnx a 1 b 2
migrate h 1 a 0 1
move a 1
memory usage a
object encoding a
pfadd a b
pfcount a b
pfmerge d a b
rename a b
renamenx a b
restore a 0 x
rpoplpush a b
sdiff a b
sdiffstore d a b
set a b
set a b get
set a b nx get
setnx a b
sinter a b
sintercard 2 a b
sinterstore d a b
smove a b c
sort a
sort a store b
sort a by x get y store b
sort a store b store c
sort_ro a
spop a
sunionstore d a b
touch a b
unlink a b
watch a b
xack a g 1
xadd a 1 f v
xautoclaim a g c 0 0
xclaim a g c 0 1
xdel a 1
xgroup create a g 0
xgroup destroy a g
xinfo stream a
xlen a
xpending a g
xrange a - +
xread count 1 streams a b 0 0
xreadgroup group streams c streams a b > >
xtrim a maxlen 1
zadd z 1 a
zdiff 2 a b
zdiffstore d 2 a b
zinter 2 a b
zinterstore d 2 a b
zmpop 2 a b min
zrange z 0 1
zrangestore d z 0 1
zunionstore d 2 a b
zunionstore d 0 a b
zunion 5 a b
"""


def plain(node):
    """A reply as values; the members of sets and maps in an order of their own."""
    if node.items is None:
        return node.text
    if node.kind == "%":
        return sorted((plain(key), plain(value)) for key, value in node.pairs() if key.text != b"notes")
    items = [plain(item) for item in node.items]
    return sorted(items) if node.kind == "~" else items


def table(connection):
    """Name of each command and subcommand: its entry."""
    found, left = {}, list(parse(connection.call("COMMAND")).items)
    while left:
        entry = left.pop().items
        found[entry[0].text.decode()] = entry
        left += entry[9].items
    return found


def check(oracle_port, ours_port):
    """(passed, failed, skipped)"""
    servers = [Connection(oracle_port), Connection(ours_port)]
    for server in servers:
        server.call("HELLO", "3")
    passed = failed = 0

    def compare(what, oracle, ours):
        nonlocal passed, failed
        if oracle == ours:
            passed += 1
            return
        failed += 1
        print("\nCOMMAND TABLE: %s\n  redis: %r\n  ours:  %r" % (what, oracle, ours))

    oracle, ours = [table(server) for server in servers]
    for name in sorted(oracle.keys() & ours.keys()):
        for index, field in FIELDS.items():
            if field not in ALLOWED.get(name, ())[1:]:
                entries = [entry[name][index] for entry in (oracle, ours)]
                compare("%s of %s" % (field, name), *[(entry.kind, plain(entry)) for entry in entries])
    for call in CALLS.strip().splitlines():
        answers = [plain(parse(server.call("COMMAND", "GETKEYSANDFLAGS", *call.split()))) for server in servers]
        compare("COMMAND GETKEYSANDFLAGS " + call, *answers)
    for server in servers:
        server.close()
    return passed, failed, 0
