//! Runs `compat/`: redis-cli, redis-benchmark, redis-py, ioredis, node-redis, valkey-glide and
//! applications on them, all unmodified, against the binary that cargo just built; and random commands
//! against a real redis-server. Each test installs what it needs into `target/compat`.

mod carts;
mod console;
mod helpers;
mod manual;
mod tls;

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::needs::require;
use crate::common::ports::free_ports;
use crate::common::server::Launch;

/// Enough to run every generated command many times, within a minute.
const COMMANDS: &str = "30000";

/// A fixed seed, so that results differ only because of code changes.
const SEED: &str = "148921384";

/// The number of commands for the seed in `DIFFERENTIAL_SEED`.
const FRESH_COMMANDS: &str = "10000";

/// The number of commands in each of the two draws for three nodes.
const CLUSTER_COMMANDS: &str = "8000";

#[test]
#[ignore = "second tier: outside programs"]
fn real_clients_and_applications_pass() {
    require!(Part("debian"), Part("python"), Part("node"), Part("glide"));
    run_suites("run.py", "");
}

/// The same random commands to Debian's redis-server and to both engines: every byte of every reply
/// is compared. A difference is printed with the commands that show it.
#[test]
#[ignore = "second tier: outside programs"]
fn random_commands_are_answered_as_redis_answers_them() {
    require!(Part("debian"));
    let fresh = std::env::var("DIFFERENTIAL_SEED");
    let mut draws = vec![vec!["--commands", COMMANDS, "--seed", SEED]];
    if let Ok(seed) = fresh.as_deref() {
        draws.push(vec![
            "--commands",
            FRESH_COMMANDS,
            "--seed",
            seed,
            "--no-replies",
        ]);
    }
    for engine in ["memory", "fjall"] {
        for draw in &draws {
            run(Command::new("python3")
                .arg(compat().join("differential").join("run.py"))
                .arg("--oracle")
                .arg(root().join("target/compat/bin/redis-server"))
                .arg("--binary")
                .arg(crate::common::server::binary())
                .args(["--engine", engine])
                .args(draw));
        }
    }
}

/// The same comparison on three nodes, with each connection at another node. Half of the commands are
/// multi-key commands, transactions and scripts on keys without hash tags.
#[test]
#[ignore = "second tier: outside programs"]
fn three_nodes_answer_random_commands_as_redis_does() {
    require!(Part("debian"));
    // WAIT counts replicas, and the Redis of the comparison has none.
    for draw in ["--without=WAIT", "--transactions"] {
        run(Command::new("python3")
            .arg(compat().join("differential").join("run.py"))
            .arg("--oracle")
            .arg(root().join("target/compat/bin/redis-server"))
            .arg("--binary")
            .arg(crate::common::server::binary())
            .args(["--nodes", "3", "--engine", "fjall", "--no-replies"])
            .args(["--commands", CLUSTER_COMMANDS, "--seed", SEED, draw]));
    }
}

/// Job queues and concurrent transactions on three nodes.
/// `compat/run_cluster.py` runs every suite on one, three and five nodes, which takes too long.
#[test]
#[ignore = "second tier: outside programs"]
fn applications_and_transactions_are_correct_on_clusters() {
    require!(
        Part("debian"),
        Part("python"),
        Part("node"),
        Part("current"),
        Part("glide"),
        Part("sidekiq"),
        Part("dashboards"),
        Part("search")
    );
    run_suites("run_cluster.py", "--nodes 3");
}

#[test]
#[ignore = "second tier: outside programs"]
fn applications_need_no_more_than_the_user_that_init_gives_them() {
    require!(Part("python"), Part("node"), Part("sidekiq"));
    run_suites("run_application_user.py", "");
}

/// A short run of `compat/run_clients.py`, without Java.
#[test]
#[ignore = "second tier: outside programs"]
fn cluster_and_sentinel_clients_survive_a_cut_and_a_kill() {
    require!(Part("go"), Part("node"));
    let options = "--suite failover --library go_redis --library ioredis";
    run_suites("run_clients.py", options);
}

