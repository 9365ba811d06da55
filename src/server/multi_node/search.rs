//! The search commands, on one node as on a cluster (`docs/internals/search.md`).
//!
//! A query has five steps. `rounds` asks the nodes, which search and confirm. `collect` fetches the documents of the
//! page and checks them.

mod collect;
mod rounds;

use std::sync::Arc;
use std::time::Duration;

use self::collect::{Stop, collect};
use self::rounds::Rounds;
use super::{Subrequests, With, settings};
use crate::commands::{Command, SearchCall};
use crate::protocol::search::Findings;
use crate::resp::{Argv, OwnedArgv, Protocol, Value, append_request};
use crate::search::{Definition, Request, Schema, Statistics, write_info};
use crate::session::{Quorum, Reads};

/// A query waits this long for seats and indexes, unless its client has set a timeout. That covers a failover.
const DEFAULT_TIMEOUT_MS: u64 = 5_000;

/// The timeout for `TIMEOUT 0`, and the longest. The limits on a query's cost end it sooner.
const TIMEOUT_MAX_MS: u64 = 60_000;

/// The query for the next keys that `DROPINDEX DD` deletes. The oldest come first.
const NEXT_KEYS: &str = "FT.SEARCH index * NOCONTENT LIMIT 0 10000 TIMEOUT 0";

pub(super) async fn run(sub: &mut Subrequests<'_>, command: &Command, argv: Argv<'_>) -> Vec<u8> {
    let result = match SearchCall::parse(&sub.worker.node, sub.session, (command, argv)) {
        Ok(SearchCall::Create(definition)) => create(sub, definition).await,
        Ok(SearchCall::Query(schema, request)) => query(sub, &schema, &request).await,
        Ok(SearchCall::Describe(definition)) => Ok(describe(sub, &definition).await),
        Ok(SearchCall::Drop {
            definition,
            deletes_documents,
        }) => drop_index(sub, &definition, deletes_documents).await,
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| sub.reply(|reply| reply.error(&error)))
}

async fn create(sub: &mut Subrequests<'_>, definition: Definition) -> Result<Vec<u8>, String> {
    // An application that creates its index at each start gets the error that it expects, even in an outage.
    if sub
        .worker
        .node
        .search
        .definitions
        .catalog()
        .get(&definition.name)
        .is_none()
    {
        settings::require_quorum(sub).await?;
    }
    let ticket = sub.worker.node.create_index(definition)?;
    settings::await_change(sub, ticket).await?;
    Ok(b"+OK\r\n".to_vec())
}

async fn drop_index(
    sub: &mut Subrequests<'_>,
    definition: &Definition,
    deletes_documents: bool,
) -> Result<Vec<u8>, String> {
    settings::require_quorum(sub).await?;
    if deletes_documents {
        delete_documents(sub, &definition.schema).await?;
    }
    let ticket = sub.worker.node.drop_indexes(Some(&definition.name));
    settings::await_change(sub, ticket).await?;
    Ok(b"+OK\r\n".to_vec())
}

/// Deletes the documents that the index had at first. It ends even if other clients keep adding some.
async fn delete_documents(sub: &mut Subrequests<'_>, schema: &Arc<Schema>) -> Result<(), String> {
    let words = OwnedArgv::from_words(NEXT_KEYS.split(' ').map(str::as_bytes));
    let request = Arc::new(Request::search(words.argv(), schema).map_err(|it| it.to_string())?);
    let quorum = Quorum {
        reads: Some(Reads::Strict),
        ..sub.session.quorum
    };
    let sub = &mut sub.with([With::Protocol(Protocol::Resp2), With::Quorum(quorum)]);
    let (mut first_total, mut deleted) = (None, 0);
    loop {
        let page = Value::parse_all(&query(sub, schema, &request).await?).next();
        let (total, keys) = match page.as_ref().and_then(Value::as_array) {
            Some([Value::Integer(total), keys @ ..]) => (*total, keys),
            _ => return Err("ERR the keys of the index could not be listed".to_owned()),
        };
        let mut requests = Vec::new();
        for key in keys.iter().filter_map(Value::as_bulk) {
            append_request(&mut requests, [b"DEL", key].into_iter());
        }
        let replies = sub.values(requests).await;
        if let Some(Value::Error(error)) = replies.iter().find(|it| it.code().is_some()) {
            return Err(error.clone());
        }
        if replies.len() < keys.len() {
            return Err(collect::CLIENT_LEFT.to_owned());
        }
        deleted += keys.len() as i64;
        if keys.is_empty() || deleted >= *first_total.get_or_insert(total) {
            return Ok(());
        }
    }
}

async fn query(
    sub: &mut Subrequests<'_>,
    schema: &Arc<Schema>,
    request: &Arc<Request>,
) -> Result<Vec<u8>, String> {
    let timeout_ms = match request.timeout_ms().or(sub.session.quorum.timeout_ms) {
        None => DEFAULT_TIMEOUT_MS,
        Some(0) => TIMEOUT_MAX_MS,
        Some(ms) => ms.min(TIMEOUT_MAX_MS),
    };
    let mut rounds = Rounds::new(sub, schema, Duration::from_millis(timeout_ms));
    loop {
        let found = rounds.search(request.encoded()).await?;
        match collect(sub, (schema, request), found, rounds.deadline).await {
            Ok(reply) => return Ok(reply),
            Err(Stop::Failed(error)) => return Err(error),
            Err(Stop::Retry(error)) => rounds.pause(error).await?,
        }
    }
}

/// FT.INFO. Clients test with it whether an index exists, so it never fails.
async fn describe(sub: &mut Subrequests<'_>, definition: &Definition) -> Vec<u8> {
    let timeout = sub.deadline() - sub.now();
    let (findings, progress) = Rounds::new(sub, &definition.schema, timeout).count().await;
    let mut all = Statistics::default();
    for one in findings {
        if let Findings::Statistics {
            documents,
            failures,
            last_failure,
            words,
            memory_bytes,
        } = one
        {
            all.documents += documents;
            all.failures += failures;
            all.last_failure = last_failure
                .map(|(key, reason)| (key.into(), reason))
                .or(all.last_failure);
            // These two describe a node's whole index.
            all.words = all.words.max(words);
            all.memory_bytes = all.memory_bytes.max(memory_bytes as usize);
        }
    }
    sub.reply(|reply| write_info(reply, definition, &all, progress))
}
