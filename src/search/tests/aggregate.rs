//! The stages of FT.AGGREGATE, and its expressions.

use super::{Store, check_table};

fn store() -> Store {
    Store::new(
        "SCHEMA kind TAG name TEXT SORTABLE n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
        &[
            ("a", "kind=fruit/name=Plum/n=10/v=A/uses=jam, cake"),
            ("b", "kind=root/name=Beet/n=2.5/v=C/uses=cake"),
            ("c", "kind=fruit/name=Fig/n=9/v=D"),
            ("d", "name=Salt"),
        ],
    )
}

#[test]
fn stages_run_in_order() {
    let store = store();
    let table = [
        ("", "[:4 [] [] [] []]"),
        ("LOAD 4 @__key n AS m LIMIT 1 1", "[:4 [__key b m 2.5]]"),
        ("LOAD * LIMIT 3 9", "[:4 [name Salt]]"),
        (
            "LOAD * LIMIT 1 1 APPLY upper(@uses) AS uses",
            "[:4 [uses CAKE kind root name Beet n 2.5 v C]]",
        ),
        ("LIMIT 0 0", "[:4]"),
        ("SORTBY 2 @n DESC", "[:4 [n 10] [n 9] [n 2.5] []]"),
        (
            "SORTBY 3 @kind DESC @n MAX 2",
            "[:4 [kind root n 2.5] [kind fruit n 9]]",
        ),
        ("LIMIT 0 1 SORTBY 1 @n", "[:4 [n 2.5]]"),
        ("SORTBY 1 @name MAX 1", "[:4 [name beet]]"),
        (
            "FILTER exists(@n)&&@n>5 APPLY @n*2 AS n",
            "[:2 [n 20] [n 18]]",
        ),
        (
            "LOAD 1 name FILTER @name==$p PARAMS 2 p Fig",
            "[:1 [name Fig]]",
        ),
        (
            "GROUPBY 0 REDUCE COUNT 0",
            "[:1 [__generated_aliascount 4]]",
        ),
        (
            "GROUPBY 1 @kind",
            "[:3 [kind fruit] [kind root] [kind nil]]",
        ),
        (
            "GROUPBY 1 @kind REDUCE SUM 1 @n REDUCE avg 1 n AS a REDUCE MIN 1 @n AS lo REDUCE MAX 1 @n AS hi LIMIT 0 1",
            "[:3 [kind fruit __generated_aliassumn 19 a 9.5 lo 9 hi 10]]",
        ),
        (
            "GROUPBY 0 REDUCE COUNT_DISTINCT 1 @kind AS c REDUCE TOLIST 1 @kind AS l",
            "[:1 [c 2 l [fruit root]]]",
        ),
        (
            "LOAD 1 uses FILTER exists(@uses) APPLY split(@uses) AS use GROUPBY 1 @use REDUCE COUNT 0 AS c",
            "[:2 [use jam c 1] [use cake c 2]]",
        ),
        (
            "GROUPBY 1 @kind REDUCE COUNT 0 AS c GROUPBY 1 @c REDUCE COUNT 0 AS k APPLY @c*@k AS p SORTBY 1 @c",
            "[:2 [c 1 k 2 p 2] [c 2 k 1 p 2]]",
        ),
        (
            "WITHCURSOR COUNT 1 MAXIDLE 500.0 LOAD 1 __key",
            "[[:4 [__key a] [__key b] [__key c] [__key d]] :0]",
        ),
    ];
    check_table(&table, |options| store.aggregate("*", options));
}

#[test]
fn scores_and_distances_are_properties() {
    let options = "ADDSCORES SCORER DISMAX APPLY @__score*10-@d AS best SORTBY 2 @best DESC PARAMS 2 v A DIALECT 2";
    assert_eq!(
        store().aggregate("(~beet)=>[KNN 2 @v $v AS d]", options),
        "[:2 [d 4 __score 1 best 6] [d 0 __score 0 best 0]]"
    );
}

#[test]
fn sortby_keeps_ten_rows_unless_told_otherwise() {
    let mut store = Store::new("SCHEMA n NUMERIC", &[]);
    (0..300).for_each(|n| store.put(&format!("k{n}"), &format!("n={n}")));
    let table = [
        ("", "10"),
        ("MAX 12", "12"),
        ("APPLY 1 AS x LIMIT 0 290", "290"),
        ("WITHCURSOR", "300"),
    ];
    check_table(&table, |rest| {
        let reply = store.aggregate("*", &format!("SORTBY 1 @n {rest}"));
        reply.matches("[n ").count().to_string()
    });
}

