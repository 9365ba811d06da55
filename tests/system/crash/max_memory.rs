//! `maxmemory` with the default engine: keys leave memory, and none is deleted.

use super::pressure::info;
use crate::common::server::{Launch, Server};
use crate::common::wire::{Reply, encode};
use crate::common::writers::until;

const LIMIT: u64 = 2 << 20;
const KEYS: usize = 8_000;
const PIPELINE: usize = 100;

fn bytes_in_memory(server: &Server) -> u64 {
    info(server, "table_bytes").parse().unwrap()
}

fn value(key: usize) -> Vec<u8> {
    format!("{key:01000}").into_bytes()
}

fn write(server: &Server, keys: &[usize]) {
    let mut wire = server.connect();
    for batch in keys.chunks(PIPELINE) {
        let set = |key: &usize| encode(&[b"SET", key.to_string().as_bytes(), &value(*key)]);
        wire.send(&batch.iter().flat_map(set).collect::<Vec<_>>())
            .unwrap();
        for _ in batch {
            assert_eq!(wire.read().unwrap(), Reply::ok());
        }
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn maxmemory_moves_keys_out_of_memory_and_deletes_none() {
    let directory = tempfile::tempdir().unwrap();
    let launch =
        Launch::fjall(&directory.path().join("data"), "os").set("storage.eviction=allkeys-lru");
    let keys: Vec<usize> = (0..KEYS).collect();
    let server = launch.start();
    write(&server, &keys[..KEYS / 2]);
    assert!(bytes_in_memory(&server) > LIMIT);

    let limit = format!("CONFIG SET maxmemory {LIMIT}");
    assert_eq!(server.connect().ask(&limit).unwrap(), Reply::ok());
    until("the limit holds", || bytes_in_memory(&server) <= LIMIT / 2);
    write(&server, &keys[KEYS / 2..]);
    until("the limit holds again", || {
        bytes_in_memory(&server) <= LIMIT / 2
    });
    server.kill();

    let server = launch.set(&format!("storage.max_memory={LIMIT}")).start();
    let mut wire = server.connect();
    for key in keys {
        assert_eq!(
            wire.ask(&format!("GET {key}")).unwrap().bytes(),
            Some(value(key))
        );
    }
    until("the limit holds after reads", || {
        bytes_in_memory(&server) <= LIMIT / 2
    });
    let findings = format!("{:?}", wire.ask("RING DOCTOR").unwrap());
    let name = format!("{:?}", Reply::Bulk(Some(b"eviction-unused".to_vec())));
    assert!(findings.contains(&name), "{findings}");
}
