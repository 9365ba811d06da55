//! Tests how much commands load from disk.

use super::super::is_string_group;
use super::*;
use crate::commands::{Cells, Command, KeySpec, Registry};

const NEED_LITTLE: &str = "\
    ZRANGEBYLEX h - +|SINTER z|SDIFF s l|ZUNION 2 z h|SPOP h 9000|ZRANDMEMBER s 9000|RENAME s s|\
    GET s|MGET l s|SETNX h v|INCR z|PFCOUNT l|BITCOUNT s|HGETALL s|SMEMBERS z|ZUNION 1 l|SINTER l s|RENAMENX s h|COPY s z|\
    SELECT 1;SET s v;SELECT 0;MOVE s 1|SINTERCARD 1 s LIMIT 5|ZINTERCARD 2 x z LIMIT 200|SORT_RO l BY nosort LIMIT 3000 5|\
    SORT z BY nosort LIMIT 2000 3 DESC STORE names|MULTI;RPUSH one h;SORT one BY nosort GET *->f7;EXEC|\
    LINDEX l 3000|LSET l -2900 b|LRANGE l 2990 3100|ZRANGE z 3000 3009|ZREVRANGE z 2500 2600|ZRANK z m03010|\
    ZREVRANK z m02990|ZRANK x m03010|ZCOUNT z -inf +inf|ZCOUNT z (100 1900|ZLEXCOUNT x [m00500 (m05000|\
    MULTI;ZADD z 1000.5 new;ZRANK z new;ZREM z new;GEOADD g 5 5 new;GEORADIUSBYMEMBER g new 1 km;EXEC|\
    EVAL return(redis.call('SISMEMBER',KEYS[1],'m7')+redis.call('ZRANK',KEYS[2],'m03333')) 2 s z|\
    EVAL return(redis.call('HINCRBY',KEYS[1],'f'..redis.call('HINCRBY',KEYS[1],'f7',1),1)) 1 h|\
    EVAL return(redis.call('ZADD','z',0,redis.call('RPOPLPUSH',KEYS[1],KEYS[1]))) 1 l|\
    LPUSH l a|RPOP l 3|BLPOP none l 0|BRPOPLPUSH l l 0|BLMOVE l other LEFT RIGHT 0|LMPOP 1 l RIGHT COUNT 2|\
    LMOVEM l l LEFT LEFT EXACTLY 150 OBO|BLMOVEM l other RIGHT LEFT 0 COUNT 3 BULK|\
    LINDEX l 5990|LINDEX l -5990|LSET l 200 b|LRANGE l 5900 -1|LRANGE l 0 9|LTRIM l 2 5980|LREM l 1 e150|\
    LREM l -1 e1900|LPOS l e300|LPOS l none MAXLEN 50|LPOS l e1800 RANK -1|LINSERT l AFTER e129 c|\
    ZRANGE z 0 9 WITHSCORES|ZREVRANGE z 0 9|ZRANGE z 5990 -1|ZRANGE z 2 5 REV|ZRANGEBYSCORE z 700 (710|\
    ZREVRANGEBYSCORE z 1200 -inf LIMIT 5 200|ZRANGEBYSCORE z -inf +inf LIMIT 0 1|ZCOUNT z (900 950|\
    ZRANK z m00210|ZREVRANK z m05790 WITHSCORE|ZRANK z none|ZPOPMIN z|ZPOPMAX z 5|BZPOPMIN z 0|\
    ZMPOP 1 z MAX COUNT 2|ZREMRANGEBYRANK z 0 -5981|ZREMRANGEBYSCORE z 1000 1010|ZRANGESTORE few z 0 4|\
    ZRANGEBYLEX x [m03000 (m03100|ZREVRANGEBYLEX x (m04000 - LIMIT 0 9|ZLEXCOUNT x (m05900 +|\
    ZREMRANGEBYLEX x [m01000 [m01010|GEOADD g NX 3 3 new|GEOPOS g p7|GEODIST g p7 p9|GEOHASH g p8|\
    GEOSEARCH g FROMMEMBER p3050 BYRADIUS 120 km ASC|GEORADIUS g 20 20 120 km|GEORADIUSBYMEMBER g p707 1 km|\
    SADD small m1 m2 none;SINTER s small|SDIFF small s|SINTERCARD 2 s small|SINTERSTORE both s small|\
    SMOVE s small m9|ZINTER 2 z few WITHSCORES|ZDIFFSTORE left 2 small z|ZINTERCARD 2 s small|\
    OBJECT ENCODING l|OBJECT ENCODING z|OBJECT ENCODING h|WATCH h;MULTI;HSET h f1 x;EXEC|\
    MULTI;LPUSH l a b c;LTRIM l 0 5950;LPOP l 100;LPOP l 40;LRANGE l -3 -1;EXEC|\
    MULTI;ZADD z 5000 top;ZREMRANGEBYRANK z 0 -5900;ZREVRANGE z 0 9;EXEC|\
    MULTI;LPUSH l first;LREM l 1 first;RPUSH l last;LPOS l last RANK -1;EXEC|MULTI;DEL l;LRANGE l 0 -1;EXEC|SET h over|MSET s over|GET h|\
    RENAME h x|GET x|SUNIONSTORE g small both|SMEMBERS g|COPY few z REPLACE|\
    ZRANGESTORE l few 0 -1";

