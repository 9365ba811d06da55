//! The form that resolves siblings. It writes with the context that the page showed, so a newer version stays.

use axum::http::StatusCode;

use super::client::Client;
use super::failure::Failure;
use super::params::{Params, url};
use super::{key, text};
use crate::json;

/// Writes, and returns the URL of the page to show next.
pub(super) async fn resolve(
    client: &mut Client,
    query: &Params,
    form: &Params,
) -> Result<String, Failure> {
    let (key, db) = (query.required("key")?, query.number("db")?);
    let context = form.required("context")?;
    if context.is_empty() {
        return Err(Failure::bad_request("An empty context resolves nothing."));
    }
    client.select(db).await?;
    if let Some(dot) = form.get("keep") {
        keep(client, key, context, dot).await?;
    } else {
        let mut value = text::from_form(form.required("value")?, form.get("escapes").is_some())?;
        if form.get("document").is_some() {
            let stored = json::parse(&value).and_then(|it| json::to_stored(&it));
            value = stored.map_err(|error| {
                Failure::bad_request(format!(
                    "The merged value is no JSON document. Nothing was written. {error}"
                ))
            })?;
        }
        client
            .call("PUTCTX", &[key, context, &value, b"KEEPTTL"])
            .await?;
    }
    Ok(format!("{}&written", url("/key?key=", key, db)))
}

/// Writes one sibling again, with its TTL. Its bytes come from the store and never pass through the browser.
async fn keep(client: &mut Client, key: &[u8], context: &[u8], dot: &[u8]) -> Result<(), Failure> {
    let entries = key::read(client, key).await?.entries;
    let Some(kept) = entries
        .iter()
        .find(|it| it.is_string() && it.dot.as_bytes() == dot)
    else {
        let error =
            "That version has been replaced since the page was loaded. Nothing was written.";
        return Err(Failure::new(StatusCode::CONFLICT, error));
    };
    let ttl = kept.ttl.to_string();
    let (command, args): (&str, Vec<&[u8]>) = match kept.value.as_deref() {
        None => ("DELCTX", vec![key, context]),
        Some(value) if kept.ttl > 0 => ("PUTCTX", vec![key, context, value, b"PX", ttl.as_bytes()]),
        Some(value) => ("PUTCTX", vec![key, context, value]),
    };
    client.call(command, &args).await.map(drop)
}
