//! The order of hits: sort keys, ties, scores and distances.

use super::{Store, check_table};
use crate::search::vector::{ElementType, HalfBuffer, Metric, QueryVector, VectorSpace};

#[test]
fn hits_sort_by_a_field_and_then_by_their_last_write() {
    let store = Store::new(
        "SCHEMA n NUMERIC g TAG t TEXT SORTABLE t AS raw TEXT SORTABLE UNF \
         v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
        &[
            ("z", "n=10/g=b,a/t=Zoo/v=E"),
            ("y", "other=1"),
            ("x", "n=-2/g=C/t=ant/v=A"),
            ("w", "n=10/g=b/t=Bee/v=B"),
        ],
    );
    let table = [
        (("*", ""), "z y x w"),
        (("*", "SORTBY n"), "x z w y"),
        (("*", "SORTBY n DESC"), "w z x y"),
        (("*", "SORTBY g"), "x w z y"),
        (("*", "SORTBY t ASC"), "x w z y"),
        (("*", "SORTBY raw"), "w z x y"),
        (("*", "SORTBY n LIMIT 1 2"), "z w"),
        (("*=>[KNN 2 @v $v]", ""), "x w"),
        (("*=>[KNN 2 @v $v AS d]", "SORTBY d DESC"), "w x"),
        (("*=>[KNN 2 @v $v]", "SORTBY n DESC LIMIT 0 1"), "w"),
        (("*=>[KNN 0 @v $v]", ""), ""),
        (
            ("@v:[VECTOR_RANGE 99 $v]=>{$YIELD_DISTANCE_AS: d}", ""),
            "x w z",
        ),
    ];
    check_table(&table, |(query, options)| {
        store.keys(query, &format!("{options} PARAMS 2 v A DIALECT 2"))
    });
}

#[test]
fn a_sort_that_needs_more_of_a_text_than_the_row_has_is_refused() {
    let long = |first: &str, last: &str| format!("t={first}{}{last}", "x".repeat(127));
    let documents = [
        ("a", &*long("b", "2")),
        ("b", &long("a", "22")),
        ("c", &long("b", "1")),
    ];
    let documents = [
        documents[0],
        documents[1],
        documents[2],
        ("d", &long("c", "11")),
        ("e", &long("c", "10")),
    ];
    let store = Store::new("SCHEMA t TEXT t AS whole TEXT SORTABLE", &documents);
    let table = [
        ("SORTBY whole", "b c a e d"),
        ("SORTBY t LIMIT 0 3", "b c a"),
        (
            "SORTBY t LIMIT 0 4",
            "!ERR field `t` needs SORTABLE to sort by more than its first 128 bytes",
        ),
        ("SORTBY t LIMIT 4 1", "!ERR field `t` needs SORTABLE..."),
        (
            "SORTBY t LIMIT 0 1 WITHSORTKEYS",
            "!ERR field `t` needs SORTABLE...",
        ),
    ];
    check_table(&table, |options| store.keys("*", options));
}