#[test]
#[ignore = "second tier: outside programs"]
fn cluster_clients_list_all_keys_and_hardly_notice_planned_changes() {
    require!(
        Part("python"),
        Part("glide"),
        Part("node"),
        Part("go"),
        Part("java")
    );
    run_suites("run_clients.py", "--suite cluster_changes");
}

#[test]
#[ignore = "second tier: outside programs"]
fn php_and_c_clients_work_through_outages_and_report_a_missing_quorum() {
    require!(Part("php"), Part("libvalkey"));
    run_suites("run_clients.py", "--suite php_and_c");
}

#[test]
#[ignore = "second tier: outside programs"]
fn cluster_and_sentinel_replies_have_the_form_of_real_servers() {
    run_with_current_servers("topology.py");
}

#[test]
#[ignore = "second tier: outside programs"]
fn transactions_are_correct_on_five_nodes() {
    require!(Part("python"));
    run_suites(
        "run_cluster.py",
        "--nodes 5 --suite serializability --suite transaction_faults",
    );
}

/// Porcupine accepts the histories of strong keys under faults, and rejects a stale read of an ordinary key.
#[test]
#[ignore = "second tier: outside programs"]
fn strong_keys_are_linearizable() {
    require!(Part("python"), Part("go"));
    run_suites("run_strong.py", "--suite linearizability");
}

#[test]
#[ignore = "second tier: outside programs"]
fn locks_and_job_queues_survive_ten_splits_without_a_policy() {
    require!(Part("python"), Part("node"), Part("sidekiq"));
    run_suites("run_strong.py", "--suite split_applications");
}

#[test]
#[ignore = "second tier: outside programs"]
fn applications_that_follow_the_recipes_survive_a_kill_and_a_split() {
    require!(Part("python"), Part("search"));
    run_suites("run_recipes.py", "");
}

/// Synapse and Celery behind `deploy/haproxy.cfg`, through a kill, a stall, a cut and a restart of each node.
/// Another application awaits answers by pub/sub, and loses none unless the seat fails.
#[test]
#[ignore = "second tier: outside programs"]
fn applications_behind_one_address_survive_the_failure_of_any_node() {
    require!(
        Part("debian"),
        Part("python"),
        Part("haproxy"),
        Part("synapse")
    );
    run_suites("run_one_address.py", "");
}

/// The programs of `examples/` print what their page says.
#[test]
#[ignore = "second tier: outside programs"]
fn examples_print_what_their_page_says() {
    require!(Part("python"));
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::memory(directory.path()).start();
    let port = server.port.to_string();
    let binary = crate::common::server::binary();
    let own = free_ports(5).to_string();
    let page = std::fs::read_to_string(root().join("examples/README.md")).unwrap();
    for (program, arguments) in [
        ("leaderboard", vec![port.as_str()]),
        ("rate_limiter", vec![port.as_str()]),
        (
            "shopping_cart",
            vec![binary.to_str().unwrap(), own.as_str()],
        ),
    ] {
        let line = format!("$ python3 examples/{program}.py");
        let told = page.split("```\n").find(|block| block.starts_with(&line));
        let (_, told) = told.unwrap().split_once('\n').unwrap();
        let printed = run(Command::new(root().join("target/compat/venv/bin/python"))
            .arg(root().join("examples").join(program).with_extension("py"))
            .args(arguments));
        assert_eq!(printed, told, "{program}");
    }
}

/// Compares blocking commands on several connections with Redis.
#[test]
#[ignore = "second tier: outside programs"]
fn blocked_clients_are_served_as_in_redis() {
    require!(Part("debian"));
    for engine in ["memory", "fjall"] {
        run(Command::new("python3")
            .arg(compat().join("differential").join("waiting.py"))
            .arg("--oracle")
            .arg(root().join("target/compat/bin/redis-server"))
            .arg("--binary")
            .arg(crate::common::server::binary())
            .args(["--engine", engine]));
    }
}

