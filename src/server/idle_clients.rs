//! Closes clients that are idle, do not authenticate or do not read.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::yield_now;

use crate::config::ClientConfig;
use crate::env::clock::sleep;
use crate::node::clients::isolation::is_of_admin_tool;
use crate::session::{ClientHandle, ClientKind, Gauge};
use crate::types::WallMs;
use crate::worker::Worker;

/// A connection that has not authenticated within this time is closed, even if it keeps sending.
const UNAUTHENTICATED_MS: u64 = 10_000;

/// Clients checked between yields, which takes well under a millisecond.
const CLIENTS_PER_YIELD: usize = 500;

/// Closes connections that have not authenticated in time, and those idle for `timeout`.
pub(super) async fn close_silent(worker: Rc<Worker>) {
    if worker.number != 0 {
        return;
    }
    loop {
        sleep(Duration::from_secs(1)).await;
        let now = worker.node.clock.wall().0;
        let config = worker.node.config.load_full();
        let clients = &worker.node.clients;
        for (number, id) in (1_usize..).zip(clients.ids()) {
            if let Some(handle) = clients.get(id) {
                judge(&handle, now, &config.client);
            }
            if number.is_multiple_of(CLIENTS_PER_YIELD) {
                yield_now().await;
            }
        }
    }
}

/// Enforces one client's output buffer limits, authentication deadline and idle timeout.
fn judge(handle: &ClientHandle, now: u64, config: &ClientConfig) {
    let ([normal, _, pubsub], timeout_ms) = (config.output_limits, config.timeout_seconds * 1_000);
    let replies = if handle.kind() == ClientKind::Pubsub {
        pubsub
    } else {
        normal
    };
    let reply_bytes = handle.gauges.get(Gauge::OutputBytes);
    handle
        .mailbox
        .enforce(pubsub, replies, reply_bytes, WallMs(now));
    let silent = now.saturating_sub(handle.active_ms.load(Ordering::Relaxed));
    let listens = handle.kind() == ClientKind::Pubsub
        || handle.monitor.load(Ordering::Relaxed)
        || handle.is_delayed.load(Ordering::Relaxed)
        || handle.is_blocked();
    let needs_login =
        !(config.sentinel_without_password && handle.is_anonymous.load(Ordering::Relaxed));
    if (needs_login && is_auth_overdue(handle, now))
        || (timeout_ms > 0 && !listens && silent > timeout_ms && !is_of_admin_tool(handle))
    {
        handle.kill();
    }
}

fn is_auth_overdue(handle: &ClientHandle, now: u64) -> bool {
    let since = handle.stranger_ms.load(Ordering::Relaxed);
    since > 0 && now.saturating_sub(since) >= UNAUTHENTICATED_MS
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Waker};

    use super::*;
    use crate::server::publish_state;
    use crate::session::Session;

    /// Regression: the check never yielded, which stalled the worker's clients.
    #[test]
    fn checking_many_clients_yields() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime.expect("a runtime").block_on(async {
            let worker = Worker::alone();
            let nowhere = "127.0.0.1:1".parse().expect("an address");
            let stranger = |id| Arc::new(ClientHandle::new(id, nowhere, nowhere, 0, 1));
            let strangers: Vec<_> = (0..2 * CLIENTS_PER_YIELD as u64).map(stranger).collect();
            for stranger in &strangers {
                worker.node.clients.add(Arc::clone(stranger));
            }
            let killed = || {
                let killed = strangers
                    .iter()
                    .filter(|one| one.killed.load(Ordering::Acquire));
                killed.count()
            };
            let mut closing = pin!(close_silent(Rc::clone(&worker)));
            let mut go_on = || {
                let polled = closing
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()));
                assert!(polled.is_pending());
                killed()
            };
            assert_eq!(go_on(), 0);
            sleep(Duration::from_secs(2)).await;
            assert_eq!(
                [go_on(), go_on()],
                [CLIENTS_PER_YIELD, 2 * CLIENTS_PER_YIELD]
            );
        });
    }

    #[test]
    fn the_configured_output_limits_close_a_client() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let mut config = crate::config::Config::default();
        let limits = "normal 100 50 2 pubsub 10 0 0";
        crate::config::settings::set(&mut config, "client-output-buffer-limit", limits)
            .expect("they are valid");
        for (replies, seconds, pushed, stays) in [
            (50, 9, 10, true),
            (0, 0, 11, false),
            (101, 0, 0, false),
            (51, 1, 0, true),
            (51, 2, 0, false),
        ] {
            let handle = ClientHandle::new(1, nowhere, nowhere, 0, 1);
            handle.gauges.set(Gauge::OutputBytes, replies);
            for second in 0..=seconds {
                judge(&handle, second * 1_000, &config.client);
            }
            assert_eq!(
                handle.mailbox.push(vec![0_u8; pushed].into()),
                stays,
                "{replies} {seconds} {pushed}"
            );
        }
    }

    #[test]
    fn a_sentinel_client_stays_without_a_login_only_while_the_setting_is_on() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        for (is_on, is_anonymous) in [(true, true), (true, false), (false, true)] {
            let handle = ClientHandle::new(1, nowhere, nowhere, 0, 1);
            handle.is_anonymous.store(is_anonymous, Ordering::Relaxed);
            let config = ClientConfig {
                sentinel_without_password: is_on,
                ..ClientConfig::default()
            };
            judge(&handle, 2 * UNAUTHENTICATED_MS, &config);
            assert_ne!(handle.killed.load(Ordering::Acquire), is_on && is_anonymous);
        }
    }

    /// Regression: RESET on a connection older than ten seconds got it closed at once.
    #[test]
    fn reset_restarts_the_authentication_timeout() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let handle = Arc::new(ClientHandle::new(1, nowhere, nowhere, 0, 1_000));
        let last = UNAUTHENTICATED_MS - 1;
        assert!(!is_auth_overdue(&handle, 1_000 + last));
        assert!(is_auth_overdue(&handle, 1_001 + last));
        let mut session = Session::new(Arc::clone(&handle), true);
        publish_state(&session, 0, WallMs(2_000));
        assert!(!is_auth_overdue(&handle, 100_000));
        session.authenticated = false;
        for batch in [100_000, 105_000] {
            publish_state(&session, 0, WallMs(batch));
        }
        assert!(!is_auth_overdue(&handle, 100_000 + last));
        assert!(is_auth_overdue(&handle, 100_001 + last));
    }
}
