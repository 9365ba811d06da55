//! A redis.conf, redis-server's flags, and values as people type them.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use super::{directory, dynamo, reasons};
use crate::common::needs::require;
use crate::common::server::{Launch, binary, page};
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

fn setting(wire: &mut Wire, name: &str) -> String {
    let reply = wire.ask(&format!("CONFIG GET {name}")).unwrap();
    let Reply::Array(pair) = reply else {
        panic!("{name}: {reply:?}");
    };
    String::from_utf8(pair[1].clone().bytes().unwrap()).unwrap()
}

/// Starts `dynamo WORDS -p PORT --dir DATA`, in place of the usual flags.
fn launch_as(data: &Path, words: &[&str]) -> Launch {
    let mut launch = Launch::fjall(data, "everysec");
    let (words, port, data) = (words.join("' '"), launch.port, data.display());
    let script = format!("exec \"$0\" '{words}' -p {port} --dir '{data}' --set http.enabled=no");
    launch.wrapper = vec!["sh".into(), "-c".into(), script.into()];
    launch
}

#[test]
fn a_redis_conf_and_its_conversion_start_the_same_node() {
    let root = directory();
    let (conf, toml) = (root.path().join("redis.conf"), root.path().join("d.toml"));
    // 192.0.2.1 is reserved for documentation, so no machine can bind it.
    let text = "port 7010\nbind 127.0.0.1 -192.0.2.1\nrequirepass x\nmaxmemory 1gb\nappendonly yes\nhz 10\n";
    fs::write(&conf, text).unwrap();
    let checked = dynamo(&["check", conf.to_str().unwrap()]);
    let log = String::from_utf8(checked.stderr).unwrap();
    assert!(checked.status.success(), "{log}");
    assert!(log.contains("have no effect: hz\n"), "{log}");
    fs::write(&toml, checked.stdout).unwrap();
    for file in [&conf, &toml] {
        let server = launch_as(&root.path().join("data"), &[file.to_str().unwrap()]).start();
        let wire = &mut server.connect();
        assert!(wire.ask("GET k").unwrap().is_error());
        assert_eq!(wire.ask("AUTH x").unwrap(), Reply::ok());
        assert_eq!(setting(wire, "maxmemory"), "1073741824");
        assert_eq!(setting(wire, "bind"), "127.0.0.1 -192.0.2.1");
        assert_eq!(setting(wire, "appendonly"), "yes");
        assert_eq!(wire.ask("CONFIG SET timeout 900").unwrap(), Reply::ok());
        let is_refused = wire.ask("CONFIG REWRITE").unwrap().is_error();
        assert_eq!(is_refused, file == &conf);
    }
    assert_eq!(fs::read_to_string(&conf).unwrap(), text);
}

/// Regression: it fixed the number of workers, whose executors then competed for the locks of each strong key.
#[test]
fn io_threads_activates_no_worker_that_the_load_does_not_need() {
    for (flag, is_spread) in [("io-threads=8", false), ("node.workers=8", true)] {
        let root = directory();
        let words = ["server", "--set", flag];
        let server = launch_as(root.path(), &words).start();
        let wire = &mut server.connect();
        assert_eq!(setting(wire, flag.split_once('=').unwrap().0), "8");
        let info = String::from_utf8(wire.ask("INFO server").unwrap().bytes().unwrap()).unwrap();
        assert_eq!(info.contains("io_threads_active:1"), is_spread, "{flag}");
    }
}

#[test]
#[ignore = "second tier: outside programs"]
fn the_stock_file_of_debian_starts_with_one_warning() {
    require!(Part("debian"));
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let file = root.join("target/compat/debian/etc/redis/redis.conf");
    assert!(
        file.exists(),
        "needs the redis.conf of Debian 12, which compat/setup.py gets with apt"
    );
    let data = directory();
    let server = launch_as(data.path(), &[file.to_str().unwrap()]).start();
    assert_eq!(server.connect().ask("SET a 1").unwrap(), Reply::ok());
    server.expect_output("(fjall, everysec)");
    let output = server.output();
    let warnings: Vec<_> = output
        .lines()
        .filter(|it| it.contains("redis.conf"))
        .collect();
    assert!(
        matches!(warnings[..], [one] if one.contains("daemonize") && one.contains("jemalloc-bg-thread")),
        "{output}"
    );
}

#[test]
fn users_of_a_redis_conf_are_enforced_or_prevent_the_start() {
    let root = directory();
    let (conf, data) = (root.path().join("redis.conf"), root.path().join("data"));
    let launch = launch_as(&data, &[conf.to_str().unwrap()]);
    let users = "user default on nopass ~* +@all -flushall\n";
    for (line, reason) in [
        ("rename-command FLUSHAL ''", "no such command: flushal"),
        ("user app db=1", "'db=1': dynamo cannot restrict"),
        ("aclfile users.acl", "are both set"),
    ] {
        fs::write(&conf, format!("{users}{line}")).unwrap();
        let (status, output) = launch.start_refused();
        assert_eq!(status.code(), Some(1));
        assert!(
            reasons(&output).len() == 1 && output.contains(reason),
            "{output}"
        );
    }
    assert!(!data.exists());

    fs::write(&conf, format!("{users}user app on '>a b' '(~app:* +set)'")).unwrap();
    let server = launch.start();
    let mut wire = server.connect();
    assert!(wire.ask("FLUSHALL").unwrap().is_error());
    assert_eq!(wire.ask("ACL LOAD").unwrap(), Reply::ok());
    assert_eq!(wire.call(&[b"AUTH", b"app", b"a b"]).unwrap(), Reply::ok());
    assert_eq!(wire.ask("SET app:1 1").unwrap(), Reply::ok());
    assert!(wire.ask("SET other 1").unwrap().is_error());
    server.kill();
    fs::remove_dir_all(&data).unwrap();

    fs::write(root.path().join("users.acl"), users).unwrap();
    let text = format!("dir '{}'\naclfile users.acl\n", root.path().display());
    fs::write(&conf, text).unwrap();
    let server = launch.start();
    assert!(server.connect().ask("FLUSHALL").unwrap().is_error());
}