/// Random ACL rules allow and deny the same calls as in Redis, on one node and on three.
#[test]
#[ignore = "second tier: outside programs"]
fn users_may_do_what_redis_lets_them_do() {
    compare_on_one_and_three_nodes("acl.py", [&["--users", "60"], &["--users", "15"]]);
}

/// A subscriber on any node hears the keyspace notifications that it would hear from Redis.
#[test]
#[ignore = "second tier: outside programs"]
fn keyspace_notifications_are_those_of_redis() {
    compare_on_one_and_three_nodes("notifications.py", [&[], &[]]);
}

/// Tracking clients get the replies and invalidations that they would get from Redis.
#[test]
#[ignore = "second tier: outside programs"]
fn client_side_caching_is_that_of_redis() {
    compare_on_one_and_three_nodes("tracking.py", [&[], &[]]);
}

/// redis-py with its local cache, and all of `valkey-benchmark`, on one node. The test of applications runs them on
/// three.
#[test]
#[ignore = "second tier: outside programs"]
fn caching_clients_and_valkey_benchmark_work_on_one_node() {
    require!(Part("python"), Part("current"));
    let suites = "--nodes 1 --suite redis_py_caching --suite valkey_benchmark";
    run_suites("run_cluster.py", suites);
}

/// Lua's libraries and FUNCTION answer as in Redis.
#[test]
#[ignore = "second tier: outside programs"]
fn scripts_and_functions_are_those_of_redis() {
    compare_on_one_and_three_nodes("scripting.py", [&[], &[]]);
}

/// Random stream commands, blocking reads and DUMP payloads agree with Redis, on one node and on three.
#[test]
#[ignore = "second tier: outside programs"]
fn streams_behave_as_in_redis() {
    compare_on_one_and_three_nodes(
        "streams.py",
        [&["--sequences", "60"], &["--sequences", "15"]],
    );
}

/// The TTLs of hash fields agree with Redis 8, on one node and on three.
#[test]
#[ignore = "second tier: outside programs"]
fn hash_fields_expire_as_in_redis() {
    let flags: [&[&str]; 2] = [&["--steps", "1500"], &["--steps", "500"]];
    compare_with("redis-server-8", "hash_fields.py", flags);
}

/// The commands and options added after Redis 7.2 agree with the servers that have them, on one node and on three.
#[test]
#[ignore = "second tier: outside programs"]
fn newer_commands_are_those_of_redis_and_valkey() {
    for oracle in ["redis-server-8", "valkey-server"] {
        compare_with(
            oracle,
            "newer_commands.py",
            [&["--commands", "1000"], &["--commands", "300"]],
        );
    }
}

#[test]
#[ignore = "second tier: outside programs"]
fn newer_commands_publish_the_events_of_redis_8() {
    compare_with("redis-server-8", "notifications.py", [&[], &[]]);
}

/// Redis 8 agrees on the newer stream commands, the lag of groups and the blocks of approximate trimming.
#[test]
#[ignore = "second tier: outside programs"]
fn streams_behave_as_in_redis_8() {
    compare_with(
        "redis-server-8",
        "streams.py",
        [&["--sequences", "60"], &["--sequences", "10"]],
    );
}

/// MIGRATE and SWAPDB agree with Redis, and MIGRATE keeps a key that changes meanwhile.
#[test]
#[ignore = "second tier: outside programs"]
fn keys_move_between_servers_and_databases_as_in_redis() {
    compare_on_one_and_three_nodes("moves.py", [&[], &[]]);
}

/// The package, the compose file, the chart, the dashboard and the alerts of `deploy/`, and `dynamo init`.
#[test]
#[ignore = "second tier: outside programs"]
fn deployment_files_work() {
    require!(
        Part("deploy"),
        Part("haproxy"),
        Part("debian"),
        Part("seaweedfs")
    );
    run_suites("deploy/run.py", "");
}

