//! The file descriptor limit: one per client, plus a reserve for the node, whose storage opens files while it runs.
//!
//! Each peer takes about two sockets for each worker at either end, and peers can join at any time. So the node takes
//! all descriptors that the system grants. An unused limit costs nothing.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The least reserve for LSM tables, peer links, the HTTP port, the commit log and thread runtimes.
const RESERVED: u64 = 1_000;

/// Raises the process's soft limit to its hard limit. If this many clients do not fit, the error holds the number of
/// those that do.
pub fn make_room(clients: u32) -> Result<(), u32> {
    let wanted = u64::from(clients) + RESERVED;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let Some(current) = current else {
        return Ok(());
    };
    let grants = |limit: &u64| {
        let current = Some(*limit);
        setrlimit(Resource::Nofile, Rlimit { current, maximum }).is_ok()
    };
    // Some systems refuse a soft limit that is far below their hard limit. Each further try asks for half as much.
    let most = maximum.unwrap_or(u32::MAX.into());
    let halves = std::iter::successors(Some(most), |it| Some(it / 2));
    let tries = halves
        .take_while(|it| *it > wanted)
        .chain([most.min(wanted)]);
    let granted = tries.filter(|it| *it > current).find(grants);
    let room = clients_within(granted.unwrap_or(current));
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
