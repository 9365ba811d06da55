//! FT.CREATE, FT.DROPINDEX and FT.INFO, and the stored form of a definition.

use super::{argv, check_table, define, show, written};
use crate::resp::{Protocol, Value};
use crate::search::{Definition, DropIndex, SchemaHash, SearchError, Statistics, write_info};
use crate::types::hex;

const RICH: &str = "on json NOHL STOPWORDS 2 The a PREFIX 2 x: y: SCORE 0.50 SKIPINITIALSCAN LANGUAGE english SCHEMA \
                    $.t AS t TEXT SORTABLE WEIGHT 2.0 NOSTEM $.g[*] AS g TAG INDEXMISSING $.n NUMERIC \
                    $.v AS v VECTOR hnsw 10 DIM 3 DISTANCE_METRIC cosine TYPE float16 M 8 INITIAL_CAP 5";

fn canonical(definition: Result<Definition, SearchError>) -> String {
    match definition {
        Ok(definition) => String::from_utf8(definition.arguments().join(&b' ')).unwrap(),
        Err(error) => format!("!{error}"),
    }
}

fn info(definition: &Definition, protocol: Protocol) -> Value {
    let statistics = Statistics {
        documents: 7,
        failures: 1,
        last_failure: Some((b"x:1".to_vec(), "why".to_owned())),
        ..Statistics::default()
    };
    written(protocol, |reply| {
        write_info(reply, definition, &statistics, 0.5);
    })
}

#[test]
fn the_canonical_form_is_frozen() {
    assert_eq!(
        canonical(define(RICH)),
        "index ON JSON PREFIX 2 x: y: SCORE 0.5 NOHL STOPWORDS 2 a the SCHEMA $.t AS t TEXT WEIGHT 2 SORTABLE NOSTEM \
         $.g[*] AS g TAG INDEXMISSING $.n NUMERIC $.v AS v VECTOR HNSW 12 TYPE FLOAT16 DIM 3 DISTANCE_METRIC COSINE \
         M 8 EF_CONSTRUCTION 200 EF_RUNTIME 10"
    );
    let definition = define("SCHEMA g TAG").unwrap();
    let stored = b"\x01\x05\0\0\0index\x02\0\0\0ON\x04\0\0\0HASH\x06\0\0\0PREFIX\x01\0\0\x001\0\0\0\0\x05\0\0\0SCORE\
                   \x01\0\0\x001\x06\0\0\0SCHEMA\x01\0\0\0g\x03\0\0\0TAG\x09\0\0\0SEPARATOR\x01\0\0\0,";
    assert_eq!(definition.encode(), stored);
    let SchemaHash(hash) = Definition::decode(stored).unwrap().schema.hash();
    assert_eq!(hex(&hash.to_le_bytes()), "4cbc6c6e9d568226d95e700b08c6dc3a");
    for damaged in [
        &stored[..stored.len() - 1],
        &[b"\x09", &stored[1..]].concat(),
        b"",
    ] {
        assert_eq!(
            canonical(Definition::decode(damaged)),
            "!ERR malformed index definition"
        );
    }
}

#[test]
fn the_hash_covers_the_schema_but_not_the_name() {
    let hash = |name, arguments| {
        let definition = Definition::parse(argv(&["FT.CREATE", name], arguments).argv());
        definition.unwrap().schema.hash()
    };
    let plain = hash("a", "SCHEMA t TEXT");
    assert_eq!(
        plain,
        hash("b", "ON hash SCORE 1.0 SCHEMA t AS t text WEIGHT 1")
    );
    for other in [
        "PREFIX 1 p SCHEMA t TEXT",
        "STOPWORDS 0 SCHEMA t TEXT",
        "SCHEMA t TEXT NOSTEM",
    ] {
        assert_ne!(plain, hash("a", other), "{other}");
    }
}

#[test]
fn a_schema_names_its_keys_and_fields() {
    let schema = define("PREFIX 2 a: bc SCHEMA x AS y TAG n NUMERIC")
        .unwrap()
        .schema;
    let covered = ["a:1", "bc", "b", "xa:"].map(|key| schema.covers(key.as_bytes()));
    assert_eq!(covered, [true, true, false, false]);
    assert_eq!(schema.identifiers().collect::<Vec<_>>(), [b"x", b"n"]);
    assert!(define("SCHEMA n NUMERIC").unwrap().schema.covers(b""));
}