#[test]
fn json_values_keep_their_types() {
    let documents = [("a", r#"{"n":10,"m":10}"#), ("b", r#"{"n":9,"m":9}"#)];
    let store = Store::new("ON JSON SCHEMA $.n AS n NUMERIC", &documents);
    let table = [
        ("LOAD 3 $.m AS m SORTBY 1 @m", "[:2 [m 9] [m 10]]"),
        ("LOAD * LIMIT 1 1", r#"[:2 [$ {"n":9,"m":9}]]"#),
        (
            "LOAD * APPLY @n",
            "!Property `n` not loaded nor in pipeline",
        ),
    ];
    check_table(&table, |options| store.aggregate("*", options));
}

#[test]
fn expressions_compute_as_in_redis() {
    let store = store();
    let table = [
        ("1+2*3-4/8", "6.5"),
        ("10-3-2", "5"),
        ("2^3^2", "512"),
        ("-(7%4)*-2e0", "6"),
        ("1/3", "0.333333333333"),
        ("1/0", "nan"),
        ("@n*1e17", "1000000000000000000"),
        ("'4'+''", "4"),
        ("'a'+1", "!Invalid numeric value"),
        ("1<2==1&&!0||@uses", "1"),
        ("'10'<'9'", "1"),
        ("'10'<9", "0"),
        ("'a'!=1", "1"),
        ("'a'<1", "!Error converting string to number"),
        ("NULL==lower(1)", "1"),
        ("case(@n>5,'many',1/'a')", "many"),
        (
            "floor(-1.5)+ceil(1.2)+abs(-1)+sqrt(16)+log2(8)+log(exp(1))",
            "9",
        ),
        ("abs('a')", "nan"),
        ("upper(1)", "nil"),
        ("startswith('it\\'s',\"it'\")", "1"),
        (
            "contains('banana','an')+contains('ab','')+strlen(@uses)",
            "14",
        ),
        ("substr('abcdef',-4,3)", "cde"),
        ("substr('abcdef',1,-2)", "bcd"),
        ("substr('abcdef',-9,3)", ""),
        (
            "strlen(1)",
            "!Invalid type for argument 0 in function 'strlen'",
        ),
        ("format('%s%%%s',@n,'x')", "10%x"),
        ("split('a;_b_;;',';','_')", "[a b]"),
        ("strlen(to_str(1.5))+to_number('2')", "5"),
        ("timefmt(951830000)", "2000-02-29T13:13:20Z"),
        ("timefmt(month(951830000),'%F')", "2000-02-01"),
        (
            "format('%s/%s/%s',day(951830000),hour(951830000),minute(951830000))",
            "951782400/951829200/951829980",
        ),
        (
            "format('%s/%s',dayofweek(951830000),dayofyear(951830000))",
            "2/59",
        ),
        (
            "format('%s/%s/%s',year(951830000),monthofyear(951830000),dayofmonth(951830000))",
            "2000/1/29",
        ),
        ("year(-1)", "nil"),
        ("timefmt(inf)", "nil"),
        ("parsetime('2000-02-29T13:13','%FT%H:%M')", "951829980"),
        ("parsetime('soon','%F')", "nil"),
        ("geodistance('0,0',0,1)", "111226.3"),
        ("1+", "!Syntax error at offset 2..."),
        ("(1", "!Syntax error at offset 2..."),
        ("'a", "!Syntax error at offset 0..."),
        ("sin(1)", "!Unknown function name 'sin'"),
        (
            "abs(1,2)",
            "!Invalid number of arguments for function 'abs'",
        ),
        ("@other", "!Property `other` not loaded nor in pipeline"),
        ("matched_terms()", "!ERR matched_terms() is not supported"),
    ];
    check_table(&table, |expression| {
        let reply = store.aggregate("plum", &format!("LOAD 1 uses APPLY {expression} AS result"));
        match reply
            .strip_suffix("]]")
            .and_then(|it| it.split_once(" result "))
        {
            Some((_, value)) => value.to_owned(),
            None => reply,
        }
    });
}

#[test]
fn a_wrong_or_unsupported_stage_is_named() {
    let store = store();
    let table = [
        (
            "GROUPBY 1 kind",
            "!Bad arguments for GROUPBY: Unknown property `kind`. Did you mean `@kind`?",
        ),
        ("GROUPBY 1 @other", "!No such property `other`"),
        (
            "GROUPBY 1 @kind SORTBY 1 @n",
            "!Property `n` not loaded nor in schema",
        ),
        (
            "GROUPBY 1 @kind LOAD 1 n",
            "!LOAD cannot be applied after projectors or reducers",
        ),
        (
            "GROUPBY 1 @kind REDUCE COUNT 0 AS kind",
            "!Property `kind` specified more than once",
        ),
        (
            "GROUPBY 0 REDUCE SUM 1 @other",
            "!Property `other` not present in document or pipeline",
        ),
        ("GROUPBY 0 REDUCE SUM 0", "!Bad arguments for SUM..."),
        ("GROUPBY 0 REDUCE MEDIAN 1 @n", "!No such reducer: MEDIAN"),
        (
            "GROUPBY 0 REDUCE HLL 1 @n",
            "!ERR REDUCE HLL is not supported",
        ),
        (
            "SORTBY 2 @n UP",
            "!MISSING ASC or DESC after sort field (UP)",
        ),
        (
            "APPLY @n+1",
            "!Could not find the value for a parameter name...",
        ),
        (
            "NOCONTENT",
            "!Unknown argument `NOCONTENT` at position 1 for <main>",
        ),
    ];
    check_table(&table, |options| store.aggregate("*", options));
}
