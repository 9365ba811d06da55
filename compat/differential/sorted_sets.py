"""Sorted sets and places: what the generator draws of them, and when their replies are the same.

Scores are sums of few powers of two, so that 7.0, which writes 17 digits, and 7.2, which writes the
fewest that read back, write the same; what arithmetic makes of them is compared as numbers. Keys
that begin with `lex` hold members of one score alone: elsewhere BYLEX is not defined, and Redis
answers by how its skip list happens to stand.
"""

SCORES = [b"0", b"1", b"2", b"3", b"-1", b"-2.5", b"0.5", b"0.25", b"1.75", b"10", b"100", b"-0", b"inf",
          b"-inf", b"+inf", b"1e3", b"3.0", b"1e20", b"4611686018427387904", b"123456789.125", b"0x10"]
BAD_SCORES = [b"", b"abc", b"nan", b"1 ", b" 1", b"1e400", b"(1", b"1,5", b"--1"]
MEMBERS = [b"a", b"b", b"c", b"d", b"e", b"f", b"aa", b"ab", b"B", b"", b"\x00", b"\xff", b"10", b"9", b"m\r\n",
           b"a member of more than sixty-four bytes, so that no short form holds it in any server"]
BOUNDS = [b"-inf", b"+inf", b"inf", b"0", b"1", b"2", b"(0", b"(1", b"(2", b"3", b"-2.5", b"(0.5", b"100", b"(-inf",
          b"(inf"]
BAD_BOUNDS = [b"", b"(", b"abc", b"nan", b"1 ", b" 1", b"1e400", b"[1", b"((1", b"-"]
LEX = [b"-", b"+", b"[a", b"(a", b"[b", b"(c", b"[e", b"[", b"(", b"[\xff", b"(aa", b"[ab"]
BAD_LEX = [b"", b"a", b"abc", b"-a", b"+a", b"1"]
RANKS = [b"0", b"1", b"2", b"3", b"-1", b"-2", b"-3", b"5", b"100", b"-100", b"9223372036854775807",
         b"-9223372036854775808"]
