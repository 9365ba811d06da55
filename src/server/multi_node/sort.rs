//! SORT with BY or GET patterns, without a transaction: on a single node whose keys are cold, or during an upgrade.
//!
//! It reads the elements, and then the keys that they name, each at its own moment. STORE replaces the destination.

use super::per_key::distinct;
use super::{Subrequests, error, unexpected};
use crate::commands::Command;
use crate::commands::sort::{Budget, Name, Sort, Text, names_others, words_to_store};
use crate::resp::{Argv, ErrorCode, Value, request};

/// Runs the SORT. `None`: the request is not a valid SORT whose patterns name other keys.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    command: &'static Command,
    argv: Argv<'_>,
) -> Option<Value> {
    if !names_others(command, argv) {
        return None;
    }
    let sort = Sort::read(argv, command.write).ok()?;
    Some(sorted(sub, sort).await.unwrap_or_else(|refused| refused))
}

async fn sorted(sub: &mut Subrequests<'_>, mut sort: Sort<'_>) -> Result<Value, Value> {
    let (key, cut) = (sort.key, sort.take_cut());
    let words = [&b"SORT_RO"[..], key, b"BY", b"nosort"].into_iter();
    let words: Vec<&[u8]> = words.chain(cut.iter().map(String::as_bytes)).collect();
    let requests = [request(&[b"TYPE", key]), request(&words)].concat();
    let replies = sub.values(requests).await;
    let Ok([kind, elements]) = <[Value; 2]>::try_from(replies) else {
        return Err(unexpected());
    };
    let Value::Array(elements) = elements else {
        return Err(elements);
    };
    let elements = elements.into_iter().map(|element| match element {
        Value::Bulk(element) => Ok(Text::from(element)),
        _ => Err(unexpected()),
    });
    let elements = elements.collect::<Result<Vec<_>, _>>()?;
    let weights = elements.iter().filter_map(|element| sort.weight(element));
    let weights = look_up(sub, weights, &elements).await?;
    let is_set = kind == Value::Simple("set".into());
    let elements = sort.order(elements, weights, is_set).map_err(error)?;
    sort.check_count(&elements).map_err(error)?;
    let names = elements.iter().flat_map(|element| sort.values(element));
    let shown = look_up(sub, names, &elements).await?;
    let Some(destination) = sort.store else {
        let shown = shown
            .into_iter()
            .map(|value| value.map_or(Value::Null, |text| Value::Bulk(text.into())));
        return Ok(Value::Array(shown.collect()));
    };
    let words = words_to_store(destination, &shown);
    let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
    match sub.call(&words).await {
        refused @ Value::Error(_) => Err(refused),
        _ => Ok(Value::Integer(shown.len() as i64)),
    }
}

/// Reads the named values. A key of another type counts as missing.
async fn look_up<'n>(
    sub: &mut Subrequests<'_>,
    names: impl Iterator<Item = Name<'n>> + Clone,
    elements: &[Text],
) -> Result<Vec<Option<Text>>, Value> {
    let mut budget = Budget::new(elements);
    let fits = names.clone().try_for_each(|name| budget.take_name(&name));
    fits.map_err(error)?;
    // A repeated name is read once, so that the total is known before its value is repeated.
    let (names, order) = distinct(names);
    let values = read_names(sub, names).await?;
    let values = || order.iter().filter_map(|index| values.get(*index));
    let mut budget = Budget::new(elements);
    let fits = values().try_for_each(|value| budget.take(value.as_deref().map_or(0, <[u8]>::len)));
    fits.map_err(error)?;
    Ok(values().cloned().collect())
}

async fn read_names(
    sub: &mut Subrequests<'_>,
    names: Vec<Name<'_>>,
) -> Result<Vec<Option<Text>>, Value> {
    let requests = names.iter().filter_map(|name| match name {
        Name::Itself(_) | Name::Nothing => None,
        Name::String(key) => Some(request(&[b"GET", key])),
        Name::Field(key, field) => Some(request(&[b"HGET", key, field])),
    });
    let replies = sub.values(requests.flatten().collect()).await;
    let mut replies = replies.into_iter();
    let found = names.into_iter().map(|name| match name {
        Name::Itself(element) => Ok(Some(element.into())),
        Name::Nothing => Ok(None),
        Name::String(_) | Name::Field(..) => match replies.next() {
            Some(Value::Bulk(value)) => Ok(Some(value.into())),
            Some(Value::Null) => Ok(None),
            Some(reply) if reply.code() == Some(ErrorCode::WrongType) => Ok(None),
            other => Err(other.unwrap_or_else(unexpected)),
        },
    });
    found.collect()
}
