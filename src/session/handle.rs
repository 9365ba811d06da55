//! A connection as the rest of the node sees it: CLIENT LIST shows it, CLIENT KILL ends it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering,
};

use parking_lot::Mutex;

use super::gauges::{Gauge, Gauges};
use super::login::Account;
use super::mailbox::Mailbox;
use super::tracker::Tracker;
use super::turn::{Invitation, Turn};
use crate::acl::DEFAULT;

/// The client types of CLIENT LIST TYPE and CLIENT KILL TYPE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// Has no subscriptions.
    Normal,
    /// Has subscriptions.
    Pubsub,
}

/// Texts that a client sets about itself.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// CLIENT SETNAME.
    pub name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME.
    pub lib_name: Vec<u8>,
    /// CLIENT SETINFO LIB-VER.
    pub lib_ver: Vec<u8>,
}

/// The shared state of one connection. Its own task updates the counters after each batch.
#[derive(Debug)]
pub struct ClientHandle {
    /// A unique, increasing ID.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The server's address.
    pub local: SocketAddr,
    /// The descriptor, for CLIENT LIST.
    pub fd: i32,
    /// The connection time, in wall-clock milliseconds.
    pub created_ms: u64,
    /// It has connected to `client.cluster_port`.
    pub is_cluster_client: bool,
    /// It is a cluster client that has sent KEYS or DBSIZE.
    pub has_listed: AtomicBool,
    /// It has connected to `client.sentinel_port`.
    pub is_on_sentinel_port: bool,
    /// It is the console's connection.
    pub is_console: bool,
    /// It is an operator's connection beyond `client.max_clients`.
    pub is_reserved: bool,
    /// The path of the Unix socket to which it has connected.
    pub unix_socket: Option<Box<str>>,
    /// The client's name and library.
    pub names: Mutex<Names>,
    /// `None`: the default user.
    account: Mutex<Option<Arc<Account>>>,
    /// Wall milliseconds of the last command.
    pub active_ms: AtomicU64,
    /// Selected database.
    pub database: AtomicU8,
    /// The RESP version: 2 or 3.
    pub resp: AtomicU8,
    /// When the client became unauthenticated, in wall-clock milliseconds, or 0 if it is authenticated. It is closed 10
    /// s later.
    pub stranger_ms: AtomicU64,
    /// It uses Sentinel without a login. Its subscriptions receive only Sentinel's events.
    pub is_anonymous: AtomicBool,
    /// Number of the last command in the table; `u16::MAX`: none yet.
    pub last_command: AtomicU16,
    /// Channels subscribed to.
    pub channels: AtomicU32,
    /// Patterns subscribed to.
    pub patterns: AtomicU32,
    /// Shard channels subscribed to.
    pub shard_channels: AtomicU32,
    /// The number of commands queued by MULTI, or −1 outside MULTI.
    pub queued: AtomicI64,
    /// Bytes read and not yet executed.
    pub query_bytes: AtomicU64,
    /// The figures that reports sum over all connections.
    pub gauges: Gauges,
    /// Its command waits where Redis would have run it. It is not idle, but clients must not see it as blocked.
    pub is_delayed: AtomicBool,
    /// CLIENT NO-EVICT.
    pub no_evict: AtomicBool,
    /// CLIENT NO-TOUCH.
    pub no_touch: AtomicBool,
    /// MONITOR.
    pub monitor: AtomicBool,
    /// CLIENT TRACKING.
    pub tracker: Mutex<Option<Box<Tracker>>>,
    /// The generation of the node's client lease in which it was accepted.
    pub lease_generation: AtomicU64,
    /// To be closed at once.
    pub killed: AtomicBool,
    /// Its running scan stops too.
    pub stops_scan: AtomicBool,
    /// See [`Self::cancel`].
    is_cancelled: AtomicBool,
    /// A pending CLIENT UNBLOCK: 1 ends the wait like a timeout, and 2 ends it with an error. 0 means none.
    pub unblock: AtomicU8,
    /// Whether the client is blocked on a key, and whether it has been woken.
    invitation: Mutex<Invitation>,
    /// Frames pushed by others.
    pub mailbox: Mailbox,
}

impl ClientHandle {
    /// A connection that was just accepted.
    pub fn new(id: u64, peer: SocketAddr, local: SocketAddr, fd: i32, created_ms: u64) -> Self {
        Self {
            id,
            peer,
            local,
            fd,
            created_ms,
            is_cluster_client: false,
            has_listed: AtomicBool::new(false),
            is_console: false,
            is_on_sentinel_port: false,
            is_reserved: false,
            unix_socket: None,
            names: Mutex::default(),
            account: Mutex::default(),
            active_ms: AtomicU64::new(created_ms),
            database: AtomicU8::new(0),
            resp: AtomicU8::new(2),
            stranger_ms: AtomicU64::new(created_ms),
            is_anonymous: AtomicBool::new(false),
            last_command: AtomicU16::new(u16::MAX),
            channels: AtomicU32::new(0),
            patterns: AtomicU32::new(0),
            shard_channels: AtomicU32::new(0),
            queued: AtomicI64::new(-1),
            query_bytes: AtomicU64::new(0),
            gauges: Gauges::default(),
            is_delayed: AtomicBool::new(false),
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            monitor: AtomicBool::new(false),
            tracker: Mutex::default(),
            lease_generation: AtomicU64::new(0),
            killed: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
            stops_scan: AtomicBool::new(false),
            unblock: AtomicU8::new(0),
            invitation: Mutex::default(),
            mailbox: Mailbox::default(),
        }
    }