BAD_RANKS = [b"", b"a", b"1.5", b"(1", b"9223372036854775808"]
SORTED_SETS = [b"z1", b"z2", b"z3"]
LEX_SETS = [b"lex1", b"lex2"]
OTHERS = [b"str1", b"nosuch", b"set1"]
WORDS = [b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"]

TEMPLATES = [
    ("ZADD {zk} {zpairs}", 40), ("ZADD {zk} {zopts} {zpairs}", 30), ("ZADD {zk} {zopts} INCR {zscore} {zm}", 8),
    ("ZADD {zlexk} {zlexpairs}", 16), ("ZINCRBY {zk} {zscore} {zm}", 10), ("ZREM {zk} {zms}", 8),
    ("ZSCORE {zk} {zm}", 6), ("ZMSCORE {zk} {zms}", 5), ("ZCARD {zk}", 5), ("ZRANK {zk} {zm}", 5),
    ("ZREVRANK {zk} {zm}", 5), ("ZCOUNT {zk} {zbound} {zbound}", 6), ("ZLEXCOUNT {zlexk} {zlex} {zlex}", 6),
    ("ZRANGE {zk} {zrank} {zrank} {zscores}", 10), ("ZREVRANGE {zk} {zrank} {zrank} {zscores}", 6),
    ("ZRANGE {zk} {zrank} {zrank} REV {zscores}", 4),
    ("ZRANGE {zk} {zbound} {zbound} BYSCORE {zscores} {zlimit}", 8),
    ("ZRANGE {zk} {zbound} {zbound} {zlimit} REV BYSCORE {zscores}", 8),
    ("ZRANGE {zlexk} {zlex} {zlex} BYLEX {zlimit}", 8), ("ZRANGE {zlexk} {zlex} {zlex} REV {zlimit} BYLEX", 6),
    ("ZRANGE {zlexk} {zlex} {zlex} BYLEX WITHSCORES", 1), ("ZRANGE {zk} {zrank} {zrank} {zlimit}", 3),
    ("ZRANGEBYSCORE {zk} {zbound} {zbound} {zscores} {zlimit}", 8),
    ("ZREVRANGEBYSCORE {zk} {zbound} {zbound} {zlimit} {zscores}", 8),
    ("ZRANGEBYLEX {zlexk} {zlex} {zlex} {zlimit}", 6), ("ZREVRANGEBYLEX {zlexk} {zlex} {zlex} {zlimit}", 6),
    ("ZRANGESTORE {zk} {zk} {zrank} {zrank}", 4), ("ZRANGESTORE {zk} {zk} {zbound} {zbound} BYSCORE {zlimit}", 4),
    ("ZRANGESTORE {zlexk} {zlexk} {zlex} {zlex} BYLEX {zlimit}", 3),
    ("ZREMRANGEBYRANK {zk} {zrank} {zrank}", 3), ("ZREMRANGEBYSCORE {zk} {zbound} {zbound}", 3),
    ("ZREMRANGEBYLEX {zlexk} {zlex} {zlex}", 3), ("ZPOPMIN {zk}", 4), ("ZPOPMAX {zk}", 4),
    ("ZPOPMIN {zk} {zcount}", 4), ("ZPOPMAX {zk} {zcount}", 4), ("ZMPOP {zkeys} {zend} {zpopcount}", 8),
    ("ZRANDMEMBER {zk}", 3), ("ZRANDMEMBER {zk} {zcount} {zscores}", 6),
    ("ZRANDMEMBER {zk} -3 {zscores}", 3),
    ("ZUNION {zkeys} {zcombine} {zscores}", 10), ("ZINTER {zkeys} {zcombine} {zscores}", 10),
    ("ZDIFF {zkeys} {zscores}", 8), ("ZUNIONSTORE {zk} {zkeys} {zcombine}", 8),
    ("ZINTERSTORE {zk} {zkeys} {zcombine}", 8), ("ZDIFFSTORE {zk} {zkeys}", 5),
    ("ZINTERCARD {zkeys} {zcardlimit}", 8), ("ZSCAN {zk} 0 COUNT 1000 {zmatch}", 5),
    ("ZSCAN {zk} {cursor} {zmatch}", 2), ("SADD set1 {zms}", 5), ("SREM set1 {zms}", 3), ("SET str1 x", 2),
    ("GEOADD {gk} {gplaces}", 14), ("GEOADD {gk} {gopts} {gplaces}", 4), ("GEOPOS {gk} {zms}", 4),
    ("GEOHASH {gk} {zms}", 4), ("GEODIST {gk} {zm} {zm}", 4), ("GEODIST {gk} {zm} {zm} {gunit}", 4),
    ("GEOSEARCH {gk} {gcentre} {gshape} {gwith}", 12), ("GEOSEARCH {gk} {gshape} {gcentre} {gorder} {gwith}", 12),
    ("GEOSEARCHSTORE {gk} {gk} {gcentre} {gshape} {gorder}", 6),
    ("GEOSEARCHSTORE {zk} {gk} {gcentre} {gshape} STOREDIST", 4),
    ("GEORADIUS {gk} {gplace} {gsize} {gunit} {gwith} {gorder}", 6),
    ("GEORADIUS {gk} {gplace} {gsize} {gunit} {gorder} {gstore}", 4),
    ("GEORADIUSBYMEMBER {gk} {zm} {gsize} {gunit} {gwith} {gorder}", 6),
    ("GEORADIUSBYMEMBER {gk} {zm} {gsize} {gunit} {gstore} {gwith}", 4),
    ("GEORADIUS_RO {gk} {gplace} {gsize} {gunit} {gorder}", 3), ("GEORADIUS_RO {gk} {gplace} {gsize} {gunit} {gstore}", 1),
    ("GEORADIUSBYMEMBER_RO {gk} {zm} {gsize} {gunit} {gwith}", 3),
    ("GEORADIUSBYMEMBER_RO {gk} {zm} {gsize} {gunit} {gstore}", 1),
]


class SortedSets:
    """What the templates above draw; the generator mixes it in."""

    def draw_zk(self):
        return self.mostly(SORTED_SETS, OTHERS, 0.06)

    def draw_zlexk(self):
        return self.mostly(LEX_SETS, [b"str2", b"lex3"], 0.06)

    def draw_zkeys(self):
        count = self.choice([1, 1, 2, 2, 3])
        keys = [self.choice(SORTED_SETS + SORTED_SETS + OTHERS[1:]) for _ in range(count)]
        said = self.mostly([b"%d" % count], [b"0", b"-1", b"abc", b"4", b"", b"9223372036854775807"], 0.06)
        return [said] + keys

    def draw_zm(self):
        return self.choice(MEMBERS)

    def draw_zms(self):
        return [self.draw_zm() for _ in range(self.choice([1, 1, 2, 4]))]

    def draw_zscore(self):
        if self.random.random() < 0.3:
            return b"%g" % (self.random.randrange(-64, 64) / 8)
        return self.mostly(SCORES, BAD_SCORES, 0.05)

    def draw_zpairs(self):
        args = []
        for _ in range(self.choice([1, 1, 2, 3, 6])):
            args += [self.draw_zscore(), self.draw_zm()]
        return args

    def draw_zlexpairs(self):
        args = []
        for _ in range(self.choice([1, 3, 6])):
            args += [b"0", self.draw_zm()]
        return args

    def draw_zopts(self):
        return [self.choice(WORDS) for _ in range(self.choice([1, 1, 1, 2, 3]))]

    def draw_zbound(self):
        return self.mostly(BOUNDS, BAD_BOUNDS, 0.08)

    def draw_zlex(self):
        return self.mostly(LEX, BAD_LEX, 0.06)

    def draw_zrank(self):
        return self.mostly(RANKS, BAD_RANKS, 0.04)

    def draw_zscores(self):
        return self.choice([[], [], [b"WITHSCORES"], [b"withscores"]])

    def draw_zlimit(self):
        if self.random.random() < 0.5:
            return []
        return [b"LIMIT", self.mostly([b"0", b"1", b"2", b"-1", b"50"], BAD_RANKS, 0.04),
                self.mostly([b"0", b"1", b"2", b"-1", b"-5", b"50"], BAD_RANKS, 0.04)]

    def draw_zcount(self):
        return self.mostly([b"0", b"1", b"2", b"3", b"100"], [b"abc", b"", b"1.5", b"9223372036854775808"], 0.1)

    def draw_zend(self):
        return self.mostly([b"MIN", b"MAX", b"min"], [b"MID", b"", b"COUNT"], 0.06)

    def draw_zpopcount(self):
        return self.choice([[], [], [b"COUNT", self.mostly([b"1", b"2", b"100"], [b"0", b"-1", b"abc"], 0.15)],
                            [b"COUNT"], [b"COUNT", b"1", b"COUNT", b"2"]])

    def draw_zcombine(self):
        args = []
        if self.random.random() < 0.4:
            weights = [b"1", b"2", b"0", b"-1", b"0.5", b"inf"]
            args += [b"WEIGHTS"] + [self.mostly(weights, [b"abc", b"nan", b""], 0.03)
                                    for _ in range(self.choice([1, 2, 2, 3]))]
        if self.random.random() < 0.4:
            args += [b"AGGREGATE", self.mostly([b"SUM", b"MIN", b"MAX", b"min"], [b"AVG", b"MEAN"], 0.05)]
        return args

    def draw_gk(self):
        return self.mostly([b"geo1", b"geo2"], OTHERS, 0.05)

    def draw_gplace(self):
        longitude, latitude = self.random.uniform(-180, 180), self.random.uniform(-85, 85)
        if self.random.random() < 0.6:
            longitude, latitude = 13 + longitude / 100, 38 + latitude / 100
        return self.mostly([[b"%.6f" % longitude, b"%.6f" % latitude]],
                           [[b"181", b"0"], [b"0", b"86"], [b"x", b"0"], [b"inf", b"0"], [b"180", b"85.05"],
                            [b"-180", b"-85.05112878"], [b"0", b"0"]], 0.08)

    def draw_gplaces(self):
        args = []
        for _ in range(self.choice([1, 2, 4])):
            args += self.draw_gplace() + [self.draw_zm()]
        return args

    def draw_gopts(self):
        return [self.choice([b"NX", b"XX", b"CH"]) for _ in range(self.choice([1, 1, 2]))]

    def draw_gunit(self):
        return self.mostly([b"m", b"km", b"ft", b"mi", b"KM"], [b"yd", b""], 0.05)

    def draw_gcentre(self):
        return self.choice([[b"FROMMEMBER", self.draw_zm()], [b"FROMLONLAT"] + self.draw_gplace(),
                            [b"FROMLONLAT"] + self.draw_gplace()])

    def draw_gsize(self):
        return self.mostly([b"0", b"1", b"50", b"200", b"1500", b"4000.5", b"20000"], [b"-1", b"x", b"nan"], 0.05)

    def draw_gstore(self):
        return self.choice([[b"STORE", self.draw_gk()], [b"storedist", self.draw_zk()], [b"STORE"],
                            [b"STOREDIST", self.draw_gk(), b"STORE", self.draw_gk()]])

    def draw_gshape(self):
        if self.random.random() < 0.5:
            return [b"BYRADIUS", self.draw_gsize(), self.draw_gunit()]
        return [b"BYBOX", self.draw_gsize(), self.draw_gsize(), self.draw_gunit()]

    def draw_gorder(self):
        return self.choice([[], [b"ASC"], [b"DESC"], [b"COUNT", self.draw_zcount()], [b"COUNT", b"2", b"DESC"],
                            [b"COUNT", b"2", b"ANY"], [b"ANY"]])

    def draw_gwith(self):
        return self.choice([[], [], [b"WITHDIST"], [b"WITHCOORD"], [b"WITHHASH"], [b"WITHCOORD", b"withdist"]])

    def draw_zcardlimit(self):
        return self.choice([[], [b"LIMIT", self.mostly([b"0", b"1", b"2", b"10"], [b"-1", b"abc"], 0.1)],
                            [b"LIMIT"], [b"WITHSCORES"]])

    def draw_zmatch(self):
        return self.choice([[], [], [b"MATCH", self.choice([b"*", b"a*", b"?", b"nosuch"])], [b"COUNT", b"0"],
                            [b"COUNT", b"x"], [b"TYPE", b"zset"], [b"MATCH"]])


def is_settled(args):
    """Calls that are not made wrong: a member of a `lex` key must not get another score, and ZRANK has an
    option more in 7.2, so that a wrong number of arguments is another one there. SORT of a set by nothing
    has no order."""
    if args[0] == b"ZADD":
        return args[1].startswith(b"lex")
    return args[0] in (b"ZRANK", b"ZREVRANK", b"SORT", b"SORT_RO")


def same_number(first, second):
    if first.raw == second.raw:
        return True
    try:
        return first.kind == second.kind and abs(float(first.text) - float(second.text)) <= 1e-9 * abs(
            float(first.text))
    except (TypeError, ValueError):
        return False


def scored(_, oracle, ours):
    """Byte for byte but for the digits of a score."""
    if oracle.items is None or ours.items is None:
        return oracle.kind == ours.kind and same_number(oracle, ours)
    return (oracle.kind == ours.kind and len(oracle.items) == len(ours.items)
            and all(scored(_, x, y) for x, y in zip(oracle.items, ours.items)))


def by_chance(_, oracle, ours):
    """Of the same length and shape; what is drawn is each server's own."""
    if oracle.is_null() or ours.is_null() or oracle.items is None:
        return oracle.is_null() == ours.is_null() and oracle.kind == ours.kind
    return len(oracle.items) == len(ours.items) and all(
        (x.items is None) == (y.items is None) for x, y in zip(oracle.items, ours.items))


def whole_scan(_, oracle, ours):
    """One page with everything: members in any order, each with its score."""
    if len(oracle.items) != 2 or len(ours.items) != 2:
        return False
    if len(oracle.items[1].items) > 10:
        return ours.items[1].items is not None

    def pairs(node):
        flat = [item.text for item in node.items[1].items]
        return sorted((member, float(score)) for member, score in zip(flat[::2], flat[1::2]))
    return pairs(oracle) == pairs(ours)


RULES = {name: scored for name in (
    "ZSCORE ZMSCORE ZINCRBY ZADD ZRANGE ZREVRANGE ZRANGEBYSCORE ZREVRANGEBYSCORE ZPOPMIN ZPOPMAX ZMPOP "
    "ZUNION ZINTER ZDIFF").split()}
RULES.update({"ZRANDMEMBER": by_chance, "ZSCAN": whole_scan})
