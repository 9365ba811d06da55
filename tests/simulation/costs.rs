//! A command costs what it touches, and not what its key holds.
//!
//! The sweep runs each line of `costs.txt` on small keys, and on keys a thousand times larger. It counts the bytes that
//! all nodes allocate and send. So it sees every copy, log entry and message, but no scan that allocates nothing.
//! [`paths`] counts what one request costs on each path, and [`rounds`] what requests cost that arrive together.
//! [`scale`] varies the clients and the requests instead of the keys, and also counts the steps of searches.
//! [`split`] has more nodes than copies, and varies the keys of a request and the size of its reply.
//! [`leaks`] checks that a run frees what it has allocated.

mod cold_keys;
mod five_nodes;
mod idle_consumers;
mod idle_workers;
mod leaks;
mod listings;
mod mixed_keys;
mod paths;
mod reports;
mod rounds;
mod scale;
mod small_changes;
mod split;
mod strong_commits;
mod strong_reads;
mod whole_collections;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use dynamo::testing::commands::{KeySpec, Registry};
use dynamo::testing::node::observer;
use dynamo::testing::sim::{Cluster, Connection, script};

use super::scenarios::NOTICED_MS;

/// The elements of a small and of a large collection. A string has 200 bytes for each.
const SIZES: [usize; 2] = [10, 10_000];

/// A large key may cost twice as much as a small one, and this much more. That covers a few excerpts and their rounds,
/// and is well below one copy of any large key.
const ALLOWANCE: Cost = Cost {
    allocated: 700_000,
    sent: 50_000,
};

/// A cost counts as grown only if it has in this many runs. A flush can coincide with one, and buffers grow in steps.
const TRIES: usize = 4;

#[derive(Clone, Copy, Debug)]
struct Cost {
    allocated: u64,
    sent: u64,
}

impl Cost {
    #[allow(
        unsafe_code,
        reason = "the library reads the thread's counter through a pointer"
    )]
    fn so_far(cluster: &Cluster) -> Self {
        let allocated = tikv_jemalloc_ctl::thread::allocatedp::read().unwrap();
        Self {
            // SAFETY: the counter lives until this thread ends, and no destructor calls this.
            allocated: unsafe { allocated.get() },
            sent: cluster.traffic_bytes(),
        }
    }

    fn exceeds(self, small: Self) -> bool {
        self.allocated > 2 * small.allocated + ALLOWANCE.allocated
            || self.sent > 2 * small.sent + ALLOWANCE.sent
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Plain,
    Transaction,
    /// The client's node has no replica of the keys.
    RemoteTransaction,
    Strong,
}