/// `docs/operations.md` as written, through the balancer in its master mode.
#[test]
#[ignore = "second tier: outside programs"]
fn applications_lose_no_write_in_the_tasks_of_an_operator() {
    require!(Part("haproxy"), Part("debian"));
    run_suites("deploy/run.py", "--tasks");
}

/// `docs/recipes/sharded.md` as written, and then the cluster's first changes and a split, under two applications.
#[test]
#[ignore = "second tier: outside programs"]
fn the_sharded_recipe_serves_carts_and_scans_through_changes() {
    require!(
        Part("haproxy"),
        Part("debian"),
        Part("seaweedfs"),
        Part("python")
    );
    run_suites("deploy/run.py", "--tasks sharded");
}

/// Each task is interrupted at every step, and loses a machine at one.
#[test]
#[ignore = "second tier: outside programs"]
fn applications_lose_no_write_when_an_update_meets_faults() {
    require!(Part("haproxy"), Part("debian"));
    run_suites("deploy/run.py", "--tasks faults");
}

/// The files and changes of real servers arrive whole, also through faults, and Redis loads the export.
#[test]
#[ignore = "second tier: outside programs"]
fn data_moves_in_and_out_unchanged() {
    require!(Part("debian"), Part("current"));
    let printed = run(Command::new("python3")
        .arg(compat().join("differential/migration.py"))
        .arg("--programs")
        .arg(root().join("target/compat/bin"))
        .arg("--binary")
        .arg(crate::common::server::binary()));
    expect_no_skips(&printed);
}

#[test]
#[ignore = "second tier: outside programs"]
fn aofs_clusters_and_servers_without_sync_are_imported() {
    run_with_current_servers("import_sources.py");
}

#[test]
#[ignore = "second tier: outside programs"]
fn the_files_of_current_servers_and_of_openssl_work() {
    run_with_current_servers("saved_files.py");
}

fn run_with_current_servers(script: &str) {
    require!(Part("debian"));
    require!(Part("current"));
    run(Command::new("python3")
        .arg(compat().join("differential").join(script))
        .arg("--programs")
        .arg(root().join("target/compat/bin"))
        .arg("--binary")
        .arg(crate::common::server::binary()));
}

fn compare_on_one_and_three_nodes(program: &str, flags: [&[&str]; 2]) {
    compare_with("redis-server", program, flags);
}

/// `flags` has the further arguments of the runs on one node and on three.
fn compare_with(server: &str, program: &str, flags: [&[&str]; 2]) {
    let part = if server == "redis-server" {
        "debian"
    } else {
        "current"
    };
    require!(Part(part));
    let oracle = root().join("target/compat/bin").join(server);
    for (nodes, flags) in ["1", "3"].into_iter().zip(flags) {
        run(Command::new("python3")
            .arg(compat().join("differential").join(program))
            .arg("--oracle")
            .arg(&oracle)
            .arg("--binary")
            .arg(crate::common::server::binary())
            .args(["--nodes", nodes])
            .args(flags));
    }
}

fn run_suites(runner: &str, options: &str) {
    let printed = run(Command::new("python3")
        .arg(compat().join(runner))
        .args(options.split_whitespace())
        .arg("--binary")
        .arg(crate::common::server::binary()));
    expect_no_skips(&printed);
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn compat() -> PathBuf {
    root().join("compat")
}

/// A runner skips a suite whose client is not installed.
fn expect_no_skips(printed: &str) {
    let skipped = printed.lines().find(|line| line.starts_with("skipped "));
    assert_eq!(skipped, None);
}

/// Runs a command to completion, and panics with its output if it fails.
fn run(command: &mut Command) -> String {
    let done = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let output = String::from_utf8_lossy(&done.stdout);
    let errors = String::from_utf8_lossy(&done.stderr);
    assert!(
        done.status.success(),
        "{command:?}: {}\n{output}\n{errors}",
        done.status
    );
    println!("{output}");
    output.into_owned()
}
