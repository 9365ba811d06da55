//! Redis's error texts for invalid CONFIG SET values, which tools match on. They are derived from the settings table,
//! so that the allowed values are listed only once.

use crate::config::settings::Setting;
use crate::resp::number::parse_i64;

/// Explains why `setting` rejected a value. Uses Redis's text if `name` is a Redis alias and such a text exists, and
/// the table's description otherwise.
pub(super) fn reason(setting: &Setting, name: &str, value: &str) -> String {
    let mut names = setting.aliases.iter();
    let is_redis_name = names.any(|alias| alias.eq_ignore_ascii_case(name));
    let told = is_redis_name.then(|| in_redis_words(setting.allowed, value));
    told.flatten()
        .unwrap_or_else(|| format!("must be {}", setting.allowed))
}

fn in_redis_words(allowed: &str, value: &str) -> Option<String> {
    if let Some(bounds) = allowed.strip_prefix("a whole number") {
        if parse_i64(value.as_bytes()).is_none() {
            return Some("argument couldn't be parsed into an integer".to_owned());
        }
        let (least, greatest) = match bounds.strip_suffix(" or greater") {
            Some(least) => (least.strip_prefix(", ")?, "9223372036854775807"),
            None => bounds.strip_prefix(" from ")?.split_once(" to ")?,
        };
        return Some(format!(
            "argument must be between {least} and {greatest} inclusive"
        ));
    }
    if let Some(words) = allowed.strip_prefix("one of ") {
        return Some(format!("argument(s) must be one of the following: {words}"));
    }
    if allowed.starts_with("true or false") {
        return Some("argument must be 'yes' or 'no'".to_owned());
    }
    if allowed.starts_with("letters from") {
        return Some("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned());
    }
    let is_memory = allowed.starts_with("a number of bytes");
    is_memory.then(|| "argument must be a memory value".to_owned())
}
