#!/usr/bin/env python3
"""Compares keyspace notifications with Redis's. On a cluster, a subscriber on each node must hear each event once."""

import sys
import time
from collections import defaultdict

from command_table import plain
from pair import arguments, started
from resp import Connection, parse

TIMEOUT_S = 120
WRITES = """
set a 1,set a 2 ex 900,set a 3 keepttl,set a 4 nx,setex b 900 1,psetex b 900000 1,setnx c 1,setnx c 2,getset c 3,
mset a 1 d 2,msetnx e 1 f 2,msetnx e 1 g 2,incr a,decr a,incrby a 2,decrby a 2,incrbyfloat a 1.5,append a 1,
setrange a 0 9,getex a ex 900,getex a persist,getex a,getdel a,expire c 900,persist c,persist c,pexpire c -1,
expire c 5,del d e d nosuch,unlink f,setbit a 1 1,setbit a 1 1,bitfield a set u8 8 7,bitop or c a b,bitop or c x y,
pfadd p 1,pfadd p 1,pfmerge q p,rename a c,renamenx c b,renamenx c a,copy a d,copy a d db 1,move b 1,lpush a 1,
rpush l 1 2 3 4 5 6 7 8 9,lpush l 0,lpushx l 0,rpushx l 9,lpushx x 1,lpop l,rpop l,lset l 0 5,linsert l before 5 4,
lrem l 1 4,lrem l 1 x,ltrim l 0 7,sort l store k,sort x store k,sort l,rpoplpush l m,lmove l m left right,
blmove m l right left 1,blpop x l 1,brpop l 1,lmpop 2 x l right,blmpop 1 2 x m left,ltrim l 1 0,
hset h f 1,hmset h g 1,hsetnx h f 2,hsetnx h i 2,hincrby h f 1,hincrbyfloat h f 1.5,hdel h x,hdel h f g i,
sadd s 1 2 3,sadd s 1,srem s 3,srem s 3,sunionstore t s,smove s t 1,smove s u 2,sinterstore t t u,sdiffstore v u x,
spop u,zadd z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h,zadd z 1 a,zadd z 0 a,zadd z incr 1 a,zincrby z 1 a,zadd z nx 9 a,
zrem z a,zrem z a,zunionstore y 1 z,zrangestore w z 0 0,zdiffstore w 2 z y,zinterstore w 2 z y,zpopmin z,zpopmax z,
bzpopmin x z 1,zmpop 2 x z max,bzmpop 1 1 z min,zremrangebyrank y 0 0,zremrangebyscore y 3 3,zremrangebyscore y 0 99,
geoadd geo 1 1 a,geosearchstore near geo frommember a byradius 1 km,georadius geo 1 1 1 km store far,
xadd st 1 f v,xadd st 2 f v,xadd st maxlen 9 3 f v,xadd st maxlen 3 4 f v,xtrim st maxlen 9,xtrim st maxlen 2,xdel st 9,
xdel st 3,xsetid st 7,xgroup create st g 0,xgroup createconsumer st g c,xgroup createconsumer st g c,
xreadgroup group g c streams st >,xack st g 4,xgroup setid st g 0,xgroup delconsumer st g c,xgroup destroy st g,
xgroup create st h 0,xreadgroup group h new streams st >,xclaim st h claims 0 4,xautoclaim st h scans 0 0,
xgroup delconsumer st h nosuch,
multi;set one 1;lpush two 1;del one;exec,multi;incr three;discard,
eval redis.call('set',KEYS[1],1);redis.call('lpush',ARGV[1],1) 1 four five,eval redis.call('incr',KEYS[1]) 1 four,
setex opt 900 keepttl,rename opt opt,expireat opt 9999999999,pexpireat opt 9999999999000,getex opt pxat 1,
rpush n 1 2 3 4 5,lpop n 0,lpop n 2,rpop n 1,lmove n n left right,brpoplpush n o 1,rename n o,sadd r 1 2 3,spop r 0,
spop r 2,sinterstore j r r,zadd lex 0 a 0 b 0 c,zremrangebylex lex [a [a,zpopmin lex 0,bzpopmax lex 1,
georadiusbymember geo a 1 km storedist far,copy a o replace,copy r o replace,copy a o,
set brief 1 px 1
"""
NEWER = """
set na 1,set na 2 ifne 2,set na 2 ifne 3,delex na ifeq 1,delex na ifeq 2,increx nb ex 900,increx nb persist,
increx nb ubound 0,increx nb byfloat 1,increx nb exat 1,xadd ns 1 f v,xadd ns 2 f v,xadd ns 3 f v,xgroup create ns g 0,
xreadgroup group g c streams ns >,xreadgroup group g waits block 1 streams ns >,xclaim ns g fails 0 9,
xnack ns g fail ids 1 1,xackdel ns g ids 1 1,xdelex ns acked ids 1 2,xdelex ns ids 1 2,xtrim ns maxlen 0 acked,
xtrim ns maxlen 0 delref,xadd ns idmp p m * f v,xadd ns idmp p m * f v,xcfgset ns idmp-maxsize 5
"""
MISSES = "get miss1,set hit 1,get hit,mget miss2 hit,exists miss3,hgetall miss4,lpush miss5 1"


