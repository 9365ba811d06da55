//! What each form of a query matches, in both dialects, and the errors of the others.

use super::{Store, check_table};

fn store() -> Store {
    Store::new(
        "SCHEMA title TEXT INDEXEMPTY body TEXT code TEXT NOSTEM tags TAG INDEXEMPTY INDEXMISSING \
         id TAG CASESENSITIVE SEPARATOR ; price NUMERIC place GEO hidden TEXT NOINDEX SORTABLE \
         v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2",
        &[
            (
                "a",
                "title=Red Kettle/body=boils the water quickly/tags=Kitchen, steel/price=20/v=AA/id=X,1",
            ),
            (
                "b",
                "title=blue kettles/body=Boiling water/tags=kitchen,New York/price=35.5/place=13.4,52.5/v=AC",
            ),
            (
                "c",
                "title=red bicycle/body=water bottle, user\\-42/price=-3/place=13.5,52.5/v=AF/code=boiling",
            ),
            (
                "d",
                "title=/body=ÉCLAIR of snake_case/tags=,a|b}/price=inf/hidden=red/id=x;y",
            ),
        ],
    )
}

#[test]
fn both_dialects_agree_on_simple_queries() {
    let store = store();
    let table = [
        ("*", "a b c d"),
        ("", ""),
        ("RED", "a c"),
        ("red kettle", "a"),
        ("red,kettle!", "a"),
        ("blue | bicycle", "b c"),
        ("water -red", "b"),
        ("-water", "d"),
        ("water ~blue", "a b c"),
        ("(red | blue) (kettle | nothing)", "a b"),
        ("the", ""),
        ("the red of", "a c"),
        ("red -the", "a c"),
        ("boil", "a b"),
        ("boiling", "a b c"),
        ("@code:boils", ""),
        ("\"kettle\"", "a"),
        ("\"water bottle\"", "c"),
        ("\"bottle water\"", ""),
        ("\"bicycle water\"", ""),
        ("-@title:\"red kettle\"", "b c d"),
        ("kett*", "a b"),
        ("*les", "b"),
        ("*cyc*", "c"),
        ("%kattle%", "a"),
        ("%%kattle%%", "a b c"),
        ("éclair", "d"),
        ("snake_case", "d"),
        ("snake", ""),
        ("user\\-42", "c"),
        ("@body:user\\-4*", "c"),
        ("@title:water", ""),
        ("@title|body:(red water)", "a c"),
        ("@title:red @body:bottle", "c"),
        ("@title:blue | @body:bottle", "b c"),
        ("@hidden:red", ""),
        ("@title:\"\"", "d"),
        ("(red)=>{$weight: 2.5; $inorder: false}", "a c"),
        ("@tags:{KITCHEN}", "a b"),
        ("@tags:{ steel | new york }", "a b"),
        ("@tags:{new\\ york}", "b"),
        ("@tags:{kitchen}@tags:{steel}", "a"),
        ("@tags:{a\\|b\\}}", "d"),
        ("@tags:{\"a|b}\" | steel}", "a d"),
        ("@tags:{\"\"}", "d"),
        ("@tags:{kit*}", "a b"),
        ("@tags:{*ork|*tee*}", "a b"),
        ("@id:{X,1}", "a"),
        ("@id:{X}", ""),
        ("@id:{x}", "d"),
        ("@price:[20 35.5]", "a b"),
        ("@price:[(20 +inf]", "b d"),
        ("@price:[-inf, (2e1]", "c"),
        ("@price:[( -3 (inf]", "a b"),
        ("@price:[30 10]", ""),
        ("@place:[13.4 52.5 1 m]", "b"),
        ("@place:[13.4 52.5 6.7 km]", "b"),
        ("@place:[13.4 52.5 6.8 KM]", "b c"),
        ("-@place:[13.4 52.5 4 mi]", "a c d"),
    ];
    for dialect in ["", "DIALECT 2"] {
        check_table(&table, |query| store.matches(query, dialect));
    }
}

