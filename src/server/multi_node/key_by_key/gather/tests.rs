//! Tests of commands that run on gathered copies.

use super::*;
use crate::commands::Registry;
use crate::resp::OwnedArgv;
use crate::server::connection::tests::{connected, run};

const HERE: Database = Database(0);

async fn ask(sub: &mut Subrequests<'_>, line: &str) -> Value {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    sub.call(&words).await
}

/// Reads keys under their earlier fingerprints.
async fn read_watched(sub: &mut Subrequests<'_>, then: &[Watched]) -> Vec<Copied> {
    let wanted = then.iter().map(|one| Wanted {
        value: Extent::Whole,
        database: one.database,
        key: one.key.clone(),
        watched: Some(one.clone()),
    });
    let Ok(copies) = read_together(sub, wanted.collect()).await else {
        panic!("their seats answer");
    };
    copies
}

async fn read(sub: &mut Subrequests<'_>, key: &str) -> Copied {
    let then = watch_keys(sub, &[(HERE, key.as_bytes())]).await;
    let then = then.expect("its seat answers");
    let mut copies = read_watched(sub, &then).await;
    copies.pop().expect("a copy of each")
}

#[test]
fn a_script_overwrites_only_what_it_has_read() {
    run(async {
        let (mut connection, _client) = connected().await;
        let sub = &mut connection.subrequests();
        ask(sub, "RPUSH jobs 1").await;
        let key: Box<[u8]> = b"jobs"[..].into();
        let set = Touched::Set {
            database: HERE,
            key: key.clone(),
            payload: read(sub, "jobs").await.held.payload.unwrap(),
            deadline_ms: 0,
        };
        let gone = Touched::Gone {
            database: HERE,
            key,
        };
        for (touched, left) in [([set], 1), ([gone], 0)] {
            let then = [read(sub, "jobs").await];
            ask(sub, "RPUSH jobs 2").await;
            let looked = check_unchanged(sub, &touched, &then).await;
            assert!(matches!(looked, Err(Failed::Conflict)));
            let shipped = write_back(sub, &touched[0], &then).await;
            assert!(matches!(shipped, Err(Failed::Conflict)));
            let length = ask(sub, "LLEN jobs").await;
            assert_eq!(length, Value::Integer(2), "nothing was written");
            let now = [read(sub, "jobs").await];
            assert!(check_unchanged(sub, &touched, &now).await.is_ok());
            assert!(write_back(sub, &touched[0], &now).await.is_ok());
            let length = ask(sub, "LLEN jobs").await;
            assert_eq!(length, Value::Integer(left));
        }
    });
}

#[test]
fn a_key_that_others_write_all_the_time_may_be_read() {
    run(async {
        let (mut connection, _client) = connected().await;
        let sub = &mut connection.subrequests();
        ask(sub, "SET hot 1").await;
        let key: Box<[u8]> = b"hot"[..].into();
        let then = watch_keys(sub, &[(HERE, &*key)]).await;
        let then = then.expect("its seat answers");
        ask(sub, "SET hot 2").await;
        let copies = read_watched(sub, &then).await;
        assert!(copies[0].held.payload.is_some());
        let gone = Touched::Gone {
            database: HERE,
            key,
        };
        let shipped = write_back(sub, &gone, &copies).await;
        assert!(matches!(shipped, Err(Failed::Conflict)));
    });
}

#[test]
fn keys_read_together_are_watched_separately() {
    run(async {
        let (mut connection, _client) = connected().await;
        let sub = &mut connection.subrequests();
        let there = Database(1);
        let set = request(&[b"SET", b"k", b"1"]);
        sub.with([With::Database(there)]).values(set).await;
        ask(sub, "SET k 2").await;
        let keys: [(Database, &[u8]); 2] = [(HERE, b"k"), (there, b"k")];
        let then = watch_keys(sub, &keys).await.expect("its seat answers");
        sub.session.watched.clone_from(&then);
        ask(sub, "SET k 3").await;
        let copies = read_watched(sub, &then).await;
        for copy in &copies {
            let dump = request(&[b"DUMP", b"k"]);
            let found = sub
                .with([With::Database(copy.held.database)])
                .values(dump)
                .await;
            assert_eq!(found, [Value::Bulk(copy.held.payload.clone().unwrap())]);
        }
        let watched = copies.into_iter().filter_map(|copy| copy.watched);
        let prints: Vec<u64> = watched.map(|one| one.fingerprint).collect();
        assert_eq!(prints, [CHANGED, then[1].fingerprint]);
        assert_eq!(sub.session.watched, then, "its client's own stays");
    });
}

