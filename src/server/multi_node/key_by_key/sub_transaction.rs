//! The single-key transactions from which a multi-node command is built.

use super::gather::Failed;
use super::{Subrequests, With, error, unexpected, without_errors};
use crate::resp::{Protocol, Value, request};
use crate::session::{Session, Watched};
use crate::types::Database;

/// Commands on one key that run between MULTI and EXEC, with a WATCH of their own.
pub(super) struct SubTransaction {
    pub(super) database: Database,
    pub(super) commands: Vec<Vec<u8>>,
    pub(super) watched: Option<Watched>,
}

/// Unwraps an EXECABORT, because the client has sent no EXEC.
fn cause(reply: Value) -> Value {
    const ABORTED: &str = "EXECABORT Transaction discarded because of: ";
    match reply {
        Value::Error(text) => error(text.trim_start_matches(ABORTED)),
        other => other,
    }
}

/// The results of a transaction's commands, given all replies from MULTI to EXEC.
fn answers(replies: Vec<Value>) -> Result<Vec<Value>, Failed> {
    match without_errors(replies).map_err(cause)?.pop() {
        Some(Value::Null) => Err(Failed::Conflict),
        Some(Value::Array(results)) => Ok(without_errors(results)?),
        _ => Err(unexpected().into()),
    }
}

/// Runs one transaction, and returns the results of its commands.
pub(super) async fn exec_one(
    sub: &mut Subrequests<'_>,
    one: SubTransaction,
) -> Result<Vec<Value>, Failed> {
    let ran = exec_all(sub, vec![one]).await.pop();
    ran.unwrap_or_else(|| Err(unexpected().into()))
}

/// Runs independent transactions. All start before any is awaited.
pub(super) async fn exec_all(
    sub: &mut Subrequests<'_>,
    all: Vec<SubTransaction>,
) -> Vec<Result<Vec<Value>, Failed>> {
    // MULTI and EXEC are answered, too.
    let replies = all.iter().map(|one| one.commands.len() + 2);
    let replies: Vec<usize> = replies.collect();
    let database = With::Database(sub.session.database);
    // The client's own WATCH does not apply to these EXECs.
    let watched = With::Watched(Vec::new());
    let mut sub = sub.with([database, watched, With::Protocol(Protocol::Resp2)]);
    let mut all = all.into_iter();
    let mut next = |session: &mut Session, input: &mut Vec<u8>| {
        let Some(one) = all.next() else {
            return false;
        };
        session.database = one.database;
        session.watched = one.watched.into_iter().collect();
        input.extend(request(&[b"MULTI"]));
        for command in &one.commands {
            input.extend_from_slice(command);
        }
        input.extend(request(&[b"EXEC"]));
        true
    };
    let mut first = Vec::new();
    next(sub.session, &mut first);
    let output = sub.run_each(first, next).await;
    // A request that is too long to parse leaves its MULTI open.
    sub.session.queue = None;
    let mut values = Value::parse_all(&output);
    let each = replies.into_iter();
    each.map(|replies| answers(values.by_ref().take(replies).collect()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::connection::tests::{connected, run};

    #[test]
    fn an_unparsable_request_leaves_no_multi_open() {
        run(async {
            let (mut connection, _client) = connected().await;
            let unreadable = SubTransaction {
                database: Database(0),
                commands: vec![b"*1\r\n$-7\r\n".to_vec()],
                watched: None,
            };
            let sub = &mut connection.subrequests();
            let values = exec_one(sub, unreadable).await;
            assert!(matches!(values, Err(Failed::Error(Value::Error(_)))));
            assert!(sub.session.queue.is_none());
        });
    }

    #[test]
    fn the_client_gets_the_cause_of_an_abort() {
        let aborted = error("EXECABORT Transaction discarded because of: OOM no room");
        assert_eq!(cause(aborted), error("OOM no room"));
        let other = error("TRYAGAIN later");
        assert_eq!(cause(other.clone()), other);
    }
}
