//! Splits MGET, MSET, DEL and similar commands into one command per key.
//!
//! Commands that concern several nodes. One on many keys becomes one for each key, all of them started
//! before any is waited for; their replies make the command's own.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::listing::Listing;
use super::replies::error;
use crate::commands::dispatch::Ended;
use crate::commands::{
    Command, CommandError, Flag, Registry, SWAPDB_ON_CLUSTER, Wait, answer_at_once, end_caching,
    report_end, report_start, resolve, show, track_request,
};
use crate::membership::Capability;
use crate::resp::{Reply, RequestReader, line_number, reply_length, split_line};
use crate::server::connection::await_quorum::request_of;
use crate::server::connection::blocking::{is_refusal, is_wrong_type};
use crate::server::connection::timings::first_request;
use crate::server::connection::{Connection, Step};
use crate::session::{ReplyMode, Session};

/// How the replies for single keys become the whole command's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Join {
    /// An array of the elements of arrays.
    Concat,
    /// A sum of integers.
    Sum,
    /// OK when all are.
    Ok,
}

/// A write of several keys was refused for some of them only: that it was refused would be as wrong as that it
/// was done.
pub(super) const IN_PART: &str =
    "NOQUORUM W=1 not met (acked 0); some of the keys may have been written";

fn join_of(command: &Command) -> Option<(Join, usize)> {
    Some(match command.full_name.as_str() {
        "mget" | "mgetversions" => (Join::Concat, 1),
        "del" | "unlink" | "exists" | "touch" => (Join::Sum, 1),
        "mset" => (Join::Ok, 2),
        _ => return None,
    })
}

impl Connection {
    /// Runs the next request, which concerns several nodes. `is_new`: dispatch has not run or reported it.
    pub(in crate::server::connection) async fn split(&mut self, is_new: bool) {
        let Some((argv, consumed)) = self.input.get(self.executed..).and_then(first_request) else {
            return;
        };
        let worker = Rc::clone(&self.worker);
        let began = worker.node.clock.now();
        let command = resolve(argv.argv()).filter(|_| is_new && !self.session.is_reported);
        let timing = command.map(|command| report_start(&worker.stats, &self.session, command));
        // Dispatch has counted a command that blocks on a single node, and has left its report to the end.
        let timing = timing.or_else(|| self.session.timing.take());
        track_request(&worker.node, &self.session, argv.argv());
        // MONITOR shows an EXEC after its commands, and a script before its calls.
        let is_exec = self.session.queue.is_some();
        if let Some(command) = command.filter(|_| !is_exec) {
            show(&worker.node, &self.session, command, argv.argv());
        }
        let words: Vec<Box<[u8]>> = argv.argv().iter().map(Box::from).collect();
        // QUORUM ONCE governs every part; CLIENT REPLY OFF and SKIP the whole.
        let once = self.session.quorum_once.take();
        let quorum = once.map(|once| std::mem::replace(&mut self.session.quorum, once));
        let mode = std::mem::take(&mut self.session.reply_mode);
        self.executed += consumed;
        let joined = self.whole(&words).await;
        end_caching(&self.session, argv.argv());
        if let Some(mut timing) = timing {
            if let Some(command) = command.filter(|_| is_exec) {
                show(&worker.node, &self.session, command, argv.argv());
            }
            // As in Redis, the time that a client is blocked does not count.
            if command.is_some_and(|command| !command.waits) {
                timing.nanos = (worker.node.clock.now() - began).as_nanos() as u64;
            }
            timing.replied(&joined);
            report_end(
                (&worker.node, &worker.stats),
                &self.session,
                &timing,
                || Some(argv),
            );
        }
        if let Some(quorum) = quorum {
            self.session.quorum = quorum;
        }
        // An EXEC may have run CLIENT REPLY OFF.
        if self.session.reply_mode == ReplyMode::On {
            self.session.reply_mode = mode;
        }
        let start = self.output.len();
        self.output.extend_from_slice(&joined);
        self.session.settle_reply(start, &mut self.output);
    }

    /// Runs a request that concerns several nodes. Its parts are not reported.
    pub(in crate::server::connection) async fn whole(&mut self, words: &[Box<[u8]>]) -> Vec<u8> {
        let is_reported = std::mem::replace(&mut self.session.is_reported, true);
        let timings = std::mem::take(&mut self.timings);
        let reply = self.in_parts(words).await;
        (self.session.is_reported, self.timings) = (is_reported, timings);
        reply
    }