#[test]
fn a_wrong_or_unsupported_definition_is_refused() {
    let table = [
        ("ON HASH", "!No schema found"),
        ("SCHEMA", "!Fields arguments are missing"),
        ("ON LIST SCHEMA t TEXT", "!Invalid rule type"),
        ("FAST SCHEMA t TEXT", "!Unknown argument `FAST`"),
        (
            "PREFIX 9 a SCHEMA t TEXT",
            "!Bad arguments for PREFIX: Expected an argument, but none provided",
        ),
        (
            "SCORE 2 SCHEMA t TEXT",
            "!Bad arguments for SCORE: Value is outside acceptable bounds",
        ),
        ("SCHEMA t", "!Field `t` does not have a type"),
        ("SCHEMA t WORDS", "!Invalid field type for field `t`"),
        (
            "SCHEMA n NUMERIC NOSTEM",
            "!Field `NOSTEM` does not have a type",
        ),
        ("SCHEMA t TEXT u AS t TAG", "!Duplicate field in schema - t"),
        (
            "SCHEMA t TAG SEPARATOR ab",
            "!Tag separator must be a single character. Got `ab`",
        ),
        (
            "ON JSON SCHEMA $[ AS t TAG",
            "!Invalid JSONPath '$[' in attribute 't'",
        ),
        (
            "SCHEMA v VECTOR FLAT 4 TYPE INT8 DIM 2",
            "!Missing mandatory parameter: cannot create FLAT index...",
        ),
        (
            "SCHEMA v VECTOR FLAT 2 TYPE INT64",
            "!Bad arguments for vector similarity FLAT index TYPE...",
        ),
        (
            "SCHEMA v VECTOR FLAT 2 M 4",
            "!Bad arguments for vector similarity FLAT index M...",
        ),
        (
            "SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 0 DISTANCE_METRIC IP",
            "!Bad arguments for vector...",
        ),
        (
            "SCHEMA v VECTOR FLAT 6 TYPE INT8 DIM 32769 DISTANCE_METRIC IP",
            "!ERR more than 32768 dimensions...",
        ),
        (
            "FILTER @n>1 SCHEMA n NUMERIC",
            "!ERR FILTER is not supported",
        ),
        (
            "TEMPORARY 5 SCHEMA n NUMERIC",
            "!ERR TEMPORARY is not supported",
        ),
        (
            "SCORE_FIELD n SCHEMA n NUMERIC",
            "!ERR SCORE_FIELD is not supported",
        ),
        (
            "LANGUAGE french SCHEMA t TEXT",
            "!ERR LANGUAGE french is not supported",
        ),
        (
            "SCHEMA t TEXT PHONETIC dm:en",
            "!ERR PHONETIC is not supported",
        ),
        ("SCHEMA s GEOSHAPE", "!ERR GEOSHAPE is not supported"),
        (
            "SCHEMA v VECTOR SVS-VAMANA 0",
            "!ERR SVS-VAMANA is not supported",
        ),
    ];
    check_table(&table, |arguments| canonical(define(arguments)));
    let fields = |count, kind| {
        (0..count)
            .map(|n| format!("f{n} {kind}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let table = [
        (
            fields(129, "TEXT"),
            "!ERR more than 128 TEXT fields in a schema",
        ),
        (
            fields(1025, "GEO"),
            "!ERR more than 1024 fields in a schema",
        ),
        (
            fields(1000, "TAG"),
            "!ERR more than 16384 bytes in an index definition",
        ),
    ];
    check_table(&table, |fields| {
        canonical(define(&format!("SCHEMA {fields}")))
    });
}

#[test]
fn dropindex_takes_only_dd() {
    let table = [
        ("i", "i false"),
        ("i dd", "i true"),
        ("i KEEP", "!Unknown argument"),
        ("i DD DD", "!ERR wrong number of arguments..."),
    ];
    check_table(&table, |arguments| {
        match DropIndex::parse(argv(&["FT.DROPINDEX"], arguments).argv()) {
            Ok(drop) => format!("{} {}", drop.name.escape_ascii(), drop.deletes_documents),
            Err(error) => format!("!{error}"),
        }
    });
}

#[test]
fn the_errors_about_indexes_have_the_texts_that_clients_match() {
    let table = [
        (SearchError::IndexExists, "Index already exists"),
        (SearchError::NoIndexToDescribe, "Unknown index name"),
        (SearchError::NoIndexToDrop, "Unknown Index name"),
        (
            SearchError::NoIndexToQuery(b"a\nb".to_vec()),
            "a\\nb: no such index",
        ),
    ];
    check_table(&table, SearchError::to_string);
}

#[test]
fn info_has_its_items_where_clients_expect_them() {
    let reply = info(&define(RICH).unwrap(), Protocol::Resp2);
    let items = reply.as_array().unwrap();
    let table = [
        (0..4, "[index_name index index_options [NOHL]]"),
        (
            4..6,
            "[index_definition [key_type JSON prefixes [x: y:] default_score 0.5]]",
        ),
        (
            6..8,
            "[attributes [[identifier $.t attribute t type TEXT WEIGHT 2 SORTABLE UNF NOSTEM] \
             [identifier $.g[*] attribute g type TAG SEPARATOR  INDEXMISSING] \
             [identifier $.n attribute $.n type NUMERIC] \
             [identifier $.v attribute v type VECTOR algorithm HNSW data_type FLOAT16 dim :3 distance_metric COSINE \
             M :8 ef_construction :200 ef_runtime :10]]]",
        ),
        (8..10, "[num_docs :7]"),
        (
            38..46,
            "[hash_indexing_failures :1 indexing :1 percent_indexed 0.5 gc_stats [bytes_collected...",
        ),
        (46..48, "[cursor_stats [global_idle..."),
        (48..50, "[stopwords_list [a the]]"),
        (
            64..66,
            "[Index Errors [indexing failures :1 last indexing error why last indexing error key x:1]]",
        ),
    ];
    check_table(&table, |range| {
        show(&Value::Array(items[range.clone()].to_vec()))
    });
    let map = show(&info(
        &define("SCHEMA t TEXT SORTABLE").unwrap(),
        Protocol::Resp3,
    ));
    let expected = "{index_name=index index_options=[] index_definition={key_type=HASH prefixes=[] default_score=,1} \
                    attributes=[{identifier=t attribute=t type=TEXT WEIGHT=,1 flags=[SORTABLE]}] num_docs=:7 ";
    assert!(
        map.starts_with(expected) && !map.contains("stopwords_list"),
        "{map}"
    );
}

#[test]
fn a_definition_is_recovered_from_info_in_both_protocols() {
    for arguments in [
        RICH,
        "STOPWORDS 0 SCHEMA g TAG SEPARATOR | CASESENSITIVE p GEO NOINDEX",
    ] {
        let definition = define(arguments).unwrap();
        for protocol in [Protocol::Resp2, Protocol::Resp3] {
            let imported = Definition::from_info(&info(&definition, protocol)).unwrap();
            assert_eq!(imported.encode(), definition.encode());
        }
    }
}

#[test]
fn an_import_refuses_what_ft_create_refuses() {
    let words = |text: &str| {
        Value::Array(
            text.split(' ')
                .map(|it| Value::Simple(it.to_owned()))
                .collect(),
        )
    };
    let table = [
        (
            (
                "key_type HASH score_field __score indexes_all false",
                "NUMERIC SORTABLE UNF",
            ),
            "i ON HASH PREFIX 1  SCORE 1 SCHEMA f NUMERIC SORTABLE",
        ),
        (
            ("key_type HASH filter @f>1", "NUMERIC"),
            "!ERR FILTER is not supported",
        ),
        (
            ("default_language german", "TEXT"),
            "!ERR LANGUAGE german is not supported",
        ),
        (
            ("key_type HASH", "GEOSHAPE coord_system FLAT"),
            "!ERR GEOSHAPE is not supported",
        ),
        (
            ("key_type HASH", "TEXT WEIGHT 1 FUTURE"),
            "!ERR FUTURE is not supported",
        ),
        (
            ("key_type HASH", "VECTOR algorithm SVS-VAMANA reduce 4"),
            "!ERR SVS-VAMANA is not supported",
        ),
    ];
    check_table(&table, |(rules, field)| {
        let field = words(&format!("identifier f attribute f type {field}"));
        let Value::Array(mut info) = words("index_name i index_definition") else {
            unreachable!()
        };
        info.extend([
            words(rules),
            Value::Simple("attributes".to_owned()),
            Value::Array(vec![field]),
        ]);
        canonical(Definition::from_info(&Value::Array(info)))
    });
    assert_eq!(
        canonical(Definition::from_info(&Value::Null)),
        "!ERR malformed reply to FT.INFO"
    );
}
