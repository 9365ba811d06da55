//! The file descriptor limit: one per client, plus a reserve for the node, whose storage opens files while it runs.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The descriptors reserved for LSM tables, peer links, the HTTP port, the commit log and thread runtimes.
const RESERVED: u64 = 1_000;

/// Raises the process's limit to allow this many clients, as Redis does. If the system refuses, the error holds the
/// number of clients that fit.
pub fn make_room(clients: u32) -> Result<(), u32> {
    let wanted = u64::from(clients) + RESERVED;
    let limit = getrlimit(Resource::Nofile);
    let Some(current) = limit.current.filter(|&current| current < wanted) else {
        return Ok(());
    };
    let raised = limit.maximum.map_or(wanted, |most| most.min(wanted));
    let requested = Rlimit {
        current: Some(raised),
        maximum: limit.maximum,
    };
    let granted = match setrlimit(Resource::Nofile, requested) {
        Ok(()) => raised,
        Err(_) => current,
    };
    let room = clients_within(granted);
    if room < clients { Err(room) } else { Ok(()) }
}

/// The number of clients that a limit allows. Under a low limit, clients get half of the descriptors.
fn clients_within(descriptors: u64) -> u32 {
    let room = descriptors - RESERVED.min(descriptors / 2);
    u32::try_from(room.max(1)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_limit_allows_at_least_one_client() {
        assert_eq!(clients_within(11_000), 10_000);
        assert_eq!(clients_within(1_024), 512);
        assert_eq!(clients_within(0), 1);
    }
}