#[test]
fn the_dialects_group_differently() {
    let store = store();
    let table = [
        ("-red kettle", "b c d / b"),
        ("-red -blue", "d / d"),
        ("-@tags:{steel} @price:[0 50]", "b c d / b"),
        ("@title:red water", " / a c"),
        ("@title:blue | bottle", "b / b c"),
        ("@tags:{steel} @price:[0 50] | @price:[-5 0]", "a / a c"),
        ("red kettle | blue water", "a b / a b"),
        (
            "\"boils the water\"",
            "!Syntax error at offset 7 near the / a",
        ),
        ("@colour:red", " / !Unknown field at offset 0 near colour"),
        (
            "red @price:{20}",
            " / !Expected a TAG field at offset 4 near price",
        ),
        (
            "@tags:[1 2]",
            " / !Expected a NUMERIC field at offset 0 near tags",
        ),
        (
            "@tags:steel",
            " / !Expected a TEXT field at offset 0 near tags",
        ),
    ];
    check_table(&table, |query| {
        format!(
            "{} / {}",
            store.matches(query, ""),
            store.matches(query, "DIALECT 2")
        )
    });
}

#[test]
fn only_dialect_two_has_the_newer_forms() {
    let store = store();
    let parameters = "PARAMS 8 word RED low 20 unit km v AB";
    let table = [
        ("(*)", "a b c d"),
        ("$word", "a c"),
        ("@price:[20]", "a"),
        ("@price:[-$low ($low]", "c"),
        ("@price==20", "a"),
        ("@price != $low", "b c d"),
        ("@price<-2.5", "c"),
        ("@price<=20 @price>-3", "a"),
        ("@price>=35.5", "b d"),
        ("@place:[13.4 52.5 $low $unit]", "b c"),
        ("ismissing(@tags)", "c"),
        ("-ismissing( @tags )", "a b d"),
        ("@tags:{w'?it*n'}", "a b"),
        ("w'?cla*'", "d"),
        ("*=>[KNN 2 @v $v]", "a b"),
        ("red=>[KNN 5 @v $v EF_RUNTIME $low AS d]", "a c"),
        ("(the)=>[KNN 5 @v $v]", ""),
        ("(~the)=>[KNN 1 @v $v]=>{$YIELD_DISTANCE_AS: d}", "a"),
        ("@v:[VECTOR_RANGE 1 $v]", "a b"),
        ("@v:[VECTOR_RANGE $low $v]=>{$EPSILON: 0.1} red", "a c"),
        ("-@v:[VECTOR_RANGE 1 $v]", "c d"),
    ];
    check_table(&table, |query| {
        store.matches(query, &format!("{parameters} DIALECT 2"))
    });
    for (query, expected) in table {
        let reply = store.matches(query, parameters);
        assert!(
            reply.starts_with("!Syntax error") || (reply.is_empty() && !expected.is_empty()),
            "{query}: {reply}"
        );
    }
}

#[test]
fn a_parameter_is_never_syntax() {
    let store = store();
    let table = [
        (("$p", "red|blue"), ""),
        (("$p", "*"), ""),
        (("$p", "kett*"), ""),
        (("$p", "-red"), ""),
        (("$p red", "the"), ""),
        (("$p", "user-42"), "c"),
        (("$p*", "kett"), "a b"),
        (("@tags:{$p}", "steel|kitchen"), ""),
        (("@tags:{$p}", "kit*"), ""),
        (("@tags:{$p}", "$p"), ""),
        (("@tags:{$p}", "A|b}"), "d"),
        (
            ("@price:[$p 50]", "(20"),
            "!Invalid numeric value ((20) for parameter `p`",
        ),
    ];
    check_table(&table, |(query, value)| {
        store.matches(query, &format!("PARAMS 2 p {value} DIALECT 2"))
    });
}

#[test]
fn options_narrow_a_query() {
    let store = store();
    let table = [
        (("kettle", "VERBATIM"), "a"),
        (("the red", "NOSTOPWORDS"), ""),
        (("red | water", "INFIELDS 1 title"), "a c"),
        (("@body:water", "INFIELDS 1 title"), ""),
        (("-blue", "INKEYS 3 a b unknown"), "a"),
        (("red", "INORDER LANGUAGE English TIMEOUT 5"), "a c"),
    ];
    check_table(&table, |(query, options)| store.matches(query, options));
    let request = store.search_request("*", "TIMEOUT 5").unwrap();
    assert_eq!(request.timeout_ms(), Some(5));
}

