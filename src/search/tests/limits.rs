//! Requests that are too deep, too long or too costly, and the cancellation of long work.

use std::cell::Cell;

use super::{RESULT_BYTES_MAX, Store, check_table, never, share};
use crate::search::limits::{AGGREGATED_HITS_MAX, DEPTH_MAX, DOCUMENT_BYTES_MAX};
use crate::search::{Collector, Document, Partial, Row, SearchError, Step, fuzz};

fn store() -> Store {
    let schema =
        "SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
    Store::new(schema, &[("a", "t=red fox/g=x/n=1/v=A")])
}

#[test]
fn the_deepest_requests_fit_a_small_stack() {
    let run = || {
        let mut store = store();
        // The changed document makes the collector evaluate the whole tree too.
        store
            .documents
            .insert("a".to_owned(), "t=red fox/n=2".to_owned());
        let nested = |(open, inner, close): (&str, &str, &str), levels: usize| {
            [open.repeat(levels), inner.to_owned(), close.repeat(levels)].concat()
        };
        for (form, levels) in [
            (("(", "red", ")"), DEPTH_MAX - 1),
            (
                ("(fox | red ", "\"red fox\"", ")=>{$weight:1}"),
                DEPTH_MAX - 1,
            ),
            (("-(", "dog", ")"), DEPTH_MAX / 2 - 1),
        ] {
            for options in ["RETURN 1 n DIALECT 1", "RETURN 1 n DIALECT 2"] {
                assert_eq!(store.search(&nested(form, levels), options), "[:1 a [n 2]]");
                let error = store.search(&nested(form, levels + 1), options);
                assert_eq!(error, "!ERR more than 256 levels of nesting in a query");
            }
        }
        for form in [
            ("(", "1", ")"),
            ("abs(", "1", ")"),
            ("1^", "1", ""),
            ("+", "1", ""),
        ] {
            let apply =
                |levels| store.aggregate("*", &format!("APPLY {} AS x", nested(form, levels)));
            assert_eq!(apply(DEPTH_MAX - 1), "[:1 [x 1]]");
            assert_eq!(
                apply(DEPTH_MAX),
                "!ERR more than 256 levels of nesting in an expression"
            );
        }
        let sum = store.aggregate("*", &format!("APPLY 1{} AS x", "+1".repeat(9_999)));
        assert_eq!(sum, "[:1 [x 10000]]");
    };
    let thread = std::thread::Builder::new().stack_size(2 << 20).spawn(run);
    thread.unwrap().join().unwrap();
}

#[test]
fn long_requests_are_refused() {
    let store = store();
    let megabyte = "x".repeat(1 << 20);
    let table = [
        (
            (0, format!("{megabyte}x"), String::new()),
            "!ERR more than 1048576 bytes in a query",
        ),
        (
            (1, "x ".repeat(16_385), String::new()),
            "!ERR more than 16384 words and operators in a query",
        ),
        (
            (2, format!("\"{}\"", "x ".repeat(16_385)), String::new()),
            "!ERR more than 16384 words...",
        ),
        (
            (3, format!("%{}%", "x".repeat(257)), String::new()),
            "!ERR more than 256 bytes in a fuzzy word",
        ),
        (
            (4, "$p ".repeat(9), format!("PARAMS 2 p {megabyte}")),
            "!ERR more than 8388608 bytes in the parameters...",
        ),
        (
            (
                5,
                "@v:[VECTOR_RANGE 1 $p]".repeat(17),
                "PARAMS 2 p A".to_owned(),
            ),
            "!ERR more than 16 vector clauses...",
        ),
        (
            (
                6,
                "*=>[KNN 1000001 @v $p]".to_owned(),
                "SORTBY n PARAMS 2 p A".to_owned(),
            ),
            "!ERR more than 1000000...",
        ),
    ];
    for ((case, query, options), expected) in table {
        check_table(&[(case, expected)], |_| {
            store.search(&query, &format!("{options} DIALECT 2"))
        });
    }
}

#[test]
fn a_document_with_too_much_to_index_is_a_failure() {
    let mut store = store();
    let text = vec![b'x'; DOCUMENT_BYTES_MAX];
    let document = Document::hash([(&b"t"[..], &text[..])]);
    let state = store.next_state("a");
    store.index.update(
        Row::new(
            &store.schema,
            b"a",
            state,
            Some(&document),
            None,
            usize::MAX,
        )
        .unwrap(),
    );
    assert_eq!(store.index.statistics(&share(0, 1)).failures, 1);
}

#[test]
fn patterns_match_all_their_words_or_fail() {
    let words: Vec<String> = (0..1000).map(|n| format!("w{n}")).collect();
    let store = Store::new(
        "SCHEMA t TEXT NOSTEM",
        &[("a", &format!("t={}", words.join(" "))), ("b", "t=w999")],
    );
    assert_eq!(store.matches("w*", ""), "a b");
    assert_eq!(
        store.matches(&"w* ".repeat(101), ""),
        "!ERR more than 100000 indexed words match the query"
    );
}

