//! A request for a key that is only on disk waits for as many reads in a row on a cluster as on a single node.

use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::{Cluster, DiskPart, script};

use super::send;
use crate::scenarios::HANDOVER_MS;
use crate::transactions::info;

/// Longer than all rounds of a request together, and shorter than a read waits for its seat.
const READ_MS: u64 = 60;

/// Background work can add to the time, so the quickest of this many keys counts.
const TRIES: usize = 2;

/// The command that creates the key `@`, and the requests that find it cold. `%` is a new key of another partition.
const CASES: &[(&str, &str)] = &[
    ("SET @ v", "GET @"),
    ("SET @ v", "QUORUM ONCE R 3; GET @"),
    ("SET @ v", "SET @ w"),
    ("SET @ v", "SET @ w XX"),
    ("SET @ 1", "INCR @"),
    ("SET @ v", "DEL @"),
    ("SET @ v", "MGET @ %"),
    ("SET @ v", "MSET @ w % w"),
    ("SET @ v", "MULTI; SET @ w; EXEC"),
    ("SET @ v", "MULTI; GET @; EXEC"),
    ("SET @ v", "EVAL redis.call('APPEND',KEYS[1],1) 1 @"),
    ("HSET @ f v", "HGETALL @"),
    ("HSET @ f v", "HSET @ g w"),
    ("RPUSH @ a b", "RPUSH @ c"),
    ("RPUSH @ a b", "LPOP @"),
    ("SADD @ a b", "SUNION @ %"),
    ("ZADD @ 1 a ...", "ZSCORE @ a"),
    ("ZADD @ 1 a ...", "ZADD @ 2 a"),
];

/// Moves all keys to the disks.
async fn make_cold(cluster: &Cluster, nodes: u8) {
    // The nodes warm their caches, and build the Merkle tree of the database.
    cluster.wait_ms(5_000).await;
    for node in 0..nodes {
        cluster.make_cold(node).await;
    }
}

/// The reads in a row that each case waits for: at the seat, at another owner, and at a node without a replica.
async fn count_reads(cluster: &Cluster, nodes: u8) -> Vec<(String, u64)> {
    cluster.wait_ms(HANDOVER_MS).await;
    let members: String = (0..200)
        .map(|it| format!(" {it} m{it}"))
        .collect::<Vec<_>>()
        .concat();
    let roles = ["seat", "owner", "stranger"]
        .into_iter()
        .take(usize::from(nodes.div_ceil(2)));
    let cases: Vec<_> = roles
        .flat_map(|role| CASES.iter().map(move |it| (role, it)))
        .collect();
    let client = &mut cluster.connect(0);
    for (number, (_, (create, _))) in cases.iter().enumerate() {
        let create = |run| {
            create
                .replace('@', &format!("k{number}:{run}"))
                .replace(" ...", &members)
        };
        let all: Vec<_> = (0..TRIES).map(create).collect();
        send(client, &all.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
    make_cold(cluster, nodes).await;
    (0..nodes).for_each(|node| cluster.slow_down(node, DiskPart::Reads, READ_MS));
    let mut counts = Vec::new();
    for (number, (role, (_, request))) in cases.into_iter().enumerate() {
        let mut least_ms = u64::MAX;
        for run in 0..TRIES {
            let key = format!("k{number}:{run}");
            let owners = cluster.owners(&key);
            let entry = match role {
                "seat" => owners[0],
                "owner" => owners[1],
                _ => (0..nodes).find(|it| !owners.contains(it)).unwrap(),
            };
            let client = &mut cluster.connect(entry);
            send(client, &["PING"]).await;
            let request = request
                .replace('@', &key)
                .replace('%', &format!("other:{key}"));
            let request = request.replace("R 3", &format!("R {}", nodes.min(3)));
            let began_ms = simulated_ms();
            send(client, &request.split("; ").collect::<Vec<_>>()).await;
            least_ms = least_ms.min(simulated_ms() - began_ms);
            // The replicas that no reply has waited for end their loads.
            cluster.wait_ms(2 * READ_MS).await;
        }
        counts.push((format!("{request} at the {role}"), least_ms / READ_MS));
    }
    counts
}

/// Regression: the replicas began their reads only once the coordinator had ended its own.
#[test]
#[ignore = "CI: a few seconds"]
fn the_owners_of_a_cold_key_read_their_disks_together() {
    let [alone, together] =
        [1, 5].map(|nodes| script(nodes, async move |it| count_reads(&it, nodes).await));
    assert!(
        alone.iter().chain(&together).all(|(_, reads)| *reads > 0),
        "{alone:?} {together:?}"
    );
    let pairs = together.iter().zip(alone.iter().cycle());
    let slow: Vec<_> = pairs.filter(|(it, alone)| it.1 > alone.1).collect();
    assert!(slow.is_empty(), "{slow:?}");
}

/// Regression: a lone read had a second owner load the key, for its digest.
#[test]
fn a_cold_read_at_an_owner_loads_one_copy() {
    script(3, async |cluster| {
        cluster.wait_ms(HANDOVER_MS).await;
        assert_eq!(cluster.ask(0, "SET k v").await, "OK");
        make_cold(&cluster, 3).await;
        let loads = async || {
            let mut all = Vec::new();
            for node in 0..3 {
                all.push(info(&cluster, node, "cold_reads").await);
            }
            all
        };
        let mut expected = loads().await;
        assert_eq!(cluster.ask(1, "GET k").await, "v");
        expected[1] += 1;
        assert_eq!(loads().await, expected);
    });
}