#[test]
fn a_malformed_query_gets_an_error() {
    let store = store();
    let syntax = [
        "(red",
        "red)",
        "()",
        "red |",
        "| red",
        "-",
        "a:b",
        "a;b",
        "\"red",
        "ten%percent",
        "%%red%",
        "%%%%red%%%%",
        "@",
        "@title",
        "@title:",
        "@title:*",
        "@title:(@body:red)",
        "@tags:{",
        "@tags:{}",
        "@tags:{a|}",
        "@tags:{a*b}",
        "@tags:{*}",
        "@price:[1 2 3]",
        "@price:[a b]",
        "@price:[nan 1]",
        "@price>",
        "red=>",
        "red=>{weight:1}",
        "{red}",
        "[1 2]",
        "it's o'clock",
        "*=>[KNN -1 @v $v]",
        "*=>[KNN 1 @v AB]",
        "*=>[KNN 1 @v $v AS]",
        "(*=>[KNN 1 @v $v])",
        "*=>[KNN 1 @v $v] red",
    ];
    let run = |query: &&str| store.matches(query, "PARAMS 4 v AB long ABC DIALECT 2");
    check_table(
        &syntax.map(|query| (query, "!Syntax error at offset ...")),
        run,
    );
    let table = [
        ("red ]blue", "!Syntax error at offset 4 near blue"),
        ("$other", "!No such parameter `other`"),
        ("@body:''", "!Use `INDEXEMPTY` in field creation..."),
        ("@id:{\"\"}", "!Use `INDEXEMPTY` in field creation..."),
        (
            "ismissing(@price)",
            "!'ismissing' requires defining the field 'price' with 'INDEXMISSING'",
        ),
        ("@place:[0 89 1 m]", "!Invalid GeoFilter lat/lon"),
        ("@place:[0 0 1 yd]", "!Invalid GeoFilter unit"),
        ("@place:[0 0 -1 m]", "!Invalid GeoFilter radius"),
        ("red=>{$weight:-1}", "!Invalid value (-1) for `weight`"),
        (
            "red=>{$yield_distance_as:d}",
            "!Invalid attribute yield_distance_as",
        ),
        (
            "*=>[KNN 1 @v $long]",
            "!Error parsing vector similarity query: query vector blob size (3) does not...",
        ),
        (
            "*=>[KNN 1 @v $v AS price]",
            "!Property `price` already exists in schema",
        ),
        ("*=>[KNN 1 @price $v]", "!Expected a VECTOR field..."),
        ("(red blue)=>{$slop:1}", "!ERR $slop is not supported"),
        ("@place:[WITHIN $v]", "!ERR GEOSHAPE is not supported"),
        (
            "*=>[KNN 1 @v $v SEARCH_WINDOW_SIZE 5]",
            "!ERR KNN option SEARCH_WINDOW_SIZE is not supported",
        ),
    ];
    check_table(&table, run);
}

#[test]
fn a_wrong_or_unsupported_option_is_named() {
    let store = store();
    let table = [
        ("SLOP 1", "!ERR SLOP is not supported"),
        ("INORDER", "!ERR INORDER is not supported"),
        ("WITHPAYLOADS", "!ERR WITHPAYLOADS is not supported"),
        ("DIALECT 3", "!ERR DIALECT 3 is not supported"),
        ("LANGUAGE german", "!ERR LANGUAGE german is not supported"),
        ("SCORER HAMMING", "!ERR SCORER HAMMING is not supported"),
        ("SORTBY v", "!ERR SORTBY on a VECTOR field is not supported"),
        ("SCORER best", "!No such scorer best"),
        ("DIALECT 9", "!DIALECT requires..."),
        (
            "NOCONTENT FAST",
            "!Unknown argument `FAST` at position 2 for <main>",
        ),
        ("LIMIT 0", "!LIMIT needs two numeric arguments"),
        ("LIMIT 1 1000000", "!LIMIT exceeds maximum of 1000000"),
        (
            "TIMEOUT soon",
            "!Bad arguments for TIMEOUT: Could not convert argument to expected type",
        ),
        (
            "RETURN 2 title",
            "!Bad arguments for RETURN: Expected an argument, but none provided",
        ),
        (
            "RETURN 2 title AS",
            "!RETURN path AS name - must be accompanied with NAME",
        ),
        (
            "SORTBY colour",
            "!Property `colour` not loaded nor in schema",
        ),
        (
            "PARAMS 1 a",
            "!Parameters must be specified in PARAM VALUE pairs",
        ),
        ("PARAMS 4 a 1 a 2", "!Duplicate parameter `a`"),
    ];
    check_table(&table, |options| store.search("red kettle", options));
}