#[test]
fn each_scorer_follows_its_formula() {
    let store = Store::new(
        "SCORE 0.5 SCHEMA t TEXT u TEXT WEIGHT 3 g TAG",
        &[
            ("a", "t=fox fox dog big old cat/g=x"),
            ("b", "t=jumping/u=fox"),
            ("c", "t=jumps cow"),
        ],
    );
    // Three documents with a mean length of 4. Two have "fox", so its rarity is ln(1.6) in BM25, and 1 in TFIDF.
    let fox = |frequency: f64, length: f64| {
        0.5 * 1.6_f64.ln() * frequency * 2.2 / (frequency + 1.2 * (0.25 + 0.75 * length / 4.0))
    };
    let table = [
        (
            "fox",
            "BM25STD",
            vec![("b", fox(3.0, 4.0)), ("a", fox(2.0, 6.0))],
        ),
        ("fox @g:{x}", "BM25", vec![("a", fox(2.0, 6.0))]),
        ("fox", "TFIDF", vec![("a", 0.5), ("b", 0.5)]),
        (
            "fox",
            "TFIDF.DOCNORM",
            vec![("b", 0.375), ("a", 0.5 * 2.0 / 6.0)],
        ),
        ("dog big", "TFIDF", vec![("a", 1.0)]),
        ("dog cat", "TFIDF", vec![("a", 1.0 / 3.0)]),
        ("fox ~dog", "DISMAX", vec![("a", 3.0), ("b", 3.0)]),
        (
            "fox | dog=>{$weight:5}",
            "DISMAX",
            vec![("a", 5.0), ("b", 3.0)],
        ),
        ("jumps", "DISMAX", vec![("c", 2.0), ("b", 1.0)]),
        ("fox", "DOCSCORE", vec![("a", 0.5), ("b", 0.5)]),
    ];
    for (query, scorer, expected) in table {
        let reply = store.keys(query, &format!("WITHSCORES SCORER {scorer} DIALECT 2"));
        let items: Vec<&str> = reply.split(' ').collect();
        assert_eq!(items.len(), 2 * expected.len(), "{query} {scorer}: {reply}");
        for (hit, (key, score)) in items.chunks(2).zip(expected) {
            let error = hit[1].parse::<f64>().unwrap() - score;
            assert!(
                hit[0] == key && error.abs() < 1e-9,
                "{query} {scorer}: {reply}"
            );
        }
    }
}

fn distance(element_type: ElementType, metric: Metric, a: &[f64], b: &[f64]) -> f64 {
    let space = VectorSpace {
        element_type,
        dimensions: a.len(),
        metric,
    };
    let [a, b] = [a, b].map(|numbers| {
        let mut blob = Vec::new();
        assert!(numbers.iter().all(|it| element_type.push(*it, &mut blob)));
        blob
    });
    let mut cell = Vec::new();
    space.store(&b, &mut cell);
    let distance = QueryVector::new(space, &a).distance(&cell, &mut HalfBuffer::default());
    distance.unwrap()
}

#[test]
fn distances_agree_with_a_plain_loop_for_every_type() {
    use ElementType::{BFloat16, Float16, Float32, Float64, Int8, UInt8};
    for element_type in [Float32, Float64, Float16, BFloat16, Int8, UInt8] {
        for dimensions in [1, 31, 32, 77] {
            let shift = if element_type == UInt8 { 120.0 } else { -20.0 };
            let vector = |step| {
                (1..=dimensions)
                    .map(|n| f64::from(n * step % 53) + shift)
                    .collect::<Vec<_>>()
            };
            let (a, b) = (vector(7), vector(11));
            let dot = |a: &[f64], b: &[f64]| a.iter().zip(b).map(|(a, b)| a * b).sum::<f64>();
            for (metric, expected) in [
                (
                    Metric::SquaredEuclidean,
                    dot(&a, &a) + dot(&b, &b) - 2.0 * dot(&a, &b),
                ),
                (Metric::InnerProduct, 1.0 - dot(&a, &b)),
                (
                    Metric::Cosine,
                    1.0 - dot(&a, &b) / (dot(&a, &a) * dot(&b, &b)).sqrt(),
                ),
            ] {
                let error = distance(element_type, metric, &a, &b) - expected;
                assert!(
                    error.abs() < 1e-6,
                    "{element_type:?} {metric:?} {dimensions}: {error}"
                );
            }
        }
    }
}

#[test]
fn degenerate_vectors_have_distances_that_sort() {
    let cosine =
        |a: &[f64], b: &[f64]| distance(ElementType::Float32, Metric::Cosine, a, b).to_string();
    assert_eq!(cosine(&[0.1, 0.1, 0.5], &[0.1, 0.1, 0.5]), "0");
    assert_eq!(cosine(&[0.0], &[1.0]), "1");
    assert_eq!(cosine(&[f64::NAN], &[1.0]), "inf");
}