def subscribe(port):
    subscriber = Connection(port, timeout=TIMEOUT_S)
    subscriber.call("PSUBSCRIBE", "__key*")
    return subscriber


def hear(subscriber, events, count):
    """Adds messages to the events of each key, in their order. Events of different keys have no order."""
    for _ in range(count):
        _, _, channel, message = plain(parse(subscriber.read(timeout=TIMEOUT_S)))
        form, subject = channel.split(b":", 1)
        key, event = (subject, message) if b"keyspace" in form else (message, subject)
        events[form, key].append(event)
    return events


def run(ports, classes, lines):
    clients = [Connection(port, timeout=TIMEOUT_S) for port in ports]
    for client in clients:
        client.call("QUORUM", "TIMEOUT", "60000")
    clients[-1].call("CONFIG", "SET", "notify-keyspace-events", classes)
    setting = ("CONFIG", "GET", "notify-keyspace-events")
    while len({client.call(*setting) for client in clients}) > 1:
        time.sleep(0.01)
    subscribers = [subscribe(port) for port in ports]
    for number, line in enumerate(split(lines)):
        for command in line.split(";") if line.startswith("multi") else [line]:
            clients[number % len(clients)].call(*command.split())
    return clients[0], subscribers


def split(lines):
    """Commas inside a script do not end its command."""
    commands = []
    for part in lines.replace("\n", "").split(","):
        if commands and commands[-1].count("(") > commands[-1].count(")"):
            commands[-1] += "," + part
        else:
            commands.append(part)
    return commands


def compare(oracle_port, ports, classes, lines):
    """Returns the number of differences."""
    client, (subscriber,) = run([oracle_port], classes, lines)
    time.sleep(0.01)
    client.call("DEL", "brief")
    client.call("PUBLISH", "__keyspace:end", "end")
    wanted = defaultdict(list)
    while (b"__keyspace", b"end") not in wanted:
        hear(subscriber, wanted, 1)
    count = sum(map(len, wanted.values())) - 1
    client, subscribers = run(ports, classes, lines)
    heard = [hear(one, defaultdict(list), count) for one in subscribers]
    # An event that was sent twice would come before this message.
    client.call("PUBLISH", "__keyspace:end", "end")
    failed = 0
    for one, events in zip(subscribers, heard, strict=True):
        hear(one, events, 1)
        for key in sorted(wanted.keys() | events.keys()):
            if wanted[key] != events[key]:
                failed += 1
                print(f"DIFFERENCE: {classes} {key}\n  redis: {wanted[key]}\n  ours:  {events[key]}")
    return failed


def main():
    options = arguments(__doc__).parse_args()
    with started(options) as (oracle_port, ports):
        rounds = [("KEAn", WRITES), ("Em", MISSES), ("Kl", "set six 1,rpush seven 1"), ("", "rpush seven 1")]
        if b"redis_version:8." in Connection(oracle_port).call("INFO", "server"):
            rounds = [("KEAn", NEWER)]
        failed = [compare(oracle_port, ports, classes, lines) > 0 for classes, lines in rounds]
    print(f"{failed.count(False)} passed, {failed.count(True)} failed, 0 skipped")
    return any(failed)


if __name__ == "__main__":
    sys.exit(main())