#[test]
fn the_flags_of_redis_server_work() {
    let data = directory();
    let flags = "--bind localhost 127.0.0.1 -::1 --requirepass -pw --maxmemory 1.5gb --appendonly yes --save 60 1 \
                 --appendfsync always";
    let server = launch_as(data.path(), &flags.split(' ').collect::<Vec<_>>()).start();
    let wire = &mut server.connect();
    assert_eq!(wire.ask("AUTH -pw").unwrap(), Reply::ok());
    assert_eq!(setting(wire, "bind"), "localhost 127.0.0.1 -::1");
    assert_eq!(setting(wire, "maxmemory"), "1610612736");
    assert_eq!(setting(wire, "appendfsync"), "always");
    assert_eq!(setting(wire, "dir"), data.path().to_str().unwrap());
    for (word, advice) in [
        ("--maxmemory-policy", "needs a value"),
        ("--appendonyl", "unexpected argument"),
        ("admn", "no such file or command"),
    ] {
        let (status, output) = launch_as(data.path(), &[word]).start_refused();
        assert!(!status.success() && output.contains(advice), "{output}");
    }
}

#[test]
fn the_unixsocket_flag_opens_a_socket() {
    let data = directory();
    let socket = data.path().join("dynamo.sock");
    let launch = Launch::memory(data.path()).flag("--unixsocket");
    let _server = launch.flag(&socket).start();
    std::os::unix::net::UnixStream::connect(&socket).unwrap();
}

#[test]
fn values_are_read_as_people_type_them() {
    let home = directory();
    let server = Launch::fjall(Path::new("~/data"), "everysec")
        .environment("HOME", home.path())
        .environment("RUST_LOG", "")
        .environment("DYNAMO_CLIENT_BIND", "127.0.0.1, 127.0.0.2")
        .environment("DYNAMO_STORAGE_CACHE_BYTES", "512Mi")
        .start();
    let wire = &mut server.connect();
    assert_eq!(setting(wire, "bind"), "127.0.0.1 127.0.0.2");
    assert_eq!(setting(wire, "storage.cache_bytes"), "536870912");
    assert!(home.path().join("data/log").is_dir());
    let (_, output) = server.terminate();
    assert!(output.contains("SIGTERM: stopping"), "{output}");
}

#[test]
fn data_that_a_release_stored_under_a_literal_tilde_is_kept() {
    let root = directory();
    fs::create_dir_all(root.path().join("~/data")).unwrap();
    let mut check = Command::new(binary());
    check.args(["check", "--dir", "~/data"]);
    let checked = check.current_dir(root.path()).output().unwrap();
    let printed = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
    assert!(printed.contains("data_dir = \"~/data\""), "{printed}");
    assert!(printed.contains("is not expanded"), "{printed}");
}

#[test]
fn config_rewrite_keeps_latin_1_comments_and_utf_16() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin1 = |text: &str| text.chars().map(|it| it as u8).collect();
    let encodings = [("\u{feff}", utf16 as fn(&str) -> Vec<u8>), ("", latin1)];
    let data = directory();
    let file = data.path().join("dynamo.toml");
    for (mark, encode) in encodings {
        let text = |seconds| format!("{mark}# café\r\n[client]\r\ntimeout_seconds = {seconds}\r\n");
        fs::write(&file, encode(&text(700))).unwrap();
        let server = Launch::memory(data.path()).flag(&file).start();
        let wire = &mut server.connect();
        assert_eq!(setting(wire, "timeout"), "700");
        wire.ask("CONFIG SET timeout 900").unwrap();
        assert_eq!(wire.ask("CONFIG REWRITE").unwrap(), Reply::ok());
        assert_eq!(fs::read(&file).unwrap(), encode(&text(900)));
    }
    fs::write(&file, b"[client]\npassword = 'caf\xe9'\n").unwrap();
    let (_, output) = Launch::memory(data.path()).flag(&file).start_refused();
    let wanted = "dynamo.toml:2: client.password: must be UTF-8";
    assert!(output.contains(wanted), "{output}");
}

#[test]
fn a_bare_check_says_what_it_checked() {
    let mut check = Command::new(binary());
    let check = check.arg("check").env_clear().env("DYNAMO_CLUSTER_N", "5");
    let printed = String::from_utf8(check.output().unwrap().stdout).unwrap();
    let wanted = "the default settings, DYNAMO_CLUSTER_N: good\nNo file or data was checked.";
    assert!(printed.starts_with(wanted), "{printed}");
}

/// A balancer prefers the IPv6 address of a name, and marked all nodes down.
#[test]
fn a_star_means_both_ip_versions_on_every_port() {
    let data = directory();
    let settings = [
        "client.bind=*",
        "http.bind=*",
        "peer.bind=*",
        "http.enabled=true",
    ];
    let launch = Launch::memory(data.path())
        .set("peer.advertise=127.0.0.1")
        .set("peer.secret=only-for-this-test");
    let launch = settings.iter().fold(launch, |launch, it| launch.set(it));
    let server = launch.start();
    let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
    for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("::1")) {
        for port in [server.port, server.port + 2_000, server.port + 10_000] {
            assert!(TcpStream::connect((host, port)).is_ok(), "{host} {port}");
        }
    }
    // Protected mode must still know an IPv4 visitor as local.
    until("the console answers", || {
        page(server.port + 2_000, "/api/v1/overview").0 == 200
    });
}
