//! Documents that change between the scan and the fetch, and partial results that no node would send.

use super::{RESULT_BYTES_MAX, Store, check_table, never};
use crate::resp::{Protocol, Value};
use crate::search::{Collector, Partial, Step};

/// Jobs `j00` and up, whose numbers and vectors rise with their names.
fn jobs(count: u8) -> Store {
    let schema = "SCHEMA state TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    let mut store = Store::new(schema, &[]);
    for n in 0..count {
        store.put(
            &format!("j{n:02}"),
            &format!("state=new/n={n}/v={}", char::from(b'A' + n)),
        );
    }
    store
}

/// Runs a query after changes that the index has not seen. An empty text deletes the key.
fn after(changes: &[(&str, &str)], nodes: u16, query: &str, options: &str) -> String {
    let mut store = jobs(40);
    for (key, text) in changes {
        store
            .documents
            .insert((*key).to_owned(), (*text).to_owned());
    }
    let request = store.search_request(
        query,
        &format!("{options} RETURN 1 n PARAMS 2 v A DIALECT 2"),
    );
    store.reply(request, nodes, Protocol::Resp2)
}

#[test]
fn a_changed_document_is_checked_again() {
    let table = [
        (
            ("j00", "state=new/n=0/v=A/note=x"),
            "[:40 j00 [n 0] j01 [n 1]]",
        ),
        (("j00", "state=taken/n=0/v=A"), "[:39 j01 [n 1] j02 [n 2]]"),
        (("j00", ""), "[:39 j01 [n 1] j02 [n 2]]"),
        (("j00", "state=new/n=bad"), "[:39 j01 [n 1] j02 [n 2]]"),
        (("j00", "state=new/n=1.5"), "[:40 j01 [n 1] j00 [n 1.5]]"),
        (("j00", "state=new/n=500"), "[:40 j01 [n 1] j02 [n 2]]"),
        (("j01", "state=new/n=-1"), "[:40 j01 [n -1] j00 [n 0]]"),
    ];
    for nodes in [1, 3] {
        check_table(&table, |change| {
            after(&[*change], nodes, "@state:{new}", "SORTBY n LIMIT 0 2")
        });
    }
}

#[test]
fn the_next_neighbour_replaces_one_that_has_moved_away() {
    let query = "@state:{new}=>[KNN 2 @v $v]";
    let table = [
        (("state=new/n=1/v=z", ""), "[:2 j00 [n 0] j02 [n 2]]"),
        (("state=new/n=1", ""), "[:2 j00 [n 0] j02 [n 2]]"),
        (
            ("state=taken/n=1/v=B", "SORTBY n DESC"),
            "[:2 j02 [n 2] j00 [n 0]]",
        ),
        (
            ("state=new/n=-1/v=B", "SORTBY n DESC LIMIT 0 1"),
            "[:2 j00 [n 0]]",
        ),
    ];
    check_table(&table, |(text, options)| {
        after(&[("j01", text)], 3, query, options)
    });
}

#[test]
fn a_query_starts_again_when_its_spare_hits_run_out() {
    let keys: Vec<String> = (0..9).map(|n| format!("j{n:02}")).collect();
    let run = |count: usize, text, query| {
        let changes: Vec<_> = keys[..count]
            .iter()
            .map(|key| (key.as_str(), text))
            .collect();
        after(&changes, 1, query, "SORTBY n LIMIT 0 1")
    };
    assert_eq!(run(8, "state=taken", "@state:{new}"), "[:32 j08 [n 8]]");
    assert_eq!(run(9, "state=taken", "@state:{new}"), "restart");
    // These still match, but a hit that the node has not sent now comes before them.
    assert_eq!(run(9, "state=new/n=500", "@state:{new}"), "restart");
    assert_eq!(run(9, "state=taken", "@n:[0 8]"), "[:0]");
}

#[test]
fn only_the_page_is_fetched_and_only_if_the_reply_shows_it() {
    let store = jobs(40);
    let first_step = |options| {
        let request = store.search_request("*", options).unwrap();
        let partials = store.partials(&request, 3).unwrap();
        Collector::new(&request, partials, RESULT_BYTES_MAX)
            .unwrap()
            .step()
    };
    assert_eq!(
        first_step("LIMIT 30 2"),
        Step::Fetch(
            [b"j30", b"j31"]
                .map(|key| vec![b"HGETALL"[..].into(), key[..].into()])
                .into()
        )
    );
    assert_eq!(first_step("NOCONTENT SORTBY n"), Step::Done);
    assert_eq!(first_step("LIMIT 0 0"), Step::Done);
}

#[test]
fn a_failed_fetch_fails_the_query_and_names_the_key() {
    let store = jobs(1);
    let request = store.search_request("*", "").unwrap();
    let bulk = |text: &str| Value::Bulk(text.into());
    let table = [
        (Value::Map(vec![(bulk("n"), bulk("0"))]), "1"),
        (
            Value::Error("WRONGTYPE Operation against a key".to_owned()),
            "0",
        ),
        (
            Value::Error("CONFLICT it has siblings".to_owned()),
            "CONFLICT it has siblings (key 'j00')",
        ),
        (
            Value::Integer(1),
            "ERR malformed reply to the read of a document",
        ),
    ];
    check_table(&table, |reply| {
        let partials = store.partials(&request, 1).unwrap();
        let mut collector = Collector::new(&request, partials, RESULT_BYTES_MAX).unwrap();
        assert!(matches!(collector.step(), Step::Fetch(_)));
        if let Err(error) = collector.accept(std::slice::from_ref(reply), &never) {
            return error.to_string();
        }
        assert_eq!(collector.step(), Step::Done);
        collector.finish(0, &never).unwrap().total.to_string()
    });
}

#[test]
fn a_damaged_partial_result_is_refused() {
    let store = jobs(3);
    let request = store
        .search_request("*=>[KNN 2 @v $v]", "SORTBY state PARAMS 2 v A DIALECT 2")
        .unwrap();
    let partial = store.partials(&request, 1).unwrap().remove(0);
    let bytes = partial.encode();
    let is_refused = |bytes: &[u8]| Partial::decode(bytes, &request).is_err();
    assert!(!is_refused(&bytes));
    assert!((0..bytes.len()).all(|length| is_refused(&bytes[..length])));
    assert!(is_refused(&[&bytes[..], &[0]].concat()));
    assert!(is_refused(&[&[2], &bytes[1..]].concat()));
    let damages: [fn(&mut Partial); 4] = [
        |it| it.hits.swap(0, 1),
        |it| it.hits[1] = it.hits[0].clone(),
        |it| it.hits[0].score = f64::NAN,
        |it| it.total = 4,
    ];
    for damage in damages {
        let mut damaged = partial.clone();
        damage(&mut damaged);
        assert!(is_refused(&damaged.encode()));
    }
}
