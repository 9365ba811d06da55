//! The audit log of a single node. `tests/system/cluster/audit.rs` tests the command table and a cluster.

use crate::commands::testing::Bench;

/// The entries without the client's address. Those of one kind are in order, and the changes come last.
fn entries(bench: &Bench) -> Vec<String> {
    let recent = bench.node.stats.audit.recent(0).into_iter().rev();
    recent
        .map(|(_, text)| text.replace(" at 127.0.0.1:1", ""))
        .collect()
}

/// Runs commands, whose arguments end at `|` if there is one. Returns the new entries.
fn logged(bench: &mut Bench, lines: &[&str]) -> Vec<String> {
    let mut before = entries(bench);
    for line in lines {
        let words = line.split(if line.contains('|') { '|' } else { ' ' });
        bench.end(&words.map(str::as_bytes).collect::<Vec<_>>());
    }
    let mut new = entries(bench);
    new.retain(|entry| {
        let old = before.iter().position(|it| it == entry);
        old.map(|at| before.remove(at)).is_none()
    });
    new
}

#[test]
fn no_secret_is_logged_wherever_a_client_puts_it() {
    let bench = &mut Bench::new();
    for (line, change) in [
        (
            "ACL SETUSER ann on >hush ~a:* (+get ~b) nopass",
            "ACL SETUSER ann on (redacted) '~a:*' '(+get' '~b)' nopass",
        ),
        ("ACL SETUSER ann hush", "ACL SETUSER ann (redacted)"),
        ("ACL SETUSER >hush on", "ACL SETUSER (redacted) on"),
        (
            "ACL SETUSER ann >a -hush <hush #hush !hush",
            "ACL SETUSER ann (redacted) (redacted) (redacted) (redacted) (redacted)",
        ),
        ("ACL|SETUSER|ann|(~a >hush)", "ACL SETUSER ann (redacted)"),
        ("ACL|SETUSER|ann|on >hush", "ACL SETUSER ann (redacted)"),
        (
            "CONFIG SET appendonly no timeout 7 peer.secret hush",
            "CONFIG SET appendonly no timeout 7 peer.secret (redacted)",
        ),
        (
            "CONFIG SET requirepass a hush hush",
            "CONFIG SET requirepass (redacted) (redacted) (redacted)",
        ),
        ("CONFIG SET requirepass=hush", "CONFIG SET (redacted)"),
        (
            "CONFIG SET masterauth hush",
            "CONFIG SET (redacted) (redacted)",
        ),
        (
            "FUNCTION|LOAD|replace|#!lua name=lib\nerror('hush')",
            "FUNCTION LOAD replace (library lib)",
        ),
        (
            "FUNCTION RESTORE hush FLUSH",
            "FUNCTION RESTORE (redacted) FLUSH",
        ),
        ("ACL SETUSER bob>hush on", "ACL SETUSER bob(redacted) on"),
        ("ACL SETUSER ann ~*>hush", "ACL SETUSER ann '~*'(redacted)"),
        ("ACL SETUSER hush ann", "ACL SETUSER (redacted) (redacted)"),
        ("ACL SETUSER cy on", "ACL SETUSER cy on"),
        (
            "ACL DELUSER cy >hush hush",
            "ACL DELUSER cy (redacted) (redacted)",
        ),
        ("ACL SAVE ann hush", "ACL SAVE ann (redacted)"),
        (
            "CONFIG SET maxmemory hush",
            "CONFIG SET maxmemory (redacted)",
        ),
        (
            "CONFIG|SET|dir|/a requirepass hush",
            "CONFIG SET dir (redacted)",
        ),
        (
            "CONFIG REWRITE requirepass hush",
            "CONFIG REWRITE (redacted) (redacted)",
        ),
        (
            "FLUSHALL ASYNC AUTH hush",
            "FLUSHALL ASYNC (redacted) (redacted)",
        ),
        ("CLIENT KILL USER hush", "CLIENT KILL USER (redacted)"),
        (
            "POLICY SET hush R 2 hush",
            "POLICY SET (redacted) R 2 (redacted)",
        ),
        ("RING RESTORE hush hush REPLACE", "RING RESTORE REPLACE"),
    ] {
        let all = logged(bench, &[line]);
        assert_eq!(all.len(), 1, "{line}: {all:?}");
        assert!(
            all[0].starts_with(&format!("{change} by default: ")),
            "{all:?}"
        );
        assert!(!all[0].contains("hush"), "{all:?}");
    }
    let wrong = "WRONGPASS invalid username-password pair or user is disabled.";
    logged(bench, &["ACL SETUSER ann off"]);
    assert_eq!(
        logged(bench, &["AUTH hush ann", "HELLO 3 AUTH ann hush"]),
        [
            format!("AUTH by an unknown user: {wrong}"),
            format!("AUTH by ann: {wrong}"),
        ]
    );
}

#[test]
fn text_is_quoted_and_bounded() {
    let bench = &mut Bench::new();
    assert_eq!(
        logged(bench, &["POLICY|DEL|a\n\"b", "POLICY DEL (redacted)"]),
        [
            r"POLICY DEL $'a\012\042b' by default: 0",
            "POLICY DEL '(redacted)' by default: 0"
        ]
    );
    let line = format!(
        "ACL SETUSER ann{}",
        format!(" ~{}", "x".repeat(600)).repeat(100)
    );
    let all = logged(bench, &[&line]);
    assert!(
        all[0].ends_with("x'(cut) (92 more) by default: OK"),
        "{all:?}"
    );
}

#[test]
fn a_transaction_and_a_script_log_what_they_run() {
    let bench = &mut Bench::new();
    assert!(logged(bench, &["SET k v", "GET", "MULTI", "FLUSHALL", "DISCARD"]).is_empty());
    assert_eq!(
        logged(
            bench,
            &["MULTI", "FLUSHDB", "RING CLEAR", "SWAPDB 0 1", "EXEC"]
        ),
        [
            "FLUSHDB by default: OK",
            "RING CLEAR by default: ERR Command not allowed inside a transaction",
            "SWAPDB 0 1 by default: OK"
        ]
    );
    let script = "EVAL|for i = 1, 9 do redis.pcall('shutdown') end redis.call('flushall')|0";
    assert_eq!(
        logged(bench, &[script]),
        [
            "SHUTDOWN by default: ERR This Redis command is not allowed from script",
            "FLUSHALL by default: OK"
        ]
    );
}

#[test]
fn an_exec_that_has_lost_its_permissions_is_a_refusal() {
    let bench = &mut Bench::new();
    logged(bench, &["MULTI", "FLUSHALL"]);
    let queue = bench.session.queue.take();
    logged(bench, &["ACL SETUSER default -flushall"]);
    bench.session.queue = queue;
    let refusal = "NOPERM User default has no permissions to run the 'flushall' command";
    assert_eq!(
        logged(bench, &["EXEC"]),
        [format!("FLUSHALL by default: {refusal}")]
    );
}

#[test]
fn a_client_that_leaves_does_not_take_its_entries_along() {
    let bench = &mut Bench::new();
    assert!(logged(bench, &["RING RESTORE k v DRYRUN", "RING BACKUP NEXT"]).is_empty());
    assert_eq!(
        logged(
            bench,
            &["RING RESTORE a v", "RING RESTORE b v", "RING DRAIN"]
        ),
        ["RING RESTORE by default: started"]
    );
    super::disconnected(&bench.node, &mut bench.session);
    assert_eq!(
        entries(bench)[1..],
        [
            "RING DRAIN by default: unknown: the client has disconnected",
            "RING RESTORE by default: ended, errors: 2"
        ]
    );
}
