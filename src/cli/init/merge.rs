//! A three-way merge of lines. An update uses it to change a machine's file, and to keep the edits made there.
//!
//! Unlike diff3, it accepts changes on neighbouring lines, because each line of these files stands alone.

use anyhow::ensure;

/// What a version has done at one line of the base, or at its end.
#[derive(Clone, Default)]
struct Edit<'t> {
    /// The lines before it, or in its place.
    inserted: Vec<&'t str>,
    is_deleted: bool,
}

/// The edits that keep a longest common subsequence.
#[expect(
    clippy::indexing_slicing,
    reason = "both tables have an entry for each line, and one for the end"
)]
fn edits<'t>(base: &[&str], text: &'t str) -> Vec<Edit<'t>> {
    let lines: Vec<&str> = text.lines().collect();
    let mut common = vec![vec![0_u32; lines.len() + 1]; base.len() + 1];
    for (old, old_line) in base.iter().enumerate().rev() {
        for (new, line) in lines.iter().enumerate().rev() {
            let matched = common[old + 1][new + 1] + u32::from(line == old_line);
            common[old][new] = matched.max(common[old + 1][new]).max(common[old][new + 1]);
        }
    }
    let (mut edits, mut old, mut new) = (vec![Edit::default(); base.len() + 1], 0, 0);
    while old < base.len() || new < lines.len() {
        if base.get(old) == lines.get(new) {
            (old, new) = (old + 1, new + 1);
        } else if new < lines.len() && common[old][new + 1] == common[old][new] {
            edits[old].inserted.push(lines[new]);
            new += 1;
        } else {
            edits[old].is_deleted = true;
            old += 1;
        }
    }
    edits
}

/// Makes the change from `before` to `after` in `current`. Repeating that changes nothing. An error quotes no line,
/// because lines hold secrets.
pub(super) fn merge(before: &str, after: &str, current: &str) -> anyhow::Result<String> {
    let base: Vec<&str> = before.lines().collect();
    let (ours, theirs) = (edits(&base, after), edits(&base, current));
    let count = |text: &str, line: &str| text.lines().filter(|it| *it == line).count();
    let (mut merged, mut is_pending) = (Vec::new(), false);
    for (index, (ours, theirs)) in ours.iter().zip(&theirs).enumerate() {
        merged.extend(&theirs.inserted);
        let is_missing =
            |line: &&&str| line.is_empty() || count(current, line) < count(after, line);
        let missing: Vec<&str> = ours.inserted.iter().filter(is_missing).copied().collect();
        if missing.iter().any(|it| !it.is_empty()) {
            merged.extend(missing);
            is_pending = true;
        }
        // The new lines replace the whole run of deleted lines that starts here.
        is_pending &= ours.is_deleted;
        ensure!(
            !(is_pending && theirs.is_deleted),
            "both the update and the machine have changed line {}",
            index + 1
        );
        merged.extend(
            base.get(index)
                .filter(|_| !ours.is_deleted && !theirs.is_deleted),
        );
    }
    Ok(merged
        .iter()
        .flat_map(|line: &&str| [*line, "\n"])
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_changes_are_kept_once_or_the_merge_fails() {
        let text = |letters: &str| {
            letters
                .chars()
                .flat_map(|it| [it, '\n'])
                .collect::<String>()
        };
        for (after, current, expected) in [
            ("aXc", "abc", Some("aXc")),
            ("aXc", "aYbZc", Some("aYXZc")),
            ("aXc", "abY", Some("aXY")),
            ("abcX", "abcY", Some("abcYX")),
            ("aXbXc", "Yabc", Some("YaXbXc")),
            ("ac", "abYc", Some("aYc")),
            ("aXc", "aYc", None),
            ("aXY", "abZ", None),
        ] {
            let merged = |current| merge(&text("abc"), &text(after), &text(current)).ok();
            assert_eq!(merged(current), expected.map(text), "{after} {current}");
            assert_eq!(
                expected.and_then(merged),
                expected.map(text),
                "{after} again"
            );
        }
    }
}
