//! Blocking commands.
//!
//! Commands that wait for something to come into their keys: BLPOP, BLMOVE, BZPOPMIN and their kin. The
//! connection stands in the line of each key, at the key's seat; when it is invited it runs the command
//! again, and keeps its place if somebody was faster.
//!
//! What is always true: between two tries nothing is taken for it, so that one that goes away loses
//! nothing; when it leaves, whoever is next is invited to what is left.

mod streams;

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::{Duration, Instant};

use super::Connection;
use super::await_quorum::request_of;
use super::multi_node::replies::Told;
use crate::commands::blocking::Awaited;
use crate::commands::context::Nothing;
use crate::commands::{Command, Group, acl};
use crate::env::clock::sleep;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{Locked, Waiter};
use crate::replication::{Question, rpc};
use crate::resp::{OwnedArgv, Reply};
use crate::session::Turn;

/// In a cluster it says so often that it still waits: so much does a lost invitation cost at most.
const RENEWED: Duration = Duration::from_secs(5);

/// A client that leaves the elements to earlier ones checks this often that they do take them.
const BEHIND: Duration = Duration::from_millis(250);

/// What a client finds when it joins the lines of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    /// Nothing, and earlier clients wait. An attempt could take what a push brings for them.
    Queued,
    /// Only elements for clients that came before it.
    Promised,
    Something,
}

/// What ends a wait.
pub(crate) enum Woken {
    /// Something has come into a key, or its line has moved.
    Invited,
    /// It is time to say that it still waits, or to look again.
    Due,
    /// Time is up, or CLIENT UNBLOCK says so.
    TimedOut,
    /// CLIENT UNBLOCK id ERROR.
    Unblocked,
    /// The client has gone, or is to go.
    Gone,
}

enum Event {
    Readable,
    Mail,
    Time,
}

/// Did a try find nothing?
pub(super) fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n")
}

/// Has a try found a key of another type?
pub(super) fn is_wrong_type(reply: &[u8]) -> bool {
    reply.starts_with(b"-WRONGTYPE")
}

/// Could a try not be made? Then nothing was taken, and who waits goes on waiting.
pub(super) fn is_refusal(reply: &[u8]) -> bool {
    [&b"-CLUSTERDOWN"[..], b"-TRYAGAIN", b"-NOQUORUM R="]
        .iter()
        .any(|word| reply.starts_with(word))
}

