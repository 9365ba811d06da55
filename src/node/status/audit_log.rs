//! The audit log: lines of the server log under their own target, and the last of them for the console.
//!
//! Every change gets a line. Anyone can provoke refusals and failed logins, so those are limited, and the rest are
//! counted. Each kind has its own limit and its own room in the console, so that a flood of one hides no other.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::env::log::AUDIT_TARGET;
use crate::session::AuditEntry;

/// The lines of a limited kind in one window. People who mistype stay below that.
const LINES_PER_WINDOW: u32 = 20;
const WINDOW_MS: u64 = 10_000;

/// The console shows this many changes, and this many entries of each other kind.
const CHANGES_KEPT: usize = 50;
const OTHERS_KEPT: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The command has run, with or without success.
    Change,
    /// The command was not allowed to run.
    Refusal,
    /// Likewise, from a client that has not logged in.
    AnonymousRefusal,
    FailedLogin,
}

impl Kind {
    const ALL: [Self; 4] = [
        Self::Change,
        Self::Refusal,
        Self::AnonymousRefusal,
        Self::FailedLogin,
    ];

    fn message(self) -> &'static str {
        match self {
            Self::Change => "ran",
            Self::Refusal => "refused",
            Self::AnonymousRefusal => "refused before login",
            Self::FailedLogin => "login failed",
        }
    }
}

/// The state of one kind.
#[derive(Debug, Default)]
struct Lines {
    /// Texts with their monotonic times, the newest first.
    recent: VecDeque<(u64, String)>,
    window_end_ms: u64,
    logged: u32,
    omitted: u64,
}

impl Lines {
    fn keep(&mut self, kind: Kind, now_ms: u64, text: String) {
        self.recent.push_front((now_ms, text));
        self.recent.truncate(match kind {
            Kind::Change => CHANGES_KEPT,
            _ => OTHERS_KEPT,
        });
    }

    /// If the window is over, reports what it has omitted.
    fn end_window(&mut self, kind: Kind, now_ms: u64) {
        if now_ms < self.window_end_ms {
            return;
        }
        self.logged = 0;
        if let omitted @ 1.. = std::mem::take(&mut self.omitted) {
            let message = kind.message();
            tracing::info!(target: AUDIT_TARGET, omitted, "{message}");
            self.keep(kind, now_ms, format!("{message}: {omitted} more"));
        }
    }

    /// Counts a line. False: it exceeds the limit.
    fn admit(&mut self, kind: Kind, now_ms: u64) -> bool {
        self.end_window(kind, now_ms);
        if self.logged == LINES_PER_WINDOW {
            self.omitted += 1;
            return false;
        }
        if self.logged == 0 {
            self.window_end_ms = now_ms + WINDOW_MS;
        }
        self.logged += 1;
        true
    }
}

#[derive(Debug, Default)]
pub(crate) struct AuditLog([Mutex<Lines>; Kind::ALL.len()]);

impl AuditLog {
    fn lines(&self) -> impl Iterator<Item = (Kind, &Mutex<Lines>)> {
        Kind::ALL.into_iter().zip(&self.0)
    }

    /// Logs an entry and its result, which `describe` supplies unless the line exceeds the limit.
    pub(crate) fn add(
        &self,
        kind: Kind,
        now_ms: u64,
        describe: impl FnOnce() -> (AuditEntry, String),
    ) {
        let Some(lines) = self.0.get(kind as usize) else {
            return;
        };
        if kind != Kind::Change && !lines.lock().admit(kind, now_ms) {
            return;
        }
        let (entry, result) = describe();
        let (user, client, change) = (&*entry.user, &*entry.client, &*entry.change);
        // The subscriber quotes and escapes each string field, so no text can end its field.
        tracing::info!(
            target: AUDIT_TARGET,
            user,
            client,
            origin = entry.origin,
            db = entry.database.index(),
            change,
            result = &*result,
            "{}",
            kind.message()
        );
        let user = match user {
            "" => "an unknown user",
            name => name,
        };
        let text = format!("{change} by {user} at {client}: {result}");
        lines.lock().keep(kind, now_ms, text);
    }

    /// Reports the lines that the limit has omitted. Runs periodically.
    pub(crate) fn report_omitted(&self, now_ms: u64) {
        for (kind, lines) in self.lines() {
            lines.lock().end_window(kind, now_ms);
        }
    }

    /// The age and the text of the last entries, kind by kind, the newest first.
    pub(crate) fn recent(&self, now_ms: u64) -> Vec<(u64, String)> {
        let mut all = Vec::new();
        for (_, lines) in self.lines() {
            for (at_ms, text) in &lines.lock().recent {
                all.push((now_ms.saturating_sub(*at_ms), text.clone()));
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Database;

    /// Offers a thousand lines, and returns how many were written.
    fn flood(log: &AuditLog, kind: Kind, now_ms: u64) -> u32 {
        let mut written = 0;
        for _ in 0..1_000 {
            log.add(kind, now_ms, || {
                written += 1;
                let entry = AuditEntry {
                    user: String::new(),
                    client: "here".to_owned(),
                    origin: "toplevel",
                    database: Database(0),
                    change: format!("{kind:?}"),
                    has_secrets: false,
                };
                (entry, "OK".to_owned())
            });
        }
        written
    }

    #[test]
    fn a_flood_is_limited_and_counted_and_hides_no_other_kind() {
        let log = AuditLog::default();
        let written = Kind::ALL.map(|kind| flood(&log, kind, 5));
        assert_eq!(written, [1_000, 20, 20, 20]);
        assert_eq!(flood(&log, Kind::FailedLogin, WINDOW_MS + 4), 0);
        let has = |text: &str| log.recent(0).iter().any(|(_, it)| it == text);
        log.report_omitted(WINDOW_MS + 4);
        assert!(!has("refused: 980 more"));
        log.report_omitted(WINDOW_MS + 5);
        assert!(has("refused: 980 more") && has("login failed: 1980 more"));
        assert_eq!(flood(&log, Kind::FailedLogin, WINDOW_MS + 5), 20);
        assert!(has("Change by an unknown user at here: OK"));
        assert_eq!(log.recent(0).len(), CHANGES_KEPT + 3 * OTHERS_KEPT);
    }
}
