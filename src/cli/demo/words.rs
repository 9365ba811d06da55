//! Parses demo input: splits scripts into commands, and commands into words with redis-cli's quotes.

/// Splits a script at newlines and unquoted semicolons. Skips empty lines and those that begin with `#`.
pub(super) fn commands(script: &str) -> Vec<String> {
    let mut all = Vec::new();
    for line in script
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
    {
        let (mut one, mut quote) = (String::new(), None);
        for character in line.chars() {
            match (character, quote) {
                (';', None) => all.push(std::mem::take(&mut one)),
                ('"' | '\'', None) => {
                    quote = Some(character);
                    one.push(character);
                }
                (character, Some(open)) if character == open => {
                    quote = None;
                    one.push(character);
                }
                (character, _) => one.push(character),
            }
        }
        all.push(one);
    }
    all.retain(|one| !one.trim().is_empty());
    all.iter().map(|one| one.trim().to_owned()).collect()
}

/// The words of a command. An open quote ends with the line.
pub(super) fn words(line: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in line.chars() {
        match (character, quote) {
            ('"' | '\'', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (character, Some(open)) if character == open => quote = None,
            (character, None) if character.is_whitespace() => all.extend(word.take()),
            (character, _) => word.get_or_insert_default().push(character),
        }
    }
    all.extend(word);
    all
}

/// Parses groups of nodes, such as `1,2 | 3`. Returns `None` if the text is invalid.
pub(super) fn groups(text: &str) -> Option<Vec<Vec<usize>>> {
    let group = |part: &str| -> Option<Vec<usize>> {
        part.split([',', ' '])
            .filter(|number| !number.is_empty())
            .map(|number| number.parse().ok())
            .collect()
    };
    text.split('|').map(group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_cut_at_lines_and_semicolons_outside_quotes() {
        let script = "# a comment\nSET a \"1;2\"; GET a\n\n\\partition 1,2 | 3\n";
        assert_eq!(
            commands(script),
            ["SET a \"1;2\"", "GET a", "\\partition 1,2 | 3"]
        );
    }

    #[test]
    fn words_may_be_quoted_and_empty() {
        assert_eq!(words("PUTCTX k \"\" 'a b'c"), ["PUTCTX", "k", "", "a bc"]);
        assert_eq!(words("  "), [""; 0]);
    }

    #[test]
    fn groups_are_lists_of_numbers() {
        assert_eq!(groups("1,2 | 3"), Some(vec![vec![1, 2], vec![3]]));
        assert_eq!(groups("1 2|x"), None);
    }
}