    async fn in_parts(&mut self, words: &[Box<[u8]>]) -> Vec<u8> {
        let registry = Registry::get();
        let found = words.first().and_then(|name| registry.find(name));
        let sub = found.zip(words.get(1));
        let sub = sub.and_then(|(command, word)| registry.find_subcommand(command, word));
        let Some(command) = sub.or(found) else {
            return Vec::new();
        };
        if let Some((join, step)) = join_of(command) {
            return self.each(command, words, (join, step)).await;
        }
        if command.waits && self.session.may_wait() {
            return self.block(command, words).await;
        }
        let told = match command.full_name.as_str() {
            "scan" => self.scan(Listing::Keys, words).await,
            "conflicts" => match self
                .worker
                .node
                .view
                .load_full()
                .require(Capability::Conflicts)
            {
                Ok(()) => self.scan(Listing::Conflicts, words).await,
                Err(refusal) => error(&refusal),
            },
            "keys" => return self.keys(words).await,
            "randomkey" => self.random_key().await,
            "dbsize" => self.size().await,
            "flushdb" => self.flush_all(words, false).await,
            "flushall" => self.flush_all(words, true).await,
            _ if command.spec.has(Flag::Pubsub) => self.listeners(command, words).await,
            "ring|transfers" => self.rows(words).await,
            "ring|others" => self.ask_others(words).await,
            "script|load" | "script|flush" => self.everywhere(words).await,
            "script|kill" | "function|kill" => self.kill_scripts(words).await,
            "config|set" | "policy|set" | "policy|del" | "acl|setuser" | "acl|deluser"
            | "acl|load" | "function|load" | "function|delete" | "function|flush"
            | "function|restore" => self.for_all(words).await,
            "migrate" => Box::pin(self.migrate_keys(words)).await,
            "swapdb" => error(SWAPDB_ON_CLUSTER),
            "watch" => self.watch_apart(words).await,
            _ if !self.worker.node.view.load().has_transactions() => {
                return Box::pin(self.without_transaction(command, words)).await;
            }
            "exec" => return self.exec_transaction().await,
            _ => return self.transact(words).await,
        };
        self.told(&told)
    }

    async fn each(
        &mut self,
        command: &'static Command,
        words: &[Box<[u8]>],
        (join, step): (Join, usize),
    ) -> Vec<u8> {
        let Some((name, rest)) = words.split_first() else {
            return Vec::new();
        };
        if !rest.len().is_multiple_of(step) {
            // MSET: the pairs before would be written.
            let error = CommandError::Arity(command.full_name.as_str().into());
            return self.reply(|reply| error.write(reply));
        }
        let request = |part: &[Box<[u8]>]| {
            let words: Vec<&[u8]> = std::iter::once(name).chain(part).map(|w| &**w).collect();
            request_of(words.into_iter())
        };
        // A repeated key is read once, so that the reply's length is known before its value is repeated.
        let (parts, order) = match join {
            Join::Concat => distinct(rest.chunks(step)),
            Join::Sum | Join::Ok => (rest.chunks(step).collect(), Vec::new()),
        };
        let replies = self.aside(parts.into_iter().map(request).collect()).await;
        self.reply(|reply| {
            if command.write && is_in_part(&replies) {
                reply.error(IN_PART);
            } else {
                combine(&replies, (join, &order), reply);
            }
        })
    }

    /// Runs requests beside the connection's own input and output; the replies, in order.
    pub(in crate::server::connection) async fn aside(&mut self, requests: Vec<Vec<u8>>) -> Vec<u8> {
        self.aside_each(requests.concat(), |_, _| false).await
    }

    /// The same, then whatever `next` puts behind them, for which it may change the session; false: nothing more. All of
    /// it is begun before any is waited for, as long as nothing has to come from this node's disk.
    pub(super) async fn aside_each(
        &mut self,
        first: Vec<u8>,
        mut next: impl FnMut(&mut Session, &mut Vec<u8>) -> bool,
    ) -> Vec<u8> {
        let input = std::mem::replace(&mut self.input, first);
        let executed = std::mem::take(&mut self.executed);
        let output = std::mem::take(&mut self.output);
        let reader = std::mem::replace(&mut self.reader, RequestReader::new());
        // Whoever has gone while one of them waited wants nothing more of them.
        while !self.gone {
            let mut step = self.pass();
            while matches!(step, Step::Read) && next(&mut self.session, &mut self.input) {
                step = self.pass();
            }
            self.commit().await;
            if !self.pass.is_empty() {
                self.settle().await;
            }
            match step {
                Step::Write => {}
                // As in any EXEC nothing waits for time or for others.
                Step::Wait(Ended::Wait(wait @ (Wait::Replicas { .. } | Wait::Fsync { .. })))
                    if self.session.in_exec =>
                {
                    let mut reply = Reply::new(&mut self.output, self.session.protocol);
                    answer_at_once(&wait, &mut reply);
                }
                // An EXEC of this connection's own. What a script has made of a key is written as long as nobody else has
                // written that key, whoever has gone: others of its keys may have been written already.
                Step::Wait(Ended::Hold) if self.session.queue.is_some() => self.hold_back().await,
                Step::Wait(ended) => Box::pin(self.wait(ended)).await,
                Step::Read | Step::Close | Step::Refuse => break,
            }
        }
        self.input = input;
        self.executed = executed;
        self.reader = reader;
        std::mem::replace(&mut self.output, output)
    }
}

