//! What the cluster is sent for commands of old and new servers, and for keys that cannot be written as they are.

use super::*;
use crate::cli::admin::import::load::Transaction;

const COMMANDS: &str = "set setex expire pexpireat msetex hsetex hpexpireat xadd xtrim incr del";

/// A deadline of 5 s, once it is postponed.
const LATE: u64 = (3 << 44) + 5_000;

fn translator(is_following: bool) -> Translator {
    let abilities = Abilities {
        commands: COMMANDS.split(' ').map(Vec::from).collect(),
        databases: 16,
        guards_collections: false,
    };
    Translator::new(abilities, is_following)
}

/// The commands after SELECT.
fn lines(batch: &Batch) -> Vec<String> {
    let line = |index| batch.command(index).join(&b' ').escape_ascii().to_string();
    (1..batch.len()).map(line).collect()
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

fn translated(line: &str) -> String {
    let mut batch = Batch::default();
    translator(true).change(&words(line), 0, &mut batch);
    lines(&batch).join("; ")
}

fn piece(value: RdbValue, deadline: Option<u64>) -> Piece<'static> {
    Piece {
        database: 0,
        key: b"k",
        deadline: deadline.map(WallMs),
        value,
        is_first: true,
        is_last: true,
    }
}

#[test]
fn a_command_with_too_many_arguments_is_split_or_skipped() {
    let pairs = [&b"1"[..], b"m"].repeat(crate::resp::MAX_ARGUMENTS / 2);
    let mut translator = translator(true);
    translator
        .abilities
        .commands
        .extend(["zadd", "msetnx"].map(Vec::from));
    for (given, sent) in [("zadd k gt CH", "zadd k gt CH"), ("msetnx", "MSET")] {
        let (mut batch, mut expected) = (Batch::default(), Batch::default());
        translator.change(&[words(given), pairs.clone()].concat(), 0, &mut batch);
        for half in pairs.chunks(pairs.len() / 2) {
            expected.select(0).push(&[&words(sent), half].concat());
        }
        assert!(batch.bytes() == expected.bytes(), "{given}");
    }
    let mut batch = Batch::default();
    translator.change(&[words("xadd s 1-1"), pairs].concat(), 0, &mut batch);
    assert_eq!((lines(&batch).len(), translator.report.skipped), (0, 1));
}

#[test]
fn deadlines_are_postponed_and_conditions_dropped() {
    for (given, expected) in [
        ("set ex nx nx exat 5 get", "set ex nx PXAT LATE"),
        ("SET k v IFEQ px KEEPTTL", "SET k v KEEPTTL"),
        ("PEXPIREAT k 5000 GT", "PEXPIREAT k LATE"),
        ("PEXPIREAT k 9000000000000", "PEXPIREAT k 9000000000000"),
        (
            "msetex 2 a px b nx PXAT 5000",
            "msetex 2 a px b nx PXAT LATE",
        ),
        (
            "hsetex k PXAT 5000 FIELDS 1 ex 1",
            "hsetex k PXAT LATE FIELDS 1 ex 1",
        ),
        (
            "HPEXPIREAT k 5000 NX FIELDS 1 f",
            "HPEXPIREAT k LATE NX FIELDS 1 f",
        ),
        (
            "xadd s IDMP p i MAXLEN = 3 LIMIT 9 1-1 limit 2",
            "xadd s 1-1 limit 2; XIDMPRECORD s p i 1-1; XTRIM s MAXLEN = 3",
        ),
        ("xadd s idmp p i * f v", ""),
        (
            "xadd s acked maxlen 3 1-1 f v",
            "xadd s maxlen 3 acked 1-1 f v",
        ),
        ("xtrim s minid 5 KEEPREF", "xtrim s minid 5"),
        ("incr k", "incr k"),
        ("publish channel text", ""),
    ] {
        assert_eq!(
            translated(given),
            expected.replace("LATE", &LATE.to_string())
        );
    }
}

#[test]
fn the_relative_times_of_old_servers_count_from_now() {
    for given in ["setex k 100 v", "expire k 100", "set k v px 100000"] {
        let earliest = Clock::System.wall().0 + 100_000;
        let line = translated(given);
        let at: u64 = line.rsplit(' ').next().unwrap().parse().unwrap();
        assert!(at - (3 << 44) >= earliest, "{line}");
    }
}

#[test]
fn commands_outside_transactions_can_run_twice() {
    let step = |line| translator(true).change(&words(line), 0, &mut Batch::default());
    for (given, expected) in [
        ("function load code", "function load REPLACE code"),
        (
            "function restore all append",
            "function restore all REPLACE",
        ),
        ("function restore all flush", "function restore all flush"),
        ("script load code", "script load code"),
    ] {
        assert_eq!(step(given), Step::Code(words(expected)));
    }
    assert_eq!(step("flushdb async"), Step::Flush(words("FLUSHDB")));
}

#[test]
fn what_the_cluster_lacks_is_counted_and_not_sent() {
    let (mut translator, mut batch) = (translator(true), Batch::default());
    translator.change(&words("json.set k . 1"), 0, &mut batch);
    translator.change(&words("incr k"), 16, &mut batch);
    let mut far = piece(RdbValue::Plain(Restored::String(Vec::new())), None);
    far.database = 16;
    translator.piece(far, &mut batch);
    assert_eq!((translator.report.skipped, batch.len()), (3, 0));
}

#[test]
fn an_expired_key_is_left_out_unless_changes_follow() {
    for (is_following, expected) in [
        (false, String::new()),
        (true, format!("SET k v PXAT {LATE}")),
    ] {
        let (mut translator, mut batch) = (translator(is_following), Batch::default());
        let value = RdbValue::Plain(Restored::String(b"v".to_vec()));
        translator.piece(piece(value, Some(5_000)), &mut batch);
        assert_eq!(lines(&batch).concat(), expected);
        assert_eq!(translator.postponed.keys, is_following);
    }
}

#[test]
fn field_deadlines_follow_their_hash() {
    let (mut translator, mut batch) = (translator(false), Batch::default());
    let fields = words("a 1 b 2").into_iter().collect();
    let value = RdbValue::ExpiringHash(fields, vec![None, Some(WallMs(7))]);
    translator.piece(piece(value, None), &mut batch);
    let lines = lines(&batch);
    assert!(lines[0].starts_with("RESTORE k 0 "), "{lines:?}");
    assert_eq!(lines[1..], ["HPEXPIREAT k 7 FIELDS 1 b"]);
}

/// The commands for the second piece of a list.
fn later_piece(may_read: bool) -> Vec<String> {
    let (mut translator, mut batch) = (translator(false), Batch::default());
    let [first, later] = [("u v w", true), ("x y", false)].map(|(elements, is_first)| {
        let list = RdbValue::Plain(Restored::List(words(elements).into_iter().collect()));
        Piece {
            is_first,
            is_last: !is_first,
            ..piece(list, None)
        }
    });
    assert!(!translator.needs_transaction(&first) && translator.needs_transaction(&later));
    translator.piece(first, &mut Batch::default());
    let mut transaction = Transaction::default();
    transaction.add(&mut translator, later, may_read);
    transaction.append_to(&mut batch);
    lines(&batch)
}

#[test]
fn a_later_piece_of_a_list_is_a_repeatable_transaction_that_reads_if_it_may() {
    let [reading, blind] = [true, false].map(|may_read| later_piece(may_read).join("; "));
    assert_eq!(reading, "MULTI; RPUSH k x y; LTRIM k 0 4; EXISTS k; EXEC");
    assert_eq!(blind, "MULTI; RPUSH k x y; LTRIM k 0 4; EXEC");
}
