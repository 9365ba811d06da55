//! The JSON commands on one node: both dialects and protocols, policies, and the setting that hides them.

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::commands::testing::{Bench, render};
use crate::commands::{Group, Registry, Trait};
use crate::json::{MARKER, with_marker};
use crate::replication::rpc::bulk;

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const NO_KEY: &str = "-ERR could not perform this operation on a key that doesn't exist";

fn with_document() -> Bench {
    let mut bench = Bench::new();
    let set = r#"JSON.SET k $ {"a":1,"s":"é","l":[1,2],"b":true,"o":{"a":"x","l":[]}}"#;
    bench.check(&[(set, "+OK")]);
    bench
}

#[test]
fn reads_reply_for_each_match_or_for_the_first() {
    with_document().check(&[
        ("JSON.GET k $..a", r#"[1,"x"]"#),
        ("JSON.GET k ..a", "1"),
        ("JSON.GET k a l[0] a", r#"{"a":1,"l[0]":1}"#),
        ("JSON.GET k none $.a", r#"{"none":[],"$.a":[1]}"#),
        ("JSON.GET k a none", "-ERR Path '$.none' does not exist"),
        ("JSON.GET k INDENT > NEWLINE | NOESCAPE l", "[|>1,|>2|]"),
        ("JSON.GET k SPACE _ o", r#"{"a":_"x","l":_[]}"#),
        ("JSON.GET k $.a $.a", r#"{"$.a":[1]}"#),
        ("JSON.GET k $.l[-9]", "[1]"),
        ("JSON.GET k $[?@>false]", "[true]"),
        ("JSON.GET k $[?@a=='x'].l", "[[]]"),
        ("JSON.GET none $", "nil"),
        ("SET plain 1", "+OK"),
        ("JSON.MGET k none plain k $.a", "[[1], nil, nil, [1]]"),
        ("JSON.MGET k none", "[nil]"),
        ("JSON.TYPE k $..a", "[integer, string]"),
        ("JSON.TYPE k", "object"),
        ("JSON.TYPE k none", "nil"),
        ("JSON.STRLEN k $..a", "[nil, :1]"),
        ("JSON.STRLEN k s", ":2"),
        (
            "JSON.STRLEN k a",
            "-WRONGTYPE wrong type of path value - expected string but found integer",
        ),
        ("JSON.ARRLEN k $..l", "[:2, :0]"),
        (
            "JSON.ARRLEN k .a",
            "-ERR Path '.a' does not exist or not an array",
        ),
        ("JSON.ARRLEN none", "nil"),
        ("JSON.ARRLEN none $", NO_KEY),
        ("JSON.ARRLEN k l more", "-ERR syntax error"),
        ("JSON.OBJLEN k", ":5"),
        ("JSON.OBJLEN k none", "nil"),
        ("JSON.OBJKEYS k $['o','a']", "[[a, l], nil]"),
        ("JSON.OBJKEYS k o", "[a, l]"),
        ("JSON.OBJKEYS k none", "nil"),
        ("JSON.ARRINDEX k $['l','a'] 2", "[:1, nil]"),
        ("JSON.ARRINDEX k l 2 0 1", ":-1"),
        ("JSON.RESP k o", "[+{, a, x, l, [+[]]"),
        ("JSON.RESP k $.b", "[+true]"),
    ]);
}

#[test]
fn edits_reply_for_each_match_or_for_the_last() {
    with_document().check(&[
        ("JSON.NUMINCRBY k $..a 2", "[3,null]"),
        ("JSON.NUMMULTBY k l[*] 1.5", "3.0"),
        (
            "JSON.NUMINCRBY k s 1",
            "-ERR Path '$.s' does not exist or does not contains a number",
        ),
        ("JSON.TOGGLE k b", "false"),
        ("JSON.TOGGLE k $['b','a']", "[:1, nil]"),
        (r#"JSON.STRAPPEND k $..a "yz""#, "[nil, :3]"),
        (
            r#"JSON.STRAPPEND k "z""#,
            "-ERR Path '.' does not exist or not a string",
        ),
        ("JSON.ARRAPPEND k ..l 7 8", ":2"),
        ("JSON.ARRINSERT k $..l -1 null", "[:5, :3]"),
        ("JSON.ARRPOP k $..l", "[8, 8]"),
        ("JSON.ARRTRIM k l 1 2", ":2"),
        ("JSON.GET k $..l", "[[3.0,7],[7,null]]"),
        ("JSON.CLEAR k $.*", ":3"),
        ("JSON.ARRPOP k l", "nil"),
        (r#"JSON.MERGE k $ {"s":null,"o":{"n":1}}"#, "+OK"),
        ("JSON.MERGE k $.x.y 1", "nil"),
        ("JSON.DEL k $['b','l','none']", ":2"),
        ("JSON.GET k", r#"{"a":0,"o":{"n":1}}"#),
        ("JSON.FORGET k", ":1"),
        ("JSON.DEL k $.a", ":0"),
        ("JSON.TOGGLE k $", NO_KEY),
    ]);
}

#[test]
fn resp3_has_numbers_and_wraps_types() {
    let mut bench = with_document();
    bench.run_bytes(&[b"HELLO", b"3"]);
    for (line, expected) in [
        ("JSON.NUMINCRBY k a 1", "*1\r\n:2\r\n"),
        ("JSON.NUMINCRBY k $..a 0.5", "*2\r\n,2.5\r\n_\r\n"),
        ("JSON.TYPE k $.a", "*1\r\n*1\r\n$6\r\nnumber\r\n"),
        ("JSON.TYPE none", "*1\r\n_\r\n"),
        ("JSON.GET k a", "$3\r\n2.5\r\n"),
    ] {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        assert_eq!(bench.run_bytes(&words), expected.as_bytes(), "{line}");
    }
}

#[test]
fn set_creates_only_at_the_root_and_keeps_the_ttl() {
    Bench::new().check(&[
        (
            "JSON.SET k $.a 1",
            "-ERR new objects must be created at the root",
        ),
        ("JSON.SET k $ {} XX", "nil"),
        ("JSON.SET k . {} NX", "+OK"),
        ("JSON.SET k . [] NX", "nil"),
        ("JSON.SET k $ {} NX XX", "-ERR syntax error"),
        ("JSON.SET k $ [1.5] FPHA FP16", "-ERR FPHA is not supported"),
        ("EXPIRE k 100", ":1"),
        ("JSON.SET k $.a 1", "+OK"),
        ("JSON.SET k $ [1]", "+OK"),
        ("JSON.MSET k $[0] 2", "+OK"),
        ("JSON.GET k $", "[[2]]"),
        ("TTL k", ":100"),
    ]);
}

#[test]
fn a_command_that_fails_halfway_changes_nothing() {
    let mut bench = Bench::new();
    let deep = format!("JSON.ARRAPPEND k $ {}{}", "[".repeat(127), "]".repeat(127));
    bench.check(&[
        ("JSON.MSET k $ [1] k $[0] 2 l $ {}", "+OK"),
        ("JSON.ARRAPPEND k $ 9223372036854775807", "[:2]"),
        ("JSON.NUMINCRBY k $[*] 1", "-ERR numeric overflow"),
        (&deep, "-ERR recursion limit exceeded"),
        (
            "JSON.ARRAPPEND k $ 1 x",
            "-expected value at line 1 column 1",
        ),
        (
            "JSON.MSET k $ 0 l $.a.b 0",
            "-ERR Path '$.a.b' does not exist",
        ),
        (
            "JSON.MSET k $ 0 m $.a 0",
            "-ERR new objects must be created at the root",
        ),
        (
            "JSON.MSET k $ 0 l",
            "-ERR wrong number of arguments for 'json.mset' command",
        ),
        ("JSON.GET k", "[2,9223372036854775807]"),
    ]);
}

#[test]
fn other_values_are_no_documents_and_a_forged_one_is_checked() {
    let mut bench = with_document();
    bench.check(&[("SET s {}", "+OK"), ("HSET h f v", ":1")]);
    for line in [
        "GET @",
        "SET @ $ 1",
        "MSET @ $ 1",
        "MERGE @ $ 1",
        "DEL @",
        "TYPE @",
    ] {
        for key in ["s", "h"] {
            bench.check(&[(&format!("JSON.{}", line.replace('@', key)), WRONG_TYPE)]);
        }
    }
    bench.check(&[
        ("TYPE k", "+ReJSON-RL"),
        ("SCAN 0 COUNT 99 TYPE rejson-rl", "[0, [k]]"),
        ("SCAN 0 COUNT 99 TYPE string", "[0, [s]]"),
    ]);
    bench.run_bytes(&[b"SET", b"k", &with_marker(b"1,2")]);
    for line in ["JSON.GET k", "JSON.GET k $", "JSON.CLEAR k"] {
        let reply = bench.run(line);
        assert!(
            reply.starts_with("-ERR the stored document is not JSON"),
            "{reply}"
        );
    }
    bench.check(&[("JSON.SET k $ 1", "+OK")]);
}

#[test]
fn dump_and_restore_carry_a_document() {
    let mut bench = with_document();
    let dumped = bench.run_bytes(&[b"DUMP", b"k"]);
    let restore: [&[u8]; 5] = [b"RESTORE", b"c", b"0", bulk(&dumped).unwrap(), b"REPLACE"];
    assert_eq!(restore[3][0], 7, "the type of modules");
    assert_eq!(bench.run_bytes(&restore), b"+OK\r\n");
    assert_eq!(bench.run("GET c"), bench.run("GET k"));
    bench.run("CONFIG SET cluster.documents no");
    assert!(
        render(&bench.run_bytes(&restore))
            .0
            .contains("cluster.documents")
    );
    assert_eq!(bulk(&bench.run_bytes(&[b"DUMP", b"k"])).unwrap()[0], 0);
}

/// A node on which `k` has two concurrent documents.
fn with_siblings(policy: &str) -> Bench {
    let mut pair = Bench::apart();
    let library = "#!lua name=lib\nredis.register_function{function_name='sum', flags={'no-writes'}, \
        callback=function(_, v) return cjson.encode{cjson.decode(v[1])[1] + cjson.decode(v[2])[1]} end}";
    for (bench, number) in pair.iter_mut().zip([1, 2]) {
        bench.run_words(&["FUNCTION", "LOAD", library]);
        bench.pass(number);
        bench.check(&[(&format!("JSON.SET k $ [{number}]"), "+OK")]);
    }
    Bench::meet(&mut pair);
    let [mut bench, _] = pair;
    bench.check(&[
        (&format!("POLICY SET k {policy}"), "+OK"),
        ("TYPE k", "+ReJSON-RL"),
        ("SCAN 0 COUNT 99 TYPE ReJSON-RL", "[0, [k]]"),
    ]);
    bench
}

#[test]
fn the_policy_settles_concurrent_documents() {
    with_siblings("LWW").check(&[("JSON.ARRAPPEND k . 0", ":2"), ("JSON.GET k", "[2,0]")]);
    let mut merged = with_siblings("MERGE sum");
    assert!(merged.run("GET k").as_bytes().starts_with(MARKER));
    merged.check(&[("JSON.ARRAPPEND k . 0", ":2"), ("JSON.GET k", "[3,0]")]);
    for (resolving, reply) in [("JSON.SET k $ 5", "+OK"), ("JSON.DEL k", ":1")] {
        let mut bench = with_siblings("SIBLINGS");
        for line in [
            "GET k",
            "MGET k $",
            "ARRPOP k",
            "SET k $ 1 XX",
            "SET k $[0] 1",
        ] {
            let reply = bench.run(&format!("JSON.{line}"));
            assert!(reply.starts_with("-CONFLICT"), "{line}: {reply}");
        }
        bench.check(&[(resolving, reply), ("CONFLICTS 0 COUNT 99", "[0, []]")]);
    }
}

#[test]
fn only_a_change_has_an_event() {
    let mut bench = with_document();
    bench.run("CONFIG SET notify-keyspace-events Ed");
    let handle = &bench.session.handle;
    bench.node.pubsub.psubscribe("*".into(), handle);
    for line in [
        "SET k a 2",
        "SET k a 3 NX",
        "TOGGLE k $.a",
        "ARRPOP k o.l",
        "ARRPOP k l",
        "FORGET k",
    ] {
        bench.run(&format!("JSON.{line}"));
    }
    let frames = bench.session.handle.mailbox.take();
    let heard: Vec<_> = frames.iter().map(|frame| render(frame).0).collect();
    let expected =
        ["set", "arrpop", "del"].map(|it| format!("[pmessage, *, __keyevent@0__:json.{it}, k]"));
    assert_eq!(heard, expected);
}

#[test]
fn the_category_json_is_apart_from_strings() {
    let mut bench = with_document();
    bench.run("ACL SETUSER u on nopass ~* +@string +@json -@write");
    bench.run("ACL SETUSER v on nopass ~* +@string");
    bench.check(&[("AUTH u x", "+OK"), ("JSON.GET k a", "1")]);
    assert!(bench.run("JSON.DEL k").starts_with("-NOPERM"));
    bench.run("AUTH v x");
    assert!(bench.run("JSON.GET k a").starts_with("-NOPERM"));
}

#[test]
fn the_setting_makes_the_commands_unknown_everywhere() {
    let mut bench = with_document();
    bench.run("ACL SETUSER u on nopass ~* +@all -@json");
    bench.check(&[
        ("CONFIG SET cluster.documents no", "+OK"),
        ("TYPE k", "+string"),
        ("SCAN 0 COUNT 99 TYPE string", "[0, [k]]"),
        ("COMMAND INFO json.get", "[nil]"),
        ("COMMAND DOCS json.get", "[]"),
        (
            "COMMAND GETKEYS json.get k",
            "-ERR Invalid command specified",
        ),
    ]);
    for line in ["COMMAND", "COMMAND LIST", "COMMAND DOCS"] {
        assert!(!bench.run(line).contains("json."), "{line}");
    }
    let (gated, others): (Vec<_>, Vec<_>) =
        (Registry::get().top_level()).partition(|it| it.is(Trait::NeedsDocuments));
    assert!(
        others
            .iter()
            .all(|it| !matches!(it.spec.group, Group::Json | Group::Search))
    );
    assert_eq!(bench.run("COMMAND COUNT"), format!(":{}", others.len()));
    for (user, command) in ["default", "u"]
        .into_iter()
        .flat_map(|user| gated.iter().map(move |it| (user, it)))
    {
        bench.run(&format!("AUTH {user} x"));
        let name = command.spec.name;
        let complete = " 1".repeat(usize::from(command.spec.arity.unsigned_abs()) - 1);
        for line in [name.to_owned(), format!("{name}{complete}")] {
            assert!(
                bench.run(&line).starts_with("-ERR unknown command"),
                "{line}"
            );
            bench.run("MULTI");
            assert!(
                bench.run(&line).starts_with("-ERR unknown command"),
                "{line}"
            );
            assert!(bench.run("EXEC").starts_with("-EXECABORT"));
            let reply = bench.run(&format!("EVAL return(redis.call(unpack(ARGV))) 0 {line}"));
            assert!(reply.contains("Unknown Redis command"), "{reply}");
        }
    }
}

fn pick<T: Copy>(random: &mut SmallRng, items: &[T]) -> T {
    items[random.next_u32() as usize % items.len()]
}

fn random_value(random: &mut SmallRng, depth: u32) -> String {
    let (mut children, is_object) = (Vec::new(), pick(random, &[true, false]));
    if random.next_u32() % 3 >= depth {
        let scalars = [
            "0",
            "-12",
            "2.5",
            "1e21",
            "true",
            "null",
            r#""é\\""#,
            r#""],\"a\":{""#,
        ];
        return pick(random, &scalars).to_owned();
    }
    for name in [r#""b":"#, r#""a":"#, r#""\"":"#] {
        if pick(random, &[true, true, false]) {
            let name = if is_object { name } else { "" };
            children.push(format!("{name}{}", random_value(random, depth - 1)));
        }
    }
    let [open, close] = if is_object { ['{', '}'] } else { ['[', ']'] };
    format!("{open}{}{close}", children.join(","))
}

/// A space before a stored text makes every command parse all of it.
#[test]
fn a_plain_path_gives_what_a_parse_of_the_whole_document_gives() {
    const CALLS: &str = "GET k P,GET k P P,GET k P $.a.*,GET k INDENT _ P,TYPE k P,RESP k P,STRLEN k P,OBJKEYS k P,\
        OBJLEN k P,ARRLEN k P,ARRINDEX k P V,SET k P V,SET k P V NX,SET k P V XX,MSET k P V,MSET k P V k P V,\
        MERGE k P V,MERGE k P {\"a\":null},DEL k P,CLEAR k P,TOGGLE k P,NUMINCRBY k P I,STRAPPEND k P \"x\",\
        ARRAPPEND k P V V,ARRINSERT k P I V,ARRPOP k P I,ARRTRIM k P I I";
    let (mut bench, random) = (Bench::new(), &mut SmallRng::seed_from_u64(1));
    let mut changes = 0;
    for call in CALLS.split(',').cycle().take(3_000) {
        let document = random_value(random, 3);
        let words = call.split(' ').map(|word| match word {
            "P" => {
                let mut path = pick(random, &["$", "$", ""]).to_owned();
                for _ in 0..pick(random, &[0, 1, 1, 1, 2, 2, 3]).max(u8::from(path.is_empty())) {
                    path += pick(
                        random,
                        &[".a", ".b", "['\"']", "[0]", "[1]", "[-1]", "[-3]"],
                    );
                }
                path
            }
            "V" => random_value(random, 2),
            "I" => pick(random, &[-4, -2, -1, 0, 1, 2, 3]).to_string(),
            other => other.to_owned(),
        });
        let line = format!("JSON.{}", words.collect::<Vec<_>>().join(" "));
        let [plain, general] = ["", " "].map(|space| {
            let stored = with_marker(format!("{space}{document}").as_bytes());
            bench.run_bytes(&[b"SET", b"k", &stored]);
            [&line, "JSON.GET k"].map(|it| bench.run(it).replace(' ', ""))
        });
        assert_eq!(plain, general, "{line} on {document}");
        changes += usize::from(plain[1] != document);
    }
    assert!(changes > 200, "{changes}");
}

/// A copy under a new name has no kept outline, so it shows what a scan gives.
#[test]
fn a_kept_outline_follows_every_kind_of_change() {
    let items = (0..300).map(|it| format!(r#"{{"id":{it},"tags":[]}}"#));
    let items = items.collect::<Vec<_>>().join(",");
    let set = format!(r#"JSON.SET k $ {{"n":8,"items":[{items}],"last":{{"s":"a"}}}}"#);
    let (mut bench, mut rng) = (Bench::new(), SmallRng::seed_from_u64(1));
    bench.check(&[(&set, "+OK")]);
    let lines = [
        "JSON.NUMINCRBY @ $.n #",
        "JSON.NUMMULTBY @ $.items[#].id 3",
        r#"JSON.ARRINSERT @ $.items # {"id":#,"tags":[1]}"#,
        "JSON.ARRAPPEND @ $.items[#].tags [#]",
        "JSON.ARRPOP @ $.items -#",
        r#"JSON.STRAPPEND @ $.last.s "s#""#,
        "JSON.SET @ $.last.m# [#]",
        "JSON.DEL @ $.items[#].tags",
        "JSON.NUMINCRBY @ $..id 1",
        "JSON.GET @ $.items[#:].id $.items[-#::7] $.last",
        "JSON.GET @ $.items[#].*",
        "JSON.ARRLEN @ $.items",
    ];
    for step in 0..200 {
        let line: &str = lines[rng.next_u32() as usize % lines.len()];
        let line = line.replace('#', &(1 + rng.next_u32() % 200).to_string());
        let copy = format!("copy{step}");
        bench.run(&format!("COPY k {copy}"));
        let [kept, scanned] = ["k", &copy]
            .map(|key| [line.replace('@', key), format!("GET {key}")].map(|it| bench.run(&it)));
        assert!(kept == scanned && !kept[0].starts_with("-ERR"), "{line}");
    }
    // A string command breaks the text far from the path.
    let refused = "-ERR the stored document is not JSON";
    bench.run("JSON.GET k $.n");
    bench.run("SETRANGE k 3000 \"\"\"");
    assert!(bench.run("JSON.GET k $.n").starts_with(refused));
}

#[test]
fn a_slice_of_the_text_has_the_matches_of_the_parsed_document() {
    let mut bench = Bench::new();
    bench.run(r#"JSON.SET k $ {"l":[[0,1],2,{"a":3},[4],{"a":[5]}]}"#);
    let bounds = ["", "0", "1", "4", "9", "-1", "-3", "-9"];
    for (start, end) in bounds
        .into_iter()
        .flat_map(|start| bounds.map(|end| (start, end)))
    {
        for rest in ["]", ":2]", "].a", "][:1]"] {
            // A format makes the command parse the document.
            let path = format!("$.l[{start}:{end}{rest}");
            let parsed = bench
                .run(&format!("JSON.GET k SPACE _ {path}"))
                .replace('_', "");
            assert_eq!(bench.run(&format!("JSON.GET k {path}")), parsed, "{path}");
        }
    }
}
