//! Documents, paths and edits, and that each limit stops the input that it is for.

use super::edit::{self, Condition};
use super::values::{self, Arithmetic};
use super::*;

fn value(text: &str) -> Value {
    parse(text.as_bytes()).unwrap()
}

fn text(value: &Value) -> String {
    String::from_utf8(to_compact(value)).unwrap()
}

fn path(text: &str) -> JsonPath {
    JsonPath::parse(text).unwrap()
}

fn select(document: &str, source: &str) -> Result<String, JsonError> {
    let document = value(document);
    let found = JsonPath::parse(source)?.select(&document, &mut Budget::default())?;
    Ok(text(&found.into_iter().cloned().collect()))
}

fn nested(levels: usize) -> String {
    format!("{}0{}", "[".repeat(levels), "]".repeat(levels))
}

#[test]
fn a_document_keeps_its_order_and_its_numbers() {
    let same =
        r#"{"z":1,"a":[1.0,-0.0,0.1,1e21,1.5e-7,18446744073709551615,"1e+2é\n\u0001"],"m":{}}"#;
    assert_eq!(text(&value(same)), same);
    assert_eq!(text(&value(" [1E+2 , \"\\u00e9\\/\"] ")), r#"[100.0,"é/"]"#);
    let stored = to_stored(&value(same)).unwrap();
    assert_eq!(document_text(&stored), Some(same.as_bytes()));
    assert_eq!(parse(&stored), Ok(value(same)), "the marker is whitespace");
    assert_eq!(document_text(same.as_bytes()), None);
}

#[test]
fn the_reserved_names_of_the_parser_are_ordinary_members() {
    let reserved = r#"{"$serde_json::private::RawValue":"[1]"}"#;
    assert_eq!(text(&value(reserved)), reserved);
}

#[test]
fn checking_refuses_what_parsing_refuses() {
    let deep = nested(NESTING_MAX + 1);
    let texts: [&[u8]; 8] = [
        b"",
        b"{a:1}",
        b"1 2",
        b"1e999",
        b"\"\xff\"",
        b"{\"\xff\":1}",
        br#""\ud800""#,
        deep.as_bytes(),
    ];
    for text in texts {
        assert_eq!(check(text), Err(parse(text).unwrap_err()));
    }
    let error = parse(b"nope").unwrap_err().to_string();
    assert_eq!(error, "expected ident at line 1 column 2");
}

#[test]
fn only_what_can_be_parsed_again_is_stored() {
    let deepest = value(&nested(NESTING_MAX));
    assert!(to_stored(&deepest).is_ok());
    assert_eq!(to_stored(&vec![deepest].into()), Err(JsonError::TooDeep));
    let long = vec![b' '; TEXT_BYTES_MAX + 1];
    assert_eq!(parse(&long), Err(JsonError::TooLong));
}

#[test]
#[ignore = "second tier: builds documents at the limits"]
fn the_limits_on_size_hold_for_parsing_and_storing() {
    let many = Value::Array(vec![Value::Null; VALUES_MAX]);
    assert_eq!(to_stored(&many), Err(JsonError::TooManyValues));
    assert_eq!(parse(&to_compact(&many)), Err(JsonError::TooManyValues));
    let longest = "a".repeat(TEXT_BYTES_MAX - 2);
    let stored = to_stored(&longest.as_str().into()).unwrap();
    assert!(parse(document_text(&stored).unwrap()).is_ok());
    assert_eq!(to_stored(&(longest + "a").into()), Err(JsonError::TooLong));
}

#[test]
fn paths_select_in_the_order_of_redis() {
    let document = r#"{"n":{"a":1,"b c":2},"a":[10,11,12,13],"$ref":3,"x-y:z":4,"q'\"":5}"#;
    for (source, expected) in [
        ("$.n.a", "[1]"),
        ("n.a", "[1]"),
        (".n['b c']", "[2]"),
        (r#"['n']["a"]"#, "[1]"),
        ("$.[ 'n' ].*", "[1,2]"),
        ("$ref", "[3]"),
        ("$.x-y:z", "[4]"),
        (r#"$['q\'"']"#, "[5]"),
        ("$.n['b c','a','none']", "[2,1]"),
        ("$..a", "[[10,11,12,13],1]"),
        ("..[0]", "[10]"),
        ("$.a[-1,0,4,-5,0]", "[13,10,10,10]"),
        ("$.a[1:3]", "[11,12]"),
        ("$.a[-2:]", "[12,13]"),
        ("$.a[::2]", "[10,12]"),
        ("$.a[-9:9]", "[10,11,12,13]"),
        ("$.a[3:1]", "[]"),
        ("$.a.b", "[]"),
        ("$.n[0]", "[]"),
    ] {
        assert_eq!(select(document, source).unwrap(), expected, "{source}");
    }
    for (source, is_legacy, is_static) in [
        (".", true, true),
        ("$", false, true),
        ("a[-1].b", true, true),
        ("$..a", false, false),
        ("$[0,1]", false, false),
        ("$[0:1]", false, false),
    ] {
        let parsed = path(source);
        assert_eq!(parsed.is_legacy(), is_legacy, "{source}");
        assert_eq!(parsed.is_static(), is_static, "{source}");
    }
}

#[test]
fn filters_compare_combine_and_match() {
    let document = r#"{"max":2,"re":"^b","l":[
        {"i":0,"n":1,"s":"Alloy","t":[1,2]},
        {"i":1,"n":2.0,"s":"été","t":[1,2.0],"b":true},
        {"i":2,"n":9007199254740993,"s":"b1","z":null}]}"#;
    for (filter, expected) in [
        ("@.n==2", "[1]"),
        ("@.n != 2", "[0,2]"),
        ("@.n<=$.max", "[0,1]"),
        ("@.n > 9007199254740992", "[2]"),
        ("@.n>-1.5e0&&@.n<2", "[0]"),
        ("@.i==0 || @.i==1 && @.b==false", "[0]"),
        ("(@.i==0 || @.i==1) && @.b", "[1]"),
        ("!@.b", "[0,2]"),
        ("@.z", "[2]"),
        ("@.z==null", "[2]"),
        ("@.s >= 'b'", "[1,2]"),
        ("@.s > 1", "[]"),
        ("@.t == $.l[0].t", "[0,1]"),
        ("@.t[?(@>1)]", "[0,1]"),
        (r#"@.s =~ "(?i)aL""#, "[0]"),
        (r#"@.s =~ "\w\d$""#, "[2]"),
        ("@.s =~ '^.t.$'", "[1]"),
        ("@.s =~ '^[éa]t.$'", "[1]"),
        ("@.s =~ $.re", "[2]"),
        ("@.n =~ '1'", "[]"),
    ] {
        let found = select(document, &format!("$.l[?({filter})].i"));
        assert_eq!(found.unwrap(), expected, "{filter}");
    }
    for pattern in ["(", "[ab]*a[ab]{30}"] {
        let found = select(document, &format!("$.l[?(@.s =~ '{pattern}')]"));
        assert_eq!(found, Err(JsonError::Regex));
    }
}

#[test]
fn a_malformed_path_is_refused_with_its_position() {
    assert_eq!(
        JsonPath::parse("$.a[$]").unwrap_err().to_string(),
        "Error occurred on position 4, \"$.a[ ---->>>> $]\", expected one of the following: \
         '<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'."
    );
    let malformed = "|$.|$..|$...a|$[|$[]|$['a|$[1,]|$[1,'a']|$[::0]|$[::-1]|$.a b|$.a.length()|\
                     $[99999999999999999999]|$[?()]|$[?(@.a==)]|$[?(@.a=1)]|$[?(@.a]|$[?(@ in [1])]";
    for source in malformed.split('|') {
        let error = JsonPath::parse(source);
        assert!(
            matches!(error, Err(JsonError::PathSyntax { .. })),
            "{source}"
        );
    }
    for opening in ["(", "!", "@[?"] {
        let deep = format!("$[?{}", opening.repeat(10_000));
        assert_eq!(JsonPath::parse(&deep), Err(JsonError::TooDeep));
    }
    assert_eq!(
        JsonPath::parse(&".a".repeat(40_000)),
        Err(JsonError::PathTooLong)
    );
}

/// A budget with so many steps left.
fn budget(steps: usize) -> Budget {
    let mut budget = Budget::default();
    budget.spend(10_000_000 - steps).unwrap();
    budget
}

#[test]
fn work_that_outgrows_its_input_is_charged() {
    let mut document = value(&nested(40));
    for source in [
        "$..*..*..*..*",
        &format!("${}", "[0,0]".repeat(30)),
        "$..[?($..[?($..[?(@==1)])])]",
    ] {
        let found = path(source).select(&document, &mut budget(10_000));
        assert_eq!(found, Err(JsonError::TooCostly), "{source}");
    }
    let format = Format {
        indent: &[b' '; 1_000],
        ..Format::default()
    };
    let written = Writer::new(format, &mut budget(10_000)).value(&document);
    assert_eq!(written, Err(JsonError::TooCostly));
    let (all, long) = (path("$..*"), "a".repeat(200_000).into());
    let mut set = |budget| edit::set(&mut document, &all, &long, Condition::Always, budget);
    let (mut slow, mut full) = (budget(10_000), Budget::new(|_| false));
    assert_eq!(set(&mut slow), Err(JsonError::TooCostly));
    assert_eq!(set(&mut full), Err(JsonError::NoMemory));
    let zeros = format!("[{}0]", "0,".repeat(100_000));
    let parsed = parse_within(zeros.as_bytes(), &mut Budget::new(|_| false));
    assert_eq!(parsed, Err(JsonError::NoMemory));
}

#[test]
fn a_reply_is_indented_as_asked() {
    let format = Format {
        indent: b">",
        newline: b"|",
        space: b"_",
    };
    let mut budget = Budget::default();
    let mut writer = Writer::new(format, &mut budget);
    writer.array([&value(r#"{"a":[1,{}],"b":[]}"#)]).unwrap();
    let expected = br#"[|>{|>>"a":_[|>>>1,|>>>{}|>>],|>>"b":_[]|>}|]"#;
    assert_eq!(writer.finish(), expected);
}

#[test]
fn set_replaces_matches_or_adds_one_member() {
    use Condition::{Always, IfMissing, IfPresent};
    let before = r#"{"a":{"a":1},"l":[1]}"#;
    for (source, condition, expected) in [
        ("$..a", Always, Ok(Some(r#"{"a":0,"l":[1]}"#))),
        ("l[-1]", IfPresent, Ok(Some(r#"{"a":{"a":1},"l":[0]}"#))),
        ("a.b", IfMissing, Ok(Some(r#"{"a":{"a":1,"b":0},"l":[1]}"#))),
        ("$..a", IfMissing, Ok(None)),
        ("$.b", IfPresent, Ok(None)),
        ("$.b.c", Always, Ok(None)),
        ("$.l.c", Always, Ok(None)),
        ("$.l[1]", Always, Err(JsonError::OutOfBounds)),
        ("$..b", Always, Err(JsonError::NotStatic)),
    ] {
        let (mut document, budget) = (value(before), &mut Budget::default());
        let written = edit::set(&mut document, &path(source), &0.into(), condition, budget);
        assert_eq!(written, expected.clone().map(|it| it.is_some()), "{source}");
        assert_eq!(text(&document), expected.ok().flatten().unwrap_or(before));
    }
}

#[test]
fn delete_counts_each_outermost_match_once() {
    let before = r#"{"a":{"a":1},"l":[0,{"a":2,"b":3,"c":4},2,3]}"#;
    for (source, count, after) in [
        ("$..a", 2, r#"{"l":[0,{"b":3,"c":4},2,3]}"#),
        (
            "$.l[0,2,0,-1]",
            3,
            r#"{"a":{"a":1},"l":[{"a":2,"b":3,"c":4}]}"#,
        ),
        (
            "$..[?(@==2||@==0)]",
            3,
            r#"{"a":{"a":1},"l":[{"b":3,"c":4},3]}"#,
        ),
        ("$.none", 0, before),
    ] {
        let mut document = value(before);
        let removed = edit::delete(&mut document, &path(source), &mut Budget::default());
        assert_eq!((removed, text(&document).as_str()), (Ok(count), after));
    }
}

#[test]
fn nested_matches_are_all_edited_although_their_parents_move_them() {
    let mut document = value("[[[],[1]],2]");
    let lengths = edit::each(
        &mut document,
        &path("$..*"),
        &mut Budget::default(),
        |found, budget| {
            let insert = |array| values::insert(array, Some(0), &vec![Value::Null; 1], budget);
            found.as_array_mut().map(insert).transpose()
        },
    );
    assert_eq!(lengths, Ok(vec![Some(3), None, Some(1), Some(2), None]));
    assert_eq!(text(&document), "[[null,[null],[null,1]],2]");
}

#[test]
fn merge_patches_objects_and_replaces_the_rest() {
    let mut document = value(r#"{"a":1,"b":{"c":2,"d":[3]},"e":4,"f":5}"#);
    let patch = value(r#"{"a":null,"b":{"d":[null],"x":null},"e":{"g":{"h":null}},"i":6}"#);
    let merged = edit::merge(&mut document, &path("$"), &patch, &mut Budget::default());
    assert_eq!(merged, Ok(true));
    let expected = r#"{"b":{"c":2,"d":[null]},"e":{"g":{}},"f":5,"i":6}"#;
    assert_eq!(text(&document), expected);
}

#[test]
fn arithmetic_is_exact_or_fails() {
    use Arithmetic::{Add, Multiply};
    for (left, operation, right, expected) in [
        ("9007199254740992", Add, "1", Ok("9007199254740993")),
        ("5.0", Add, "2", Ok("7.0")),
        ("2", Multiply, "2.5", Ok("5.0")),
        ("9223372036854775807", Add, "1", Err(JsonError::Overflow)),
        ("1e308", Multiply, "10", Err(JsonError::NotFinite)),
    ] {
        let [left, right] = [left, right].map(|it| value(it).as_number().unwrap().clone());
        let result = operation.apply(&left, &right).map(|it| text(&it.into()));
        assert_eq!(result, expected.map(str::to_owned));
    }
}

#[test]
fn array_operations_accept_any_index() {
    let budget = &mut Budget::default();
    let array = || value("[0,1,2,3.0]").as_array().unwrap().clone();
    for (range, expected) in [
        ((1, 2), "[1,2]"),
        ((-2, i64::MAX), "[2,3.0]"),
        ((i64::MIN, 0), "[0]"),
        ((2, 1), "[]"),
        ((4, 9), "[]"),
    ] {
        let mut trimmed = array();
        values::trim(&mut trimmed, range.0, range.1, budget).unwrap();
        assert_eq!(text(&trimmed.into()), expected, "{range:?}");
    }
    assert_eq!(
        values::pop(&mut array(), i64::MIN, budget),
        Ok(Some(0.into()))
    );
    assert_eq!(values::pop(&mut array(), 99, budget), Ok(Some(3.0.into())));
    assert_eq!(values::pop(&mut Vec::new(), 0, budget), Ok(None));
    for index in [5, -5, i64::MIN] {
        let inserted = values::insert(&mut array(), Some(index), &[], budget);
        assert_eq!(inserted, Err(JsonError::OutOfBounds));
    }
    for (wanted, range, expected) in [
        ("3.0", (0, 0), Some(3)),
        ("3", (0, 0), None),
        ("3.0", (0, -1), None),
        ("1", (-3, 2), Some(1)),
        ("1", (2, 0), None),
    ] {
        let found = values::position(&array(), &value(wanted), range.0, range.1, budget);
        assert_eq!(found, Ok(expected), "{wanted} {range:?}");
    }
}

#[test]
fn the_outline_accepts_exactly_the_compact_texts_that_parse() {
    let sound =
        r#"{"a":[-0.5e-3,10,1e308,true,false,null,{},[]],"\ud83d\ude00":"é\\\n_a_long_text"}"#;
    let mut texts = [nested(127), nested(128), "9".repeat(308), "9".repeat(309)]
        .map(Vec::from)
        .to_vec();
    for position in 0..sound.len() {
        let (head, tail) = sound.as_bytes().split_at(position);
        texts.extend([head.to_vec(), [head, &tail[1..]].concat()]);
        for byte in b"\0\x1f!\"#,-./09:E[\\]u{}\xff" {
            texts.extend([tail, &tail[1..]].map(|rest| [head, &[*byte], rest].concat()));
        }
    }
    for text in texts {
        let outline = Outline::scan(&text, 1, &mut Budget::default());
        assert_eq!(
            outline.is_some(),
            parse(&text).is_ok(),
            "{}",
            text.escape_ascii()
        );
    }
}

#[test]
fn a_plain_path_parses_only_what_its_command_needs() {
    let document = br#"{"a":{"l":[1,[2],3],"\u006e":4},"b":5}"#;
    let budget = &mut Budget::default();
    for (source, need, parsed) in [
        ("$.a.n", Need::Everything, r#"{"n":4}"#),
        ("$.a.l", Need::Shape, r#"{"l":[0]}"#),
        ("$.a.l", Need::Gap(None), "[]"),
        ("$.a.l", Need::Element(-2), "[[2]]"),
        ("$", Need::Member("b"), r#"{"b":5}"#),
    ] {
        let excerpt = Excerpt::open(document, &Outline::scan, &path(source), need, budget).unwrap();
        assert_eq!(text(&excerpt.value), parsed);
    }
    let pruned = parse_for(document, [path("$.a.l[*]")].iter(), budget).unwrap();
    assert_eq!(text(&pruned), r#"{"a":{"l":[1,[2],3]}}"#);
}

#[test]
fn a_delete_does_not_uncover_an_earlier_member_of_the_same_name() {
    let budget = &mut Budget::default();
    let mut part = Excerpt::open(
        br#"{"a":1,"a":2}"#,
        &Outline::scan,
        &path("a"),
        Need::Shape,
        budget,
    )
    .unwrap();
    assert_eq!(edit::delete(&mut part.value, &part.path, budget), Ok(1));
    assert_eq!(part.into_stored(budget), Ok(with_marker(b"{}")));
}
