//! The command table is the only list of commands, so no other code may compare a command's name with a literal.

use super::{code, is_test_file, sources};

const NAMES: [&str; 3] = ["spec.name", "full_name", ".container"];

/// Does a comparison with a literal surround a name? The texts have no white space.
fn is_compared(before: &str, after: &str) -> bool {
    let after = after
        .trim_start_matches(".as_str()")
        .trim_start_matches(".as_bytes()");
    let before = before.trim_end_matches(|c: char| c.is_alphanumeric() || "_.&*".contains(c));
    let operators = [
        "==",
        "!=",
        "{",
        ".starts_with(",
        ".ends_with(",
        ".eq_ignore_ascii_case(",
    ];
    let mut operands = operators.iter().filter_map(|it| after.strip_prefix(it));
    let is_literal = |text: &str| {
        ["\"", "'", "b\"", "Some(\""]
            .iter()
            .any(|it| text.starts_with(it))
    };
    operands.any(is_literal)
        || ["matches!(", ".contains(", "\"==", "\"!="]
            .iter()
            .any(|it| before.ends_with(it))
}

/// The numbers of the lines that compare a name, directly or through a variable in the same function.
fn comparisons(text: &str) -> Vec<usize> {
    let lines: Vec<(usize, &str)> = code(text).collect();
    let squeezed = |at: usize| {
        lines
            .get(at)
            .map_or(String::new(), |it| it.1.replace(' ', ""))
    };
    let (mut names, mut found) = (NAMES.to_vec(), Vec::new());
    for (index, (number, line)) in lines.iter().enumerate() {
        if line.contains("fn ") {
            names.truncate(NAMES.len());
        }
        let mut uses = names.iter().flat_map(|name| line.match_indices(name));
        if uses.any(|(at, name)| {
            let before = squeezed(index.wrapping_sub(1)) + &line[..at].replace(' ', "");
            let after = line[at + name.len()..].replace(' ', "") + &squeezed(index + 1);
            is_compared(&before, &after)
        }) {
            found.push(*number);
        }
        if let Some((variable, value)) = line
            .trim()
            .strip_prefix("let ")
            .and_then(|it| it.split_once(" = "))
            && NAMES.iter().any(|name| value.contains(name))
        {
            names.extend(variable.trim_matches(['(', ')']).split(", "));
        }
    }
    found
}

#[test]
fn no_code_branches_on_a_command_name() {
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        // `key_by_key` serves a frozen set of commands where no transaction can run.
        if !is_test_file(&path) && !path.iter().any(|part| part == "key_by_key") {
            wrong.extend(
                comparisons(&text)
                    .iter()
                    .map(|line| format!("{}:{line}", path.display())),
            );
        }
    }
    assert!(
        wrong.is_empty(),
        "give the command a `Plan` or a `Trait` in its table:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn comparisons_of_names_are_found() {
    for text in [
        "command.spec.name == \"get\"",
        "\"get\" != command.spec.name",
        "command.container == Some(\"ring\")",
        "match command.full_name.as_str() {\n    \"get\" => 1,",
        "matches!(\n    command.spec.name,\n    \"get\" | \"set\"\n)",
        "NAMES.contains(&command.spec.name)",
        "command.full_name.starts_with('x')",
        "let name = command.spec.name;\nif name == \"get\" {",
    ] {
        assert_eq!(comparisons(text).len(), 1, "{text}");
    }
    assert!(comparisons("it.full_name == wanted").is_empty());
    assert!(comparisons("let name = it.spec.name;\nfn other() {\nname == \"a\"").is_empty());
}