#[test]
#[ignore = "second tier: slow"]
fn commands_load_only_the_elements_that_they_need() {
    let (mut pair, whole) = Pair::filled("l s h z x g");
    let context = pair.0.run("GETVERSIONS z");
    assert!(pair.0.bytes() * 5 < whole);
    pair.run("ZRANGE z 0 -1");
    assert_eq!(pair.0.run("GETVERSIONS z"), context);
    pair.0.make_cold();
    // The elements of a sorted set take several times the memory of a list's.
    let whole_sorted_set = Pair::filled("x").1;
    for lines in NEED_LITTLE.split('|') {
        pair.run(lines);
        let bytes = pair.0.bytes();
        let mut words = lines.split([' ', ';']);
        let whole = if words.any(|word| matches!(word, "z" | "x" | "g")) {
            whole_sorted_set
        } else {
            whole
        };
        assert!(bytes * 5 < whole, "{lines}: {bytes} of {whole} bytes");
        pair.0.make_cold();
    }
    pair.run("LRANGE l 0 -1;ZRANGE z 0 -1 WITHSCORES;TYPE s");
}

/// The collections grow at their ends while only the ends are in memory.
#[test]
#[ignore = "second tier: slow"]
fn the_rank_index_grows_with_a_partly_loaded_collection() {
    let (mut pair, whole) = Pair::filled("l z");
    for round in 0..24 {
        let numbers = round * 500..(round + 1) * 500;
        let words: Vec<String> = numbers.map(|n| format!("{} n{n}", LARGE + n)).collect();
        let words = words.join(" ");
        pair.run(&format!(
            "ZADD z {words};{}PUSH l {words}",
            ["L", "R"][round % 2]
        ));
        pair.0.make_cold();
    }
    for line in [
        "ZRANK z n6000",
        "ZRANGE z 9000 9001",
        "LINDEX l 6000",
        "LINDEX l -6000",
    ] {
        pair.run(line);
        assert!(pair.0.bytes() * 5 < whole, "{line}: {}", pair.0.bytes());
        pair.0.make_cold();
    }
}

/// A script that has written cannot restart to load a key. Nor can a SORT that depends on an earlier command of its
/// transaction.
#[test]
fn a_command_that_cannot_restart_loads_in_place() {
    let mut pair = Pair(OnDisk::new(), Bench::new());
    for lines in [
        "EVAL return{redis.call('INCR','n'),redis.call('GET','weight:a')} 0",
        "MULTI;EVAL return(redis.call('GET','weight:b')) 0;EXEC",
        "MULTI;RPUSH names a b;SORT names BY weight:* GET weight:*;EXEC",
    ] {
        pair.run("MSET weight:a 2 weight:b 1");
        pair.0.make_cold();
        pair.run(lines);
    }
}

/// The first load consumes both requests. The second must not fall back to loading everything.
#[test]
fn concurrent_partial_loads_do_not_load_everything() {
    let (Pair(mut cold, _), whole) = Pair::filled("s");
    cold.run("SCARD s");
    let asked = [b"m1", b"m2"].map(|member| cold.bench.end(&[b"SISMEMBER", b"s", member]).0);
    for ended in asked {
        let Ended::Load(database, key) = ended else {
            panic!("{ended:?}");
        };
        cold.runtime.block_on(cold.disk.loader.load(database, &key));
    }
    assert_eq!(cold.run("SISMEMBER s m1"), ":1");
    assert!(cold.bytes() * 5 < whole);
}