    /// Its user's account. `None`: the default user.
    pub fn account(&self) -> Option<Arc<Account>> {
        self.account.lock().clone()
    }

    /// The name of the client's user.
    pub fn user_name(&self) -> String {
        let account = self.account.lock();
        account.as_ref().map_or(DEFAULT, |it| &it.name).to_owned()
    }

    /// Switches to another user. False: that user is at its connection limit, and nothing has changed.
    pub fn log_in(&self, account: Option<&Arc<Account>>) -> bool {
        let mut own = self.account.lock();
        if own.as_ref().map(Arc::as_ptr) == account.map(Arc::as_ptr) {
            return true;
        }
        if account.is_some_and(|account| !account.connect()) {
            return false;
        }
        if let Some(former) = std::mem::replace(&mut *own, account.cloned()) {
            former.disconnect();
        }
        true
    }

    /// The connection has ended, and no longer counts for its user. A command that is still running keeps its rules.
    pub fn log_off(&self) {
        if let Some(account) = self.account() {
            account.disconnect();
        }
    }

    /// The `addr` of CLIENT LIST.
    pub fn peer_text(&self) -> String {
        self.address_text(self.peer)
    }

    /// The `laddr` of CLIENT LIST.
    pub fn local_text(&self) -> String {
        self.address_text(self.local)
    }

    /// One of its addresses, as CLIENT LIST shows it.
    pub fn address_text(&self, address: SocketAddr) -> String {
        let path = self.unix_socket.as_ref();
        path.map_or_else(|| address.to_string(), |path| format!("{path}:0"))
    }

    /// The `mode` of HELLO and INFO.
    pub fn mode(&self) -> &'static str {
        if self.is_cluster_client {
            "cluster"
        } else if self.is_on_sentinel_port {
            "sentinel"
        } else {
            "standalone"
        }
    }

    /// See [`ClientKind`].
    pub fn kind(&self) -> ClientKind {
        if self.gauges.get(Gauge::Subscribed) > 0 {
            ClientKind::Pubsub
        } else {
            ClientKind::Normal
        }
    }

    /// Publishes the numbers of its channels, patterns and shard channels.
    pub fn set_subscriptions(&self, counts: [usize; 3]) {
        let fields = [&self.channels, &self.patterns, &self.shard_channels];
        for (field, count) in fields.into_iter().zip(counts) {
            field.store(count as u32, Ordering::Relaxed);
        }
        self.gauges
            .set(Gauge::Subscribed, (counts != [0; 3]).into());
    }

    /// See [`Gauge::Blocked`].
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.gauges.get(Gauge::Blocked) > 0
    }

    /// Begins or ends such a wait.
    #[inline]
    pub fn set_blocked(&self, is_blocked: bool) {
        self.gauges.set(Gauge::Blocked, is_blocked.into());
    }

    /// Marks the client as blocked on a key.
    pub fn await_invitation(&self) {
        *self.invitation.lock() = Invitation::Awaited;
    }

    /// Whether the client waits for a key. Unlike [`Self::is_blocked`], this excludes backups, exports and WAIT.
    pub fn is_blocked_on_key(&self) -> bool {
        !matches!(*self.invitation.lock(), Invitation::None)
    }

    /// Wakes the client to retry its command. Does nothing if it is no longer blocked.
    pub fn invite(&self, turn: &Turn) {
        if self.invitation.lock().bring(turn) {
            self.mailbox.nudge();
        }
    }

    /// Takes the pending wake-up, if any. The client stays blocked.
    pub fn take_invitation(&self) -> Option<Turn> {
        self.invitation.lock().take()
    }

    /// Ends the wait. Returns an unused wake-up, which the caller passes to the next client.
    pub fn decline(&self) -> Option<Turn> {
        let invitation = std::mem::take(&mut *self.invitation.lock());
        match invitation {
            Invitation::Come(turn) => Some(turn),
            Invitation::None | Invitation::Awaited => None,
        }
    }

    /// Ends the client's wait for CLIENT UNBLOCK: like a timeout if `how` is 1, or with an error if it is 2.
    pub fn unblock(&self, how: u8) {
        self.unblock.store(how, Ordering::Release);
        self.mailbox.nudge();
    }

    /// Ends the connection, from any thread.
    pub fn kill(&self) {
        self.stops_scan.store(true, Ordering::Release);
        self.dismiss();
    }

    /// Ends the connection, and drops its requests that have not begun to commit. After a plain [`Self::kill`], as at a
    /// shutdown, the connection still answers those that it has read.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.kill();
    }

    /// Whether the running request has been cancelled.
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }

    /// Ends the connection so that its client moves to another node. A running scan still gets its reply.
    pub fn dismiss(&self) {
        self.killed.store(true, Ordering::Release);
        self.mailbox.nudge();
    }
}