#[test]
fn aggregation_is_bounded() {
    let store = store();
    let doubling = "APPLY format('%s%s%s%s%s%s%s%s',@g,@g,@g,@g,@g,@g,@g,@g) AS g ".repeat(7);
    assert_eq!(
        store.aggregate("*", &doubling),
        "!ERR more than 1048576 bytes in the value of an expression"
    );
    let lists = (0..12)
        .map(|n| format!("APPLY split('0,1,2,3,4,5,6,7,8,9') AS l{n}"))
        .collect::<Vec<_>>();
    let keys = (0..12).map(|n| format!("@l{n}")).collect::<Vec<_>>();
    let product = format!("{} GROUPBY 12 {}", lists.join(" "), keys.join(" "));
    assert_eq!(
        store.aggregate("*", &product),
        "!ERR the query is too costly"
    );

    // Each node is within the limit, but together they are not. A LIMIT at the start makes that harmless.
    let half = || Partial {
        carries_values: false,
        total: AGGREGATED_HITS_MAX as u64 / 2 + 1,
        hits: Vec::new(),
    };
    let error = |options| {
        let request = store.aggregate_request("*", options).unwrap();
        let collector = Collector::new(&request, vec![half(), half()], RESULT_BYTES_MAX);
        collector.err().map(|error| error.to_string())
    };
    let expected = "ERR more than 100000 documents match the query of FT.AGGREGATE";
    assert_eq!(error("GROUPBY 1 @g LIMIT 0 5").as_deref(), Some(expected));
    assert_eq!(error("APPLY 1 AS x LIMIT 0 5 GROUPBY 1 @g"), None);
}

#[test]
fn the_rows_of_a_result_have_a_limit() {
    let store = store();
    let request = store.search_request("*", "").unwrap();
    let mut collector =
        Collector::new(&request, store.partials(&request, 1).unwrap(), 100).unwrap();
    assert!(matches!(collector.step(), Step::Fetch(_)));
    let error = collector
        .accept(
            &[store.fetch(&[b"HGETALL"[..].into(), b"a"[..].into()])],
            &never,
        )
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "ERR more than 100 bytes in the rows of a result, which is its share of the memory"
    );
}

#[test]
fn each_long_part_can_be_cancelled() {
    let store = store();
    let request = store.aggregate_request("red", "APPLY 1 AS x").unwrap();
    let scan = |is_cancelled: fn() -> bool| store.index.scan(&request, &share(0, 1), &is_cancelled);
    assert_eq!(scan(|| true).unwrap_err(), SearchError::Cancelled);
    assert_eq!(
        scan(never).unwrap().finish(&|| true).unwrap_err(),
        SearchError::Cancelled
    );
    let mut collector = Collector::new(
        &request,
        store.partials(&request, 1).unwrap(),
        RESULT_BYTES_MAX,
    )
    .unwrap();
    assert_eq!(collector.step(), Step::Done);
    assert_eq!(
        collector.finish(0, &|| true).unwrap_err(),
        SearchError::Cancelled
    );
}

#[test]
fn the_check_of_fetched_documents_can_be_cancelled() {
    let store = store();
    let request = store.search_request("*", "").unwrap();
    let mut collector = Collector::new(
        &request,
        store.partials(&request, 1).unwrap(),
        RESULT_BYTES_MAX,
    )
    .unwrap();
    assert!(matches!(collector.step(), Step::Fetch(_)));
    assert_eq!(
        collector.accept(
            &[store.fetch(&[b"HGETALL"[..].into(), b"a"[..].into()])],
            &|| true
        ),
        Err(SearchError::Cancelled)
    );
}

/// The callback runs once at the start, and then after every 16,384 steps. So its calls measure the work.
#[test]
fn a_rare_tag_spares_the_work_of_the_other_conditions() {
    let mut store = Store::new("SCHEMA g TAG n NUMERIC", &[]);
    (0..5000).for_each(|n| store.put(&format!("k{n}"), &format!("g=all,only{n}/n={n}")));
    let work = |query| {
        let (request, calls) = (store.search_request(query, "").unwrap(), Cell::new(0));
        let count_call = || calls.replace(calls.get() + 1) < 0;
        let scan = store
            .index
            .scan(&request, &share(0, 1), &count_call)
            .unwrap();
        (scan.candidates.len(), calls.get())
    };
    assert_eq!(work("@n:[0 inf]"), (5000, 2));
    assert_eq!(
        work("@n:[0 inf] @g:{all} @g:{only*} @g:{only7} -@n:[100 inf]"),
        (1, 1)
    );
}

#[test]
fn the_fuzz_targets_accept_valid_input() {
    fuzz::schema(b"ON\nJSON\nSCHEMA\n$.a\nAS\na\nTAG");
    fuzz::query(b"(dog | @g:{r*})=>[KNN 2 @v $v]\nPARAMS\n2\nv\naaa?aaa?\nDIALECT\n2");
    fuzz::aggregate(b"*\nGROUPBY\n1\n@g\nREDUCE\nTOLIST\n1\n@t");
    fuzz::partial(&[1, 0, 0, 0, 0, 0, 0, 0, 0]);
}