#[test]
#[ignore = "second tier: slow"]
fn a_covering_context_overwrites_without_loading() {
    let (Pair(mut cold, _), whole) = Pair::filled("s h z");
    let context = |cold: &mut OnDisk, key| {
        let versions = cold.run(&format!("GETVERSIONS {key}"));
        elements(&versions).next().unwrap_or_default().to_owned()
    };
    let [of_s, of_h, of_z] = ["s", "h", "z"].map(|key| context(&mut cold, key));
    let usage: i64 = cold.run("MEMORY USAGE s")[1..].parse().expect("a number");
    assert!(
        (whole * 9 / 10..whole * 2).contains(&usage),
        "{usage} of {whole}"
    );
    assert_eq!(
        elements(&cold.run("SORT s BY nosort LIMIT 9 200")).count(),
        200
    );
    cold.run("ZADD z 1 unseen");
    cold.run(&format!("DELCTX s {of_s}"));
    cold.run(&format!("PUTCTX h {of_h} new"));
    assert!(cold.bytes() * 5 < whole);
    cold.run(&format!("DELCTX z {of_z}"));
    cold.make_cold();
    let left = ["EXISTS s", "GET h", "ZRANGE z 0 -1"].map(|line| cold.run(line));
    assert_eq!(left, [":0", "new", "[unseen]"]);
}

/// With KEEPTTL, PUTCTX once rewrote a collection from its loaded elements alone.
#[test]
fn putctx_with_keepttl_keeps_the_unseen_elements_on_disk() {
    let (Pair(mut cold, _), _) = Pair::filled("h");
    let length = cold.run("HLEN h");
    cold.run_words(&[b"PUTCTX", b"h", b"", b"new", b"KEEPTTL"]);
    assert_eq!(cold.run("GET h"), "new");
    let versions = cold.run("GETVERSIONS h");
    let context = elements(&versions).next().expect("a context");
    cold.run(&format!("DELCTX h {context} TYPE string"));
    assert_eq!(cold.run("HLEN h"), length);
}

#[test]
#[ignore = "second tier: slow"]
fn an_expired_collection_is_not_loaded() {
    let (mut pair, whole) = Pair::filled("l s h z");
    for key in ["l", "s", "h", "z"] {
        pair.run(&format!("PEXPIRE {key} 1000"));
    }
    pair.0.make_cold();
    pair.0.bench.pass(1_001);
    pair.1.pass(1_001);
    pair.run("SMEMBERS s;DUMP z;GETDEL z;INCR s;APPEND l x;SETNX h v;PFADD z a");
    assert!(pair.0.bytes() * 5 < whole);
    pair.0.make_cold();
    pair.run("MGET l s h;PFCOUNT z");
}

/// `SORT_RO` does not lock the STORE key, so it must not access it.
#[test]
fn sort_ro_does_not_load_a_destination() {
    let mut cold = OnDisk::new();
    cold.run("RPUSH l 1");
    cold.make_cold();
    for line in ["MULTI", "GET other", "SORT_RO l STORE x"] {
        cold.run(line);
    }
    assert_eq!(cold.run("EXEC"), "[nil, -ERR syntax error]");
}

/// Loading all elements is the default in the command table. This test forces a decision for each new command.
#[test]
fn only_the_listed_commands_load_all_elements() {
    let reads_all = |command: &&Command| {
        matches!(command.spec.cells, Cells::All)
            && !matches!(command.spec.keys, KeySpec::None | KeySpec::All)
            && !is_string_group(command.spec.group)
    };
    let all = Registry::get().all().iter().filter(reads_all);
    let names: BTreeSet<&str> = all.map(|command| command.spec.name).collect();
    // RING EXPLAIN lists versions of all cells.
    let known = "explain copy dump dumpkey hgetall hkeys hvals move rename renamenx smembers sunion \
                 sunionstore zunion zunionstore";
    assert_eq!(names, known.split(' ').collect());
}