/// Does this reply say that nothing was written?
pub(super) fn is_undone(reply: &[u8]) -> bool {
    let is_full = reply.starts_with(b"-MISCONF") || reply.starts_with(b"-OOM");
    is_full || reply.starts_with(b"-BUSY ") || is_refusal(reply) || is_wrong_type(reply)
}

/// Of these replies of writes, each a line: do some say that nothing was written, and others not?
fn is_in_part(replies: &[u8]) -> bool {
    let (mut is_refused, mut is_written) = (false, false);
    let mut left = replies;
    while let Some((line, rest)) = split_line(left) {
        if is_undone(line) {
            is_refused = true;
        } else {
            // DEL of a key that was not there has done nothing.
            is_written |= line != b":0";
        }
        left = rest;
    }
    is_refused && is_written
}

/// Returns the distinct items in the order of their first occurrence, and for every item its index among them.
pub(super) fn distinct<T: Ord + Clone>(items: impl Iterator<Item = T>) -> (Vec<T>, Vec<usize>) {
    let (mut indices, mut distinct) = (BTreeMap::new(), Vec::new());
    let index = |item| {
        *indices.entry(item).or_insert_with_key(|item: &T| {
            distinct.push(item.clone());
            distinct.len() - 1
        })
    };
    let order = items.map(index).collect();
    (distinct, order)
}

/// Joins replies into one, or returns the first error. `order` lists the replies that [`Join::Concat`] shows.
fn combine(replies: &[u8], (join, order): (Join, &[usize]), reply: &mut Reply<'_>) {
    let mut elements = Vec::new();
    let mut sum = 0;
    let mut left = replies;
    while let Some((first, rest)) = split_line(left) {
        if first.starts_with(b"-") {
            return reply.raw(&[first, b"\r\n"].concat());
        }
        match join {
            Join::Ok => left = rest,
            Join::Sum => {
                sum += line_number(first);
                left = rest;
            }
            Join::Concat => {
                let Some(length) = reply_length(rest) else {
                    break;
                };
                elements.push(rest.get(..length).unwrap_or_default());
                left = rest.get(length..).unwrap_or_default();
            }
        }
    }
    match join {
        Join::Ok => reply.ok(),
        Join::Sum => reply.integer(sum),
        Join::Concat => reply.measured(|reply| {
            let shown = || order.iter().filter_map(|index| elements.get(*index));
            reply.array(shown().count());
            shown().for_each(|element| reply.raw(element));
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::Protocol;

    fn combined(replies: &[u8], join: Join) -> Vec<u8> {
        let mut out = Vec::new();
        combine(
            replies,
            (join, &[0, 1, 2]),
            &mut Reply::new(&mut out, Protocol::Resp2),
        );
        out
    }

    #[test]
    fn replies_for_single_keys_become_one() {
        let values = b"*1\r\n$1\r\na\r\n*1\r\n$-1\r\n*1\r\n$2\r\n\r\n\r\n";
        let joined: &[u8] = b"*3\r\n$1\r\na\r\n$-1\r\n$2\r\n\r\n\r\n";
        assert_eq!(combined(values, Join::Concat), joined);
        assert_eq!(combined(b":1\r\n:0\r\n:1\r\n", Join::Sum), b":2\r\n");
        assert_eq!(combined(b"+OK\r\n+OK\r\n", Join::Ok), b"+OK\r\n");
        let failed = b"+OK\r\n-NOQUORUM W=2\r\n+OK\r\n";
        assert_eq!(combined(failed, Join::Ok), b"-NOQUORUM W=2\r\n");
    }

    /// The client was told that nothing was written, and found its own half when it tried again.
    #[test]
    fn what_was_refused_for_some_keys_only_was_done_in_part() {
        for replies in [
            &b"+OK\r\n-OOM full\r\n"[..],
            b"-TRYAGAIN later\r\n:1\r\n",
            b"-CLUSTERDOWN nobody\r\n-NOQUORUM W=2 not met\r\n",
        ] {
            assert!(is_in_part(replies));
        }
        for replies in [
            &b"+OK\r\n+OK\r\n"[..],
            b"-OOM full\r\n-MISCONF full\r\n",
            b":0\r\n-TRYAGAIN later\r\n",
            b"+OK\r\n-NOQUORUM W=2 not met\r\n",
        ] {
            assert!(!is_in_part(replies));
        }
        assert!(!is_undone(format!("-{IN_PART}").as_bytes()));
    }
}
