//! Filters, highlighting, further reducers, cursors, tag values, and the options that change a definition.

use super::{Store, argv, check_table, define, never, share, show, written};
use crate::resp::Protocol;
use crate::search::{
    Alias, CursorCall, CursorId, CursorOwner, Cursors, Definition, Index, TagValues,
};
use crate::types::Hlc;

fn shops(options: &str) -> Store {
    Store::new(
        &format!("{options} SCHEMA t TEXT u TEXT g TAG n NUMERIC p GEO"),
        &[
            ("a", "t=Green  teas, and\nthe milk./u=tea/g=Tea,x/n=1/p=5,6"),
            (
                "b",
                "t=w1 w2 oat w3 w4 w5 w6 oat oat w7 w8 w9 oat/g=x/n=4/p=7,6",
            ),
            ("c", "u=milk/g=y/n=2"),
        ],
    )
}

#[test]
fn filters_add_conditions() {
    let table = [
        ("FILTER n (1 +inf", "b c"),
        ("FILTER n 1 2 FILTER n 2 4", "c"),
        ("GEOFILTER p 5 6 1 km", "a"),
        ("GEOFILTER p 5 6 900 km FILTER n 2 9", "b"),
        ("FILTER n x 1", "!Bad lower range: x"),
        ("GEOFILTER p 5 6 1", "!Bad arguments for GEOFILTER..."),
    ];
    check_table(&table, |options| shops("").keys("*", options));
}

#[test]
fn the_words_of_the_query_are_marked_and_summarized() {
    let table = [
        (
            ("tea", "HIGHLIGHT"),
            "[:1 a [t Green  <b>teas</b>, and\nthe milk. u <b>tea</b> g Tea,x n 1 p 5,6]]",
        ),
        (
            ("tea", "HIGHLIGHT FIELDS 1 u TAGS ( ) RETURN 4 t u AS v"),
            "[:1 a [t Green  teas, and\nthe milk. v (tea)]]",
        ),
        (
            ("gre* -(milk oat)", "HIGHLIGHT SUMMARIZE RETURN 2 t u"),
            "[:1 a [t <b>Green</b> teas, and the milk...  u tea]]",
        ),
        (
            ("oat", "SUMMARIZE LEN 3 FRAGS 1 RETURN 1 t"),
            "[:1 b [t w6 oat oat w7... ]]",
        ),
        (
            ("oat", "SUMMARIZE LEN 3 SEPARATOR | RETURN 1 t"),
            "[:1 b [t w2 oat w3|w6 oat oat w7|w9 oat|]]",
        ),
        (
            ("@n:[4 4]", "SUMMARIZE LEN 1 FRAGS 2 RETURN 1 t"),
            "[:1 b [t w1 w2]]",
        ),
        (
            ("tea", "HIGHLIGHT FIELDS 1 z"),
            "!Property `z` is not in schema",
        ),
    ];
    check_table(&table, |(query, options)| shops("").search(query, options));
}

#[test]
fn the_storage_options_change_results_as_in_redis() {
    let table = [
        (("NOOFFSETS", "\"milk green\"", ""), "a"),
        (("NOFIELDS", "@u:green", ""), "a"),
        (("NOFREQS", "oat", "WITHSCORES SCORER DISMAX"), "b 1"),
        (("NOHL", "oat", "SUMMARIZE"), "!Cannot use highlight..."),
        (
            ("", "@t:\"not far\"", ""),
            "!Syntax error at offset 4 near not",
        ),
    ];
    check_table(&table, |(index, query, options)| {
        shops(index).keys(query, options)
    });
}

#[test]
fn reducers_compute_statistics_and_choose_values() {
    let table = [
        ("STDDEV 1 @n AS r", "[:1 [r 1.52752523165]]"),
        (
            "QUANTILE 2 @n 0.5",
            "[:1 [__generated_aliasquantilen,0.5 2]]",
        ),
        (
            "QUANTILE 2 @n 0 AS r REDUCE QUANTILE 2 @n 1 AS s",
            "[:1 [r 1 s 4]]",
        ),
        ("QUANTILE 2 @n 2", "!Bad arguments for QUANTILE..."),
        ("COUNT_DISTINCTISH 1 @u AS r", "[:1 [r 2]]"),
        ("FIRST_VALUE 1 @n AS r", "[:1 [r 1]]"),
        ("FIRST_VALUE 3 @n BY @u AS r", "[:1 [r 2]]"),
        ("FIRST_VALUE 4 @u BY @n DESC AS r", "[:1 [r nil]]"),
        ("RANDOM_SAMPLE 2 @n 5 AS r", "[:1 [r [1 4 2]]]"),
    ];
    let mut store = shops("");
    check_table(&table, |it| {
        store.aggregate("*", &format!("GROUPBY 0 REDUCE {it}"))
    });
    let samples = (0..20).map(|seed| {
        store.clock = seed;
        store.aggregate("*", "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 1")
    });
    assert_eq!(samples.collect::<std::collections::BTreeSet<_>>().len(), 3);
}

