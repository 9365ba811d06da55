#!/usr/bin/env python3
"""Compares Lua's libraries and FUNCTION with Redis, byte for byte."""

import sys
import time

from pair import arguments, started
from resp import Connection

NESTED = "local t = {} for i = 2, %d do t = {t} end "
SCRIPTS = [
    *"""
return struct.pack('>bBhHiIlLT', -1, 255, -2, 65535, -3, 4e9, -4, 2^53, 5)
return struct.pack('<!4bi3xdfc2c0s>i12', 1, -2, 1.5, 2.5, 'abc', 'de', 'f', 7)
return {struct.unpack('>bBhi3I2x', '\\255\\255\\255\\254\\128\\0\\1\\1\\2\\0')}
return {struct.unpack('Bc0s', 'x\\2abcd\\0', 2)}
return tostring(struct.unpack('>d', struct.pack('>d', 0.1))) .. struct.unpack('f', struct.pack('f', 0.5))
return {struct.size('!bd'), struct.size('bi2c5'), struct.size('!2bl')}
struct.pack('q', 1)
struct.pack('i')
struct.pack('c5', 'a')
struct.pack('i33', 1)
struct.pack('!3', 1)
struct.pack('c99999999999', 'a')
struct.size('s')
struct.unpack('i', 'a')
struct.unpack('s', 'a')
struct.unpack('c0', 'a')
struct.unpack('b', 'a', 0)
struct.unpack('b', 'a', -5)
return {cjson.encode_max_depth(), cjson.encode_keep_buffer(), cjson._NAME, cjson.encode_sparse_array()}
local c = cjson.new() c.encode_sparse_array(true) return {c.encode({[20] = 1}), cjson.encode_sparse_array()}
local c = cjson.new() c.encode_sparse_array(false, 0) return c.encode({[12] = 1})
local c = cjson.new() c.encode_number_precision(3) return c.encode({3.14159, 12345})
local c = cjson.new() c.encode_invalid_numbers(true) return c.encode({1/0, -1/0})
local c = cjson.new() return {c.encode_invalid_numbers('null'), c.encode({1/0})}
local c = cjson.new() c.decode_invalid_numbers(false) return c.decode('nan')
local c = cjson.new() c.decode_invalid_numbers(false) return c.decode('[01]')
local c = cjson.new() c.encode_max_depth(1) return c.encode({{}})
local c = cjson.new() c.decode_max_depth(1) return c.decode('[[]]')
cjson.encode_max_depth(0)
cjson.encode_max_depth(1, 2)
cjson.encode_invalid_numbers('x')
return #cjson.decode(('['):rep(1000) .. (']'):rep(1000))
return #cjson.decode(('{"a":'):rep(1000) .. 1 .. ('}'):rep(1000))
return cjson.decode(('['):rep(1001))
return #cmsgpack.unpack(('\\145'):rep(900) .. '\\1')
return {cmsgpack.unpack_one(cmsgpack.pack(1, 'a', 3), 1)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 'a', 3), 2)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 'a', 3), 5, 1)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2), 0, 0)}
cmsgpack.unpack_one('ab', 5)
cmsgpack.unpack_limit('ab', -1)
local m = {} for i = 1, 20000 do m[i] = 'v' end return {map = m}
redis.call('hset', KEYS[1], 'f', 1) redis.setresp(3) return redis.call('hgetall', KEYS[1]).map.f
redis.setresp(3) return {redis.call('hgetall', KEYS[1]), redis.call('get', 'none') == nil, false, true}
redis.setresp(3) redis.call('zadd', 'z', 1.5, 'a') return redis.call('zrange', 'z', 0, -1, 'withscores')
redis.setresp(3) redis.call('sadd', 's', 'a') return {redis.call('smembers', 's').set.a, redis.call('smembers', 's')}
redis.setresp(3) redis.setresp(2) return redis.call('hgetall', KEYS[1])
return redis.call('hgetall', KEYS[1])
redis.setresp(4)
redis.call('sadd', 's', 'd', 'b', 'c', 'e') return redis.call('sort', 's', 'by', 'nosort', 'limit', 1, 3)
""".strip().splitlines(),
    NESTED % 1000 + "return #cjson.encode(t)",
    NESTED % 1001 + "return #cjson.encode(t)",
    NESTED % 300 + "return t",
]
HEAD = "#!lua name=lib\n"
LIBRARY = HEAD + "local one = 1\nredis.register_function('run', function(_, args) return redis.call(unpack(args)) end)"
READER = """#!lua name=reader
redis.register_function{function_name = 'Read', description = 'd', flags = {'no-writes', 'allow-oom'},
  callback = function(keys, words) return redis.call(words[1], keys[1]) end}"""
