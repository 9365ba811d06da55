//! The shapes of the replies to FT.SEARCH and FT.AGGREGATE.

use super::{NODES, Store, check_table, show, written};
use crate::resp::Protocol;

fn hashes() -> Store {
    Store::new(
        "SCHEMA t AS title TEXT n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
        &[("a", "t=Fox/n=1.50/v=A"), ("b", "x=y")],
    )
}

#[test]
fn search_returns_the_fields_of_hashes() {
    let store = hashes();
    let table = [
        (("*", ""), "[:2 a [t Fox n 1.50 v A] b [x y]]"),
        (("*", "NOCONTENT"), "[:2 a b]"),
        (("*", "RETURN 0"), "[:2 a b]"),
        (("*", "LIMIT 0 0"), "[:2]"),
        (("*", "LIMIT 5 5"), "[:2]"),
        (
            ("*", "RETURN 6 title x AS z n n"),
            "[:2 a [title Fox n 1.50] b [z y]]",
        ),
        (("*", "SORTBY n LIMIT 0 1"), "[:2 a [n 1.50 t Fox v A]]"),
        (
            ("*", "SORTBY n WITHSORTKEYS RETURN 1 x"),
            "[:2 a #1.5 [] b nil [x y]]",
        ),
        (
            ("fox", "SORTBY n WITHSORTKEYS"),
            "[:1 a $1.50 [n 1.50 t Fox v A]]",
        ),
        (
            (
                "fox",
                "SORTBY title WITHSORTKEYS WITHSCORES SCORER DISMAX NOCONTENT",
            ),
            "[:1 a 1 $Fox]",
        ),
        (
            ("*=>[KNN 9 @v $v]", ""),
            "[:1 a [__v_score 4 t Fox n 1.50 v A]]",
        ),
        (
            ("*=>[KNN 9 @v $v AS d]", "RETURN 2 n d"),
            "[:1 a [d 4 n 1.50]]",
        ),
        (("*=>[KNN 9 @v $v AS d]", "RETURN 1 n"), "[:1 a [n 1.50]]"),
    ];
    check_table(&table, |(query, options)| {
        store.search(query, &format!("{options} PARAMS 2 v C DIALECT 2"))
    });
}

#[test]
fn search_returns_json_documents_and_their_paths() {
    let text = r#"{"n":2.0,"g":["x","y"],"big":9007199254740993,"time":1700000000.123456,"on":true,"no":null}"#;
    let store = Store::new(
        "ON JSON SCHEMA $.n AS n NUMERIC $.g[*] AS g TAG",
        &[("a", text)],
    );
    let (whole, sorted) = (
        format!("[:1 a [$ {text}]]"),
        format!("[:1 a [n 2 $ {text}]]"),
    );
    let table = [
        ("", &*whole),
        ("RETURN 1 $", &whole),
        ("SORTBY n", &sorted),
        ("RETURN 4 g $.g AS all", r#"[:1 a [g x all ["x","y"]]]"#),
        (
            "RETURN 2 $.big $.time",
            "[:1 a [$.big 9007199254740993 $.time 1700000000.123456]]",
        ),
        ("RETURN 4 $.on $.no $.other big", "[:1 a [$.on 1]]"),
    ];
    check_table(&table, |options| store.search("*", options));
}

#[test]
fn resp3_has_maps() {
    let store = hashes();
    let results = |rows: &str| {
        format!("{{attributes=[] format=STRING results=[{rows}] total_results=:1 warning=[]}}")
    };
    let search =
        |options| store.reply(store.search_request("fox", options), NODES, Protocol::Resp3);
    let aggregate = |options| {
        store.reply(
            store.aggregate_request("fox", options),
            NODES,
            Protocol::Resp3,
        )
    };
    assert_eq!(search("NOCONTENT"), results("{id=a values=[]}"));
    assert_eq!(
        search("WITHSCORES SCORER DISMAX SORTBY n WITHSORTKEYS RETURN 1 t"),
        results("{id=a score=,1 sortkey=#1.5 extra_attributes={t=Fox} values=[]}")
    );
    let rows = results("{extra_attributes={n=1.5} values=[]}");
    assert_eq!(aggregate("LOAD 1 n"), rows);
    assert_eq!(aggregate("LOAD 1 n WITHCURSOR"), format!("[{rows} :0]"));
}

#[test]
fn a_warning_is_an_error_in_resp2() {
    let store = hashes();
    let request = store.search_request("*", "NOCONTENT").unwrap();
    let answer = store.answer(&request, NODES).unwrap().unwrap();
    let keys: Vec<&[u8]> = answer.hits.iter().map(|hit| &*hit.key).collect();
    assert_eq!(keys, [b"a", b"b"]);
    let reply = |protocol| {
        show(&written(protocol, |reply| {
            answer.write(reply, &["TRYAGAIN partial"]);
        }))
    };
    assert_eq!(reply(Protocol::Resp2), "!TRYAGAIN partial");
    assert!(reply(Protocol::Resp3).ends_with("total_results=:2 warning=[TRYAGAIN partial]}"));
}
