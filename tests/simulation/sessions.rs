//! What WATCH promises on a cluster.

use std::rc::Rc;

use dynamo::sim::script;
use tokio::task::spawn_local;

use super::scenarios::key_of;

/// WATCH saw a write at the seat that was still on its way to the other owners. These answered the read behind it, and
/// EXEC overwrote what its client had never been shown.
#[test]
fn a_read_behind_watch_shows_what_watch_has_seen() {
    script(5, |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0 && owners.contains(&1));
        assert_eq!(cluster.ask(0, &format!("SET {key} old")).await, "OK");
        let cluster = Rc::new(cluster);
        let third = cluster.owners(&key).into_iter().find(|owner| *owner > 1);
        let third = third.expect("there are three");
        // An owner that has no part in the partition's writes yet, and whose answers the seat waits for.
        let outsider = (2..5).find(|node| !cluster.owners(&key).contains(node));
        let outsider = outsider.expect("two of five own nothing of it");
        for owner in [1, third] {
            cluster.slow(0, owner, 150);
        }
        let (writer, set) = (Rc::clone(&cluster), format!("SET {key} new"));
        let written = spawn_local(async move { writer.ask(0, &set).await });
        cluster.wait_ms(10).await;
        let [watch, get] = [format!("WATCH {key}"), format!("GET {key}")];
        let said = cluster.ask_all(outsider, &[&watch, &get]).await;
        assert_eq!(said, ["OK", "new"]);
        assert_eq!(written.await.expect("it ends"), "OK");
    });
}