BAD_LIBRARIES = [
    *["return 1", "#!lua\nx", "#!js name=a\n", "#!lua name=a b\n", "#!lua name=a name=b\n", "#!lua name=a-b\n"],
    *["#!lua name=a", HEAD, HEAD + "x x", HEAD + "x = 1", HEAD + "nosuch()"],
    *(
        HEAD + "redis.register_function" + call.replace("F", "function() end")
        for call in [
            *["('a-b', F)", "('a', 1)", "({}, F)", "('a')", "()", "{function_name = 'a'}", "{callback = F}", "{x = 1}"],
            *["{function_name = 'a', callback = F, flags = {'x'}}", "('a', F) redis.register_function('a', F)"],
        ]
    ),
]
CALLS = """
FCALL run 1 a set a 1,FCALL RUN 1 a incr a,FCALL run 0 rename a b,FCALL read 1 b get,FCALL_RO read 1 b get,
FCALL read 1 b incr,FCALL_RO run 0 ping,FCALL run 0 nosuch,FCALL run 1 b lpop b,FCALL run 0 fcall run 0,FCALL x 0,
FCALL run x,FCALL run -1,FCALL run 3,FUNCTION LIST LIBRARYNAME re* WITHCODE,FUNCTION LIST x,FUNCTION LIST LIBRARYNAME,
FUNCTION STATS,FUNCTION KILL,FUNCTION DELETE x,FUNCTION FLUSH x,FUNCTION FLUSH a b,FUNCTION RESTORE x,
FUNCTION RESTORE x y,FUNCTION DELETE reader,FCALL read 1 b get,FUNCTION DUMP,FLUSHALL,FCALL run 0 ping,
SPUBLISH a m,PUBSUB SHARDCHANNELS,PUBSUB SHARDNUMSUB a,SUNSUBSCRIBE a
""".replace("\n", "").split(",")
# Commands that Redis 7.0 lacks, with the replies of Valkey 9.1.
SYNTAX, WRONG_TYPE = b"-ERR syntax error", b"-WRONGTYPE Operation against a key holding the wrong kind of value"
LATER = [
    *[("SET x 1 IFEQ 1", b"$-1"), ("MSETEX 2 x 1 y 1 XX", b":0"), ("MSETEX 2 x 1 y 1 NX EXAT 9000000000", b":1")],
    *[("MSETEX 2 w 1 y 2 NX", b":0"), ("EXISTS w", b":0"), ("MSETEX 2 x 2 y 2 KEEPTTL", b":1")],
    *[("EXPIRETIME y", b":9000000000"), ("SET x 3 IFEQ 1 GET", b"$1\r\n2"), ("SET x 3 IFEQ 2", b"+OK")],
    *[("DELIFEQ x 2", b":0"), ("DELIFEQ x 3", b":1"), ("LPUSH x 1", b":1"), ("DELIFEQ x 1", WRONG_TYPE)],
    *[("SET x 1 IFEQ 1", WRONG_TYPE), ("SET x 1 IFEQ 1 NX", SYNTAX), ("SET x 1 XX IFEQ 1", SYNTAX)],
    *[("MSETEX 2 x 1 y", SYNTAX), ("MSETEX 1 x 1 GET", SYNTAX), ("MSETEX 2 x 1 y 1", b":1"), ("DEL x y", b":2")],
    ("MSETEX 0 x 1", b"-ERR invalid numkeys value or out of range"),
    ("MSETEX 1 x 1 EX 0", b"-ERR invalid expire time in 'msetex' command"),
]
ERRORS = [
    "return redis.error_reply('MINE x')",
    "redis.call('nosuch')",
    "redis.pcall('nosuch')",
    "return redis.pcall('nosuch')",
    "redis.call('set', KEYS[1], 'x') redis.call('incr', KEYS[1])",
    "redis.pcall('lpop', KEYS[1])",
]


class Comparison:
    def __init__(self, oracle_port, ports):
        self.oracle = Connection(oracle_port)
        self.nodes = [Connection(port, timeout=120) for port in ports]
        self.passed = self.failed = 0
        for node in self.nodes:
            node.call("QUORUM", "TIMEOUT", "60000")

    def check(self, call, wanted, got):
        self.passed += wanted == got
        if wanted != got:
            self.failed += 1
            print(f"DIFFERENCE: {str(call)[:300]}\n  redis: {wanted[:300]}\n  ours:  {got[:300]}")

    def both(self, *words):
        """Each command goes to the next node. Returns the reply."""
        self.nodes.append(self.nodes.pop(0))
        wanted = self.oracle.call(*words)
        self.check(words, wanted, self.nodes[0].call(*words))
        while words[0] == "FUNCTION" and len({node.call("FUNCTION", "DUMP") for node in self.nodes}) > 1:
            time.sleep(0.01)
        return wanted

    def functions(self):
        for code in [*BAD_LIBRARIES, LIBRARY, LIBRARY, LIBRARY.replace("=lib", "=other"), READER]:
            self.both("FUNCTION", "LOAD", code)
        for call in CALLS:
            self.both(*call.split())
        self.both("FUNCTION", "LOAD", "REPLACE", LIBRARY.replace("'run'", "'long'") + "\n--" + "x" * 50_000)
        self.both("FCALL", "run", "0", "ping")
        payload = self.both("FUNCTION", "DUMP").split(b"\r\n", 1)[1][:-2]
        for policy in "APPEND", "REPLACE", "FLUSH":
            self.both("FUNCTION", "LOAD", "REPLACE", READER)
            self.both("FUNCTION", "RESTORE", payload, policy)
            self.both("FCALL", "long", "0", "ping")
            self.both("FUNCTION", "STATS")
        self.both("FUNCTION", "FLUSH")
        self.both("FUNCTION", "LIST")

    def later_commands(self):
        for call, wanted in LATER:
            self.nodes.append(self.nodes.pop(0))
            self.check(call, wanted + b"\r\n", self.nodes[0].call(*call.split()))

    def run(self):
        self.later_commands()
        for protocol in "2", "3":
            for connection in self.oracle, *self.nodes:
                connection.call("HELLO", protocol)
            for script in SCRIPTS:
                self.both("EVAL", script, "1", "k")
            self.functions()
        if len(self.nodes) == 1:
            self.both("CONFIG", "RESETSTAT")
            for script in ERRORS:
                self.both("EVAL", script, "1", "k")
                self.both("INFO", "errorstats")


def main():
    options = arguments(__doc__).parse_args()
    with started(options) as (oracle_port, ports):
        comparison = Comparison(oracle_port, ports)
        comparison.run()
    print(f"{comparison.passed} passed, {comparison.failed} failed, 0 skipped")
    return comparison.failed > 0


if __name__ == "__main__":
    sys.exit(main())
