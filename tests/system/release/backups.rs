//! A series that release 0.5.0 has begun, continued while the cluster is upgraded.

use super::cluster::Cluster;
use super::users::until;
use super::{FIFTH_RELEASE, admin, release_binary, run};
use crate::common::needs::require;
use crate::common::server::{Launch, binary};

#[test]
#[ignore = "second tier: earlier releases"]
fn a_series_is_continued_and_recorded_beside_an_older_member() {
    require!(Commit(FIFTH_RELEASE));
    let (old, new) = (release_binary(FIFTH_RELEASE), binary());
    let mut cluster = Cluster::start(&old, &["cluster.partitions=64"]);
    let (series, ports) = (
        cluster.directory.path().join("series"),
        [0, 1].map(|n| cluster.port(n)),
    );
    let back_up = |program, port, change| {
        until(port, change, "");
        let flags = ["--keep", "2", "--incremental"];
        run(admin(program, port).arg("backup").arg(&series).args(flags))
    };
    back_up(&old, ports[0], "MSET a 1 b 1 c 1 d 1");
    back_up(&old, ports[0], "DEL a");
    assert!(back_up(&new, ports[0], "DEL b").contains("Saved 1 record "));
    cluster.stop(0);
    cluster.restart(0, &new);
    cluster.wait_until_healthy();
    assert!(back_up(&new, ports[0], "SET c 2").contains("Saved 1 record "));
    // The older members have stored the record, and relay it.
    until(ports[1], "CONFIG SET cluster.repeat_writes safe", "OK");
    cluster.stop(0);
    cluster.stop(1);
    cluster.restart(1, &new);
    let status = || admin(&new, ports[1]).arg("status").output().unwrap().stdout;
    assert!(String::from_utf8_lossy(&status()).contains(" ago"));

    let target = Launch::memory(&cluster.directory.path().join("target")).start();
    let mut restore = admin(&new, target.port);
    run(restore.arg("restore").arg(&series).args(["--at", "newest"]));
    let values = run(admin(&new, target.port).args(["mget", "a", "b", "c", "d"]));
    assert_eq!(values.trim(), r#"[null,null,"2","1"]"#);
}