#[test]
fn larger_keys_are_read_in_smaller_batches() {
    let copies = |count: usize, bytes: usize| {
        let copy = |_| Copied {
            held: Held {
                database: HERE,
                key: Box::default(),
                payload: Some(vec![0; bytes]),
                deadline_ms: 0,
            },
            context: Vec::new(),
            watched: None,
        };
        (0..count).map(copy).collect::<Vec<_>>()
    };
    for (count, bytes, next) in [
        (0, 0, KEYS_AT_FIRST),
        (16, 0, KEYS_AT_ONCE),
        (16, 100, KEYS_AT_ONCE),
        (16, BYTES_AT_ONCE / 20, 20),
        (1, 2 * BYTES_AT_ONCE, 1),
    ] {
        let found = next_at_once(&copies(count, bytes));
        assert_eq!(found, next, "after {count} of {bytes} bytes");
    }
}

#[test]
fn a_scripts_writes_are_kept_even_if_it_returns_an_error() {
    run(async {
        let (mut connection, _client) = connected().await;
        let sub = &mut connection.subrequests();
        ask(sub, "SET a 5").await;
        let script = "redis.call('incr', KEYS[1]) redis.call('set', KEYS[2], 'new') \
                          return redis.error_reply('MY error')";
        let words = ["EVAL", script, "2", "a", "b"];
        let words = OwnedArgv::from_words(words.map(str::as_bytes));
        let command = Registry::get().find(b"eval").unwrap();
        let reply = super::run(sub, command, words.argv()).await;
        assert_eq!(reply, b"-MY error\r\n");
        for (line, value) in [("GET a", "6"), ("GET b", "new")] {
            let found = ask(sub, line).await;
            assert_eq!(found, Value::Bulk(value.into()), "{line}");
        }
    });
}

#[test]
fn a_script_transfers_only_the_needed_parts_of_large_collections() {
    run(async {
        let (mut connection, _client) = connected().await;
        let sub = &mut connection.subrequests();
        let numbers: Vec<String> = (0..5_000).map(|n| format!("j{n} {n}")).collect();
        ask(sub, &format!("HSET jobs {}", numbers.join(" "))).await;
        ask(sub, &format!("RPUSH queue {}", numbers.join(" "))).await;
        ask(sub, "PEXPIREAT jobs 9000000000000").await;
        let script = "local job = redis.call('LMOVE', KEYS[1], KEYS[3], 'LEFT', 'LEFT') \
                      redis.call('RPUSH', KEYS[1], 'last') redis.call('PEXPIREAT', KEYS[1], 8000000000000) \
                      redis.call('HDEL', KEYS[2], 'j1') \
                      return redis.call('HINCRBY', KEYS[2], job, 7) + redis.call('HLEN', KEYS[2])";
        let words = ["EVAL", script, "3", "queue", "jobs", "active"];
        let words = OwnedArgv::from_words(words.map(str::as_bytes));
        let command = Registry::get().find(b"eval").unwrap();
        assert_eq!(super::run(sub, command, words.argv()).await, b":5006\r\n");
        let text = |text: &str| Value::Bulk(text.into());
        for (line, wanted) in [
            ("LINDEX queue 0", text("0")),
            ("LINDEX queue 9999", text("last")),
            ("LLEN queue", Value::Integer(10_000)),
            ("PEXPIRETIME queue", Value::Integer(8_000_000_000_000)),
            ("HGET jobs j0", text("7")),
            ("HLEN jobs", Value::Integer(4_999)),
            ("PEXPIRETIME jobs", Value::Integer(9_000_000_000_000)),
            ("LPOP active", text("j0")),
        ] {
            assert_eq!(ask(sub, line).await, wanted, "{line}");
        }
        let Value::Bulk(calls) = ask(sub, "INFO commandstats").await else {
            panic!("INFO is a text");
        };
        let calls = String::from_utf8_lossy(&calls);
        assert!(
            calls.contains("cmdstat_restorepart:calls=2,")
                && calls.contains("cmdstat_restore:calls=1,")
        );
        assert!(!calls.contains("cmdstat_dump:"), "{calls}");
    });
}