#[test]
fn a_cursor_belongs_to_its_user_and_is_bounded_in_time_and_memory() {
    let (store, mut cursors) = (shops(""), Cursors::default());
    let request = store
        .aggregate_request("*", "LOAD 1 n WITHCURSOR COUNT 1 MAXIDLE 100")
        .unwrap();
    let pages = || {
        store
            .answer(&request, 3)
            .unwrap()
            .unwrap()
            .take_pages(&[])
            .unwrap()
    };
    let owner = |user: &str| CursorOwner {
        user: user.into(),
        index: "i".into(),
    };
    for (id, user, fits) in [
        (1, "u", true),
        (2, "u", true),
        (4, "u", false),
        (3, "v", true),
    ] {
        let opened = cursors.open(CursorId(id), owner(user), pages(), 5 * pages().bytes, 0);
        assert_eq!(opened.is_ok(), fits);
    }
    for (now_ms, user, words, expected) in [
        (0, "v", "READ i 1", "nil"),
        (0, "v", "DEL i 3", "OK"),
        (0, "v", "READ i 3", "nil"),
        (99, "u", "READ i 1", "[[:3 [n 1]] :1]"),
        (100, "u", "READ i 2", "nil"),
        (198, "u", "READ i 1 COUNT 2", "[[:3 [n 4] [n 2]] :0]"),
        (198, "u", "READ i 1", "nil"),
    ] {
        let call = CursorCall::parse(argv(&["FT.CURSOR"], words).argv()).unwrap();
        let reply = written(Protocol::Resp2, |reply| {
            if !cursors.answer(call, &owner(user), now_ms, reply) {
                reply.null();
            }
        });
        assert_eq!(show(&reply), expected, "{words} at {now_ms}");
    }
}

#[test]
fn tag_values_come_only_from_the_searched_partitions() {
    let store = shops("");
    let tags = TagValues::new(b"g", &store.schema).unwrap();
    let lists = [0, 1, 2, 3].map(|node| tags.list(&store.index, &share(node, 3), &never).unwrap());
    assert!(lists[3].is_empty());
    assert_eq!(
        show(&written(Protocol::Resp2, |it| TagValues::write(&lists, it).unwrap())),
        "[tea x y]"
    );
    assert!(TagValues::new(b"n", &store.schema).is_err());
}

#[test]
fn an_alteration_adds_fields_and_can_skip_the_existing_keys() {
    let first = define("SKIPINITIALSCAN SCHEMA g TAG")
        .unwrap()
        .with_cutoff(|| Hlc(1))
        .unwrap();
    let alter = |words: &str| {
        first
            .altered(argv(&["FT.ALTER", "index"], words).argv())?
            .with_cutoff(|| Hlc(2))
    };
    let table = [
        ("SKIPINITIALSCAN SCHEMA ADD n NUMERIC", "b c, c"),
        ("SCHEMA ADD n NUMERIC", "a b c, a b c"),
        ("SCHEMA ADD g TEXT", "Duplicate field in schema - g"),
        (
            "SCHEMA ADD sortable TEXT",
            "ERR a new field with the name of an option...",
        ),
        ("SCHEMA ADD", "Fields arguments are missing"),
    ];
    check_table(&table, |words| {
        let schema = match alter(words) {
            Ok(altered) => Definition::decode(&altered.encode()).unwrap().schema,
            Err(error) => return error.to_string(),
        };
        let mut store = Store {
            index: Index::new(schema.clone()),
            schema,
            ..Store::new("SCHEMA g TAG", &[])
        };
        ["a", "b", "c"]
            .into_iter()
            .for_each(|key| store.put(key, "g=x/n=1"));
        ["*", "@n:[1 1]"].map(|it| store.keys(it, "")).join(", ")
    });
}

#[test]
fn the_fixtures_of_a_cutoff_and_an_alias_are_read_and_written() {
    let cutoff = include_bytes!("../../../tests/fixtures/search/definition-v2");
    let definition = define("SKIPINITIALSCAN SCHEMA n NUMERIC")
        .unwrap()
        .with_cutoff(|| Hlc(7))
        .unwrap();
    assert_eq!(definition.encode(), cutoff);
    assert_eq!(
        Definition::decode(cutoff).unwrap().schema.hash(),
        definition.schema.hash()
    );
    let (bytes, alias) = (
        include_bytes!("../../../tests/fixtures/search/alias-v3"),
        Alias::new(b"now", b"index").unwrap(),
    );
    assert_eq!(alias.encode(), bytes);
    assert_eq!(Alias::decode(bytes), Some(alias));
}
