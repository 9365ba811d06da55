//! Users in a backup. Each is one entry: the words of the ACL SETUSER that creates it.

use crate::cli::client::Client;
use crate::resp::Value;
use crate::types::ColdSort as _;

/// The first words of a user's entry.
pub(super) const BEGINS: [&[u8]; 2] = [b"ACL", b"SETUSER"];

const DEFAULT: &[u8] = b"default";

/// The entry of a default user that nobody has changed.
const UNCHANGED: &[u8] = b"ACL SETUSER default on ~* &* +@all";

/// The entries for a reply of ACL LIST. They omit the default user's password, which belongs to each deployment.
pub(super) fn entries(list: &Value) -> Vec<Vec<&[u8]>> {
    let Value::Array(lines) = list else {
        return Vec::new();
    };
    let entries = lines.iter().filter_map(|line| {
        let Value::Bulk(line) = line else {
            return None;
        };
        let words = line.split(|byte| *byte == b' ').skip(1);
        let mut entry: Vec<&[u8]> = BEGINS.into_iter().chain(words).collect();
        if entry.get(2) == Some(&DEFAULT) {
            let words = entry.len();
            entry.retain(|word| *word != b"nopass" && !word.starts_with(b"#"));
            if entry.len() == words {
                // No password is valid, and a restore must not undo that.
                entry.insert(3, b"resetpass");
            }
        }
        Some(entry)
    });
    entries.filter(|it| it.join(&b' ') != UNCHANGED).collect()
}

/// Creates the users that the cluster lacks, and returns their number. Creates none in the cluster that the backup came
/// from, because a user that is missing there has been deleted.
pub(super) fn restore(
    client: &mut Client,
    source: Option<&String>,
    saved: &[Vec<Vec<u8>>],
) -> anyhow::Result<u64> {
    if saved.is_empty() {
        return Ok(0);
    }
    let status = client.ask(&["RING", "STATUS"])?;
    if status.field("cluster").map(Value::plain).as_ref() == source {
        return Ok(0);
    }
    let list = client.ask(&["ACL", "LIST"])?;
    let held = entries(&list);
    let mut missing: Vec<Vec<&[u8]>> = saved
        .iter()
        .map(|entry| entry.iter().map(Vec::as_slice).collect())
        .collect();
    missing.retain(|entry| !held.iter().any(|held| held.get(2) == entry.get(2)));
    // The default user goes last, because it may be the one that is restoring.
    missing.cold_sort_by_key(|entry| entry.get(2) == Some(&DEFAULT));
    for entry in &mut missing {
        if entry.get(2) == Some(&DEFAULT) {
            entry.insert(3, b"resetkeys");
        }
        client.ask(entry)?;
    }
    Ok(missing.len() as u64)
}