impl Connection {
    /// Runs a command that may wait; its reply. None comes when the client has gone.
    pub(super) async fn block(
        &mut self,
        command: &'static Command,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        let (began, now) = {
            let clock = &self.worker.node.clock;
            (clock.now(), clock.wall())
        };
        let argv = OwnedArgv::from_words(words.iter().map(|word| &**word));
        let Ok(awaited) = Awaited::of(command, argv.argv(), now) else {
            // The command itself knows which of several wrong arguments Redis reports.
            return self.attempt(words).await;
        };
        let deadline = awaited.timeout.and_then(|most| began.checked_add(most));
        let handle = Arc::clone(&self.session.handle);
        handle.last_command.store(command.number, Ordering::Relaxed);
        handle.unblock.store(0, Ordering::Relaxed);
        handle.await_invitation();
        self.rest();
        let reply = if command.spec.group == Group::Stream {
            self.follow(&awaited, deadline, words).await
        } else {
            self.stand(&awaited, deadline, words).await
        };
        self.wait_for_scripts(&awaited).await;
        self.leave(&awaited);
        handle.blocked.store(false, Ordering::Release);
        reply
    }

    /// Waits while a long script holds one of the keys. Locking its line would stall the whole worker.
    async fn wait_for_scripts(&self, awaited: &Awaited) {
        let (node, keyspace) = (&self.worker.node, &self.worker.node.keyspace);
        for key in &awaited.keys {
            while keyspace
                .long_scripts
                .holder_of(keyspace.partition_of(key))
                .is_some()
            {
                node.hold().await;
            }
        }
    }

    fn is_alone(&self) -> bool {
        self.worker.node.view.load().alone
    }

    pub(super) fn reply(&self, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
        let mut out = Vec::new();
        write(&mut Reply::new(&mut out, self.session.protocol));
        out
    }

    /// Runs the command as it is; nothing waits.
    async fn attempt(&mut self, words: &[Box<[u8]>]) -> Vec<u8> {
        let argv = OwnedArgv::from_words(words.iter().map(|word| &**word));
        if let Err(denied) = acl::recheck(&self.worker.node, &mut self.session, argv.argv()) {
            return self.reply(|reply| denied.write(reply));
        }
        self.session.again = true;
        let request = request_of(argv.argv().iter());
        let reply = self.aside(vec![request]).await;
        self.session.again = false;
        reply
    }

    /// Stands in the lines until something is taken or the wait is over.
    async fn stand(
        &mut self,
        awaited: &Awaited,
        deadline: Option<Instant>,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        // In a cluster the command has not run yet. It joins the lines first, because attempts differ in duration and
        // would change the order. Its first attempt reports a wrong type or an unreachable key.
        let (mut is_first, mut refused) = (!self.is_alone(), false);
        loop {
            // A later push invites the client. An earlier one shows in the answer.
            let found = self.enter(awaited).await;
            let there = found == Found::Something;
            is_first &= found != Found::Queued;
            if found == Found::Promised || !is_first && (!there || refused) {
                // This may last for ever: the cache is for others meanwhile.
                (self.loads, self.hold) = (0, None);
                let renewed = match found {
                    Found::Promised => Some(BEHIND),
                    _ => (!self.is_alone()).then_some(RENEWED),
                };
                match self.woken(deadline, renewed).await {
                    Woken::Due if !refused => continue,
                    Woken::Invited | Woken::Due => {}
                    ended => return self.give_up(&ended),
                }
            }
            let reply = self.attempt(words).await;
            if std::mem::take(&mut is_first) {
                if !is_null(&reply) && !reply.starts_with(b"-TRYAGAIN") {
                    return reply;
                }
                continue;
            }
            refused = is_refusal(&reply);
            // What it was invited to is gone, and something else stands there: no concern of who waits, unless one of its
            // keys has something all the same.
            let is_none_of_its = is_wrong_type(&reply) && !there;
            if !refused && !is_null(&reply) && !is_none_of_its {
                return reply;
            }
        }
    }

    /// The reply to a wait that has ended without a result.
    fn give_up(&mut self, ended: &Woken) -> Vec<u8> {
        self.gone |= matches!(ended, Woken::Gone);
        self.reply(|reply| match ended {
            Woken::Gone => {}
            Woken::Unblocked => reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
            _ => Nothing::NullArray.write(reply),
        })
    }

    /// Takes a place in each line, or keeps it.
    async fn enter(&mut self, awaited: &Awaited) -> Found {
        self.wait_for_scripts(awaited).await;
        let questions = self.lines(rpc::ENTER, awaited);
        let told = self.ask(&questions).await;
        let numbers = || {
            told.iter().map(|told| match told {
                Some(Told::Integer(number)) => *number,
                _ => 0,
            })
        };
        if numbers().any(|number| number > 0) {
            Found::Something
        } else if numbers().any(|number| number == rpc::PROMISED) {
            Found::Promised
        } else if !told.is_empty() && numbers().all(|number| number == rpc::QUEUED) {
            Found::Queued
        } else {
            Found::Nothing
        }
    }

    /// What to say to each seat.
    fn lines(&self, what: &[u8], awaited: &Awaited) -> Vec<Question> {
        let plane = self.worker.plane.borrow();
        let mut seats: BTreeMap<NodeIndex, Vec<&[u8]>> = BTreeMap::new();
        for key in &awaited.keys {
            let partition = self.worker.node.keyspace.place(key).partition;
            if let Some(seat) = plane.seat(partition) {
                seats.entry(seat).or_default().push(key);
            }
        }
        let question = |(to, keys): (NodeIndex, Vec<&[u8]>)| Question {
            to,
            inner: true,
            words: rpc::line(what, self.waiter(), awaited.kind, &keys),
        };
        seats.into_iter().map(question).collect()
    }

    fn waiter(&self) -> Waiter {
        Waiter {
            node: self.worker.node.id,
            client: self.session.handle.id,
        }
    }

    /// Gives its places up. An invitation that it did not follow goes to the next.
    fn leave(&mut self, awaited: &Awaited) {
        let turn = self.session.handle.decline().or(self.turn.take());
        let worker = Rc::clone(&self.worker);
        let waiter = self.waiter();
        let far = self.lines(rpc::LEAVE, awaited);
        {
            // Here in any case: the seat may have been this node when the wait began.
            let stage = &mut *worker.stage.borrow_mut();
            let (keyspace, now) = (&worker.node.keyspace, worker.node.clock.wall());
            let mut locked = Locked::new(keyspace, self.session.database, now, stage);
            for key in &awaited.keys {
                locked.lock_one(key);
                locked.leave_line(key, waiter);
            }
            drop(locked);
            worker.invite(stage, &turn.unwrap_or_else(Turn::unawaited));
        }
        let mut plane = worker.plane.borrow_mut();
        for question in far.iter().filter(|one| one.to != NodeIndex::ME) {
            plane.tell(&self.session, question);
            worker.want_fan_out();
        }
    }

    /// Waits for an invitation, for the end of the time or for the client's, or until something is due. What
    /// others push to the client goes out meanwhile, and what it sends is read, so that its end is noticed.
    pub(super) async fn woken(
        &mut self,
        deadline: Option<Instant>,
        due: Option<Duration>,
    ) -> Woken {
        self.session.handle.blocked.store(true, Ordering::Release);
        let clock = self.worker.node.clock.clone();
        let left = deadline.map(|at| at.saturating_duration_since(clock.now()));
        let most = left.into_iter().chain(due).min();
        let mut time = pin!(sleep(most.unwrap_or(Duration::MAX)));
        loop {
            let event = std::future::poll_fn(|context| {
                // The client's end before an invitation: nothing is taken for one that has gone.
                if self.stream.poll_read_ready(context).is_ready() {
                    return Poll::Ready(Event::Readable);
                }
                if self.session.handle.mailbox.poll_ready(context) {
                    return Poll::Ready(Event::Mail);
                }
                time.as_mut().poll(context).map(|()| Event::Time)
            })
            .await;
            match event {
                Event::Readable => {
                    if !matches!(self.read_ahead(), Ok(true)) {
                        return Woken::Gone;
                    }
                }
                Event::Mail => {
                    if let Some(woken) = self.mail().await {
                        return woken;
                    }
                }
                Event::Time if deadline.is_some_and(|at| at <= clock.now()) => {
                    return Woken::TimedOut;
                }
                Event::Time => return Woken::Due,
            }
        }
    }

    /// Somebody has pushed something, or nudged.
    async fn mail(&mut self) -> Option<Woken> {
        let handle = Arc::clone(&self.session.handle);
        if self.deliver().await.is_err() || handle.killed.load(Ordering::Acquire) {
            return Some(Woken::Gone);
        }
        match handle.unblock.load(Ordering::Acquire) {
            0 => {}
            2 => return Some(Woken::Unblocked),
            _ => return Some(Woken::TimedOut),
        }
        self.turn = handle.take_invitation();
        self.turn.is_some().then_some(Woken::Invited)
    }
}