/// The lines of one section of `costs.txt`.
fn section(name: &str) -> Vec<String> {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/costs.txt")).unwrap();
    let (_, rest) = text.split_once(&format!("\n[{name}]\n")).unwrap();
    let lines = rest.lines().take_while(|line| !line.starts_with('['));
    lines
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

/// Sends a pipeline that must succeed.
async fn send(client: &mut Connection, commands: &[&str]) {
    let replies = client.ask_all(commands).await;
    let is_error = |reply: &String| {
        let rest = reply.trim_start_matches('[').strip_prefix('-');
        rest.is_some_and(|it| it.starts_with(char::is_alphabetic))
            || ["Broken", "Endless"].contains(&reply.as_str())
    };
    assert!(!replies.iter().any(is_error), "{commands:?}: {replies:?}");
}

struct Sweep {
    cluster: Cluster,
    client: Connection,
    /// The write in another partition that makes an EXEC a transaction.
    other_write: Option<String>,
    runs: usize,
}

impl Sweep {
    async fn begin(cluster: Cluster, path: Path) -> Self {
        // The dot oracle copies each key that changes.
        observer::listen(false);
        cluster.wait_ms(NOTICED_MS).await;
        let owners = cluster.owners("{k}");
        let node = match path {
            Path::RemoteTransaction => (0..4).find(|node| !owners.contains(node)).unwrap(),
            _ => owners[1],
        };
        let other_write = (0..999)
            .find(|key| cluster.owners(&key.to_string()) != owners)
            .map(|key| format!("INCR {key}"))
            .filter(|_| matches!(path, Path::Transaction | Path::RemoteTransaction));
        let mut sweep = Self {
            client: cluster.connect(node),
            cluster,
            other_write,
            runs: 0,
        };
        for size in SIZES {
            sweep.fill(size).await;
        }
        if path == Path::Strong {
            sweep.send(&["POLICY SET {k} STRONG"]).await;
        }
        sweep
    }

    async fn send(&mut self, commands: &[&str]) {
        send(&mut self.client, commands).await;
    }

    async fn fill(&mut self, size: usize) {
        let key = format!("{{k}}{size}");
        for line in section("keys") {
            let line = line.replace('@', &key).replace("SIZE", &size.to_string());
            let (command, element) = line.split_once(" ...").unwrap_or((&line, ""));
            let elements = (1..=size).map(|number| element.replace('#', &number.to_string()));
            self.send(&[&(command.to_owned() + &elements.collect::<String>())])
                .await;
        }
    }

    /// Runs the commands of a line, and measures the last one.
    async fn measure(&mut self, line: &str, size: usize) -> Cost {
        self.runs += 1;
        let line = line
            .replace('@', &format!("{{k}}{size}"))
            .replace('%', &(size / 2).to_string())
            .replace('#', &(100_000 + self.runs).to_string());
        let mut commands: Vec<&str> = line.split("; ").collect();
        let last = commands.pop().unwrap();
        self.send(&commands).await;
        // The last replica gets a write after the reply.
        self.cluster.wait_ms(3).await;
        let before = Cost::so_far(&self.cluster);
        match self.other_write.clone() {
            Some(other) => self.send(&["MULTI", last, &other, "EXEC"]).await,
            None => self.send(&[last]).await,
        }
        self.cluster.wait_ms(3).await;
        let after = Cost::so_far(&self.cluster);
        Cost {
            allocated: after.allocated - before.allocated,
            sent: after.sent - before.sent,
        }
    }

    /// Both costs of a line, if the large keys cost more in each try.
    async fn growth(&mut self, line: &str, tries: usize) -> Option<[Cost; 2]> {
        let mut costs = None;
        for tried in 0..tries {
            // Even intervals could keep step with the nodes' flushes.
            self.cluster.wait_ms(17 * tried as u64).await;
            // Both figures include the background work that coincides with them, so each try measures both.
            let small = self.measure(line, SIZES[0]).await;
            let large = self.measure(line, SIZES[1]).await;
            costs = Some([small, large]);
            if !large.exceeds(small) {
                println!("{line}: {small:?}, {large:?}");
                return None;
            }
        }
        costs
    }
}

fn sweep(path: Path) {
    let failures = script(4, move |cluster| async move {
        let (mut sweep, mut failures) = (Sweep::begin(cluster, path).await, String::new());
        for line in section("constant") {
            if let Some(costs) = sweep.growth(&line, TRIES).await {
                writeln!(failures, "{line} grows: {costs:?}").unwrap();
            }
        }
        if path == Path::Transaction {
            for line in section("grows") {
                if sweep.growth(&line, 1).await.is_none() {
                    writeln!(failures, "{line} is listed as growing, but is constant").unwrap();
                }
            }
        }
        failures
    });
    assert!(failures.is_empty(), "{path:?}:\n{failures}");
}

#[test]
#[ignore = "second tier: slow"]
fn plain_commands() {
    sweep(Path::Plain);
}

#[test]
#[ignore = "second tier: slow"]
fn transactions_at_an_owner() {
    sweep(Path::Transaction);
}

#[test]
#[ignore = "second tier: slow"]
fn transactions_at_another_node() {
    sweep(Path::RemoteTransaction);
}

#[test]
#[ignore = "second tier: slow"]
fn strong_keys() {
    sweep(Path::Strong);
}

#[test]
fn every_command_with_a_key_is_listed() {
    let (registry, mut listed) = (Registry::get(), BTreeSet::new());
    for line in ["constant", "grows"].map(section).concat() {
        let mut words = line
            .rsplit("; ")
            .next()
            .unwrap()
            .split(' ')
            .map(str::as_bytes);
        let command = registry.find(words.next().unwrap()).unwrap();
        let subcommand = registry.find_subcommand(command, words.next().unwrap());
        listed.insert(subcommand.unwrap_or(command).full_name.clone());
    }
    listed.extend(
        section("not measured")
            .join(" ")
            .split(' ')
            .map(str::to_lowercase),
    );
    let keyed = registry
        .all()
        .iter()
        .filter(|it| !matches!(it.spec.keys, KeySpec::None | KeySpec::All));
    let keyed: BTreeSet<String> = keyed.map(|it| it.full_name.clone()).collect();
    let wrong: Vec<_> = keyed.symmetric_difference(&listed).collect();
    assert!(wrong.is_empty(), "add to costs.txt, or remove: {wrong:?}");
}
