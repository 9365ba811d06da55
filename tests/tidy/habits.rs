//! Keeps three habits out of `src`: tuples that a signature takes apart, slices that hide a wrong offset, and a
//! `select!` that polls in a random order.

use super::{code, is_test_file, sources};

/// The code outside tests without white space, so that line breaks do not matter. `fn` keeps the space after it.
fn squeeze(text: &str) -> String {
    let words = code(text).flat_map(|(_, line)| line.split_whitespace());
    words
        .map(|it| if it == "fn" { "fn " } else { it })
        .collect()
}

/// Splits the text after an opening parenthesis at the matching closing one.
fn split_at_close(text: &str) -> Option<(&str, &str)> {
    let mut depth = 1;
    text.split_once(|it| {
        depth += i32::from(it == '(') - i32::from(it == ')');
        depth == 0
    })
}

/// The signatures in which a closing parenthesis is followed by a type. `Name(field): Name` is no tuple.
fn tuple_parameters(code: &str) -> Vec<&str> {
    let has_tuple = |signature: &&str| {
        signature.match_indices('(').any(|(at, _)| {
            signature[..at].ends_with(['(', ',', '&', '@'])
                && split_at_close(&signature[at + 1..]).is_some_and(|it| it.1.starts_with(':'))
        })
    };
    let functions = code.split("fn ").skip(1);
    functions
        .filter_map(|it| it.split('{').next())
        .filter(has_tuple)
        .collect()
}

/// The ranges for which a slice reads as empty if they are out of bounds.
fn hidden_offsets(code: &str) -> Vec<&str> {
    const EMPTY: [&str; 5] = [
        ".unwrap_or_default()",
        ".unwrap_or(&[])",
        ".unwrap_or(b\"\")",
        ".unwrap_or(\"\")",
        ".into_iter().flatten()",
    ];
    let mut found = Vec::new();
    for method in [".get(", ".get_mut(", ".split_at_checked("] {
        let calls = code.match_indices(method);
        for (argument, rest) in
            calls.filter_map(|(at, _)| split_at_close(&code[at + method.len()..]))
        {
            let is_range =
                method.contains("split") || argument.contains("..") || argument.contains("range");
            if is_range && EMPTY.iter().any(|it| rest.starts_with(it)) {
                found.push(argument);
            }
        }
    }
    found
}

/// The start of each `select!` that lacks `biased`.
fn unbiased_selects(code: &str) -> Vec<&str> {
    let selects = code.split("select!{").skip(1);
    selects
        .filter(|it| !it.starts_with("biased;"))
        .filter_map(|it| it.split("=>").next())
        .collect()
}

fn assert_absent(find: fn(&str) -> Vec<&str>, advice: &str) {
    let mut wrong = Vec::new();
    for (path, text) in sources().iter().filter(|it| !is_test_file(&it.0)) {
        for found in find(&squeeze(text)) {
            wrong.push(format!("{}: {found}", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{advice}:\n{}", wrong.join("\n"));
}

#[test]
fn no_signature_takes_a_tuple_apart() {
    assert_absent(tuple_parameters, "take plain parameters, or a struct");
}

#[test]
fn no_slice_hides_a_wrong_offset() {
    assert_absent(
        hidden_offsets,
        "return an error for a range from input, and assert any other",
    );
}

#[test]
fn both_habits_are_found() {
    for (text, expected) in [
        ("fn f((a, b): (u8, u8)) {}", 1),
        ("fn f(\n    &self,\n    all @ (a, _): Pair,\n) {}", 1),
        (
            "fn f(pair: (u8, u8), Busy(age): Busy) { |(a, b): Pair| a }",
            0,
        ),
        (
            "bytes\n    .get(at.min(end)..)\n    .unwrap_or_default()",
            1,
        ),
        ("bytes.get(range).unwrap_or(&[])", 1),
        ("bytes.split_at_checked(1).unwrap_or_default()", 1),
        ("bytes.get(..limit).unwrap_or(bytes)", 0),
        ("argv.get(1).unwrap_or_default()", 0),
    ] {
        let code = squeeze(text);
        let found = tuple_parameters(&code).len() + hidden_offsets(&code).len();
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn every_select_is_biased() {
    assert_eq!(unbiased_selects("select!{a=b=>{}}"), ["a=b"]);
    assert_absent(
        unbiased_selects,
        "add `biased;`, or a seed of the simulator does not repeat its run",
    );
}
