//! A seeded model of bootstrapping: requests in any order, timeouts, crashes, lost disks and partly resolved names.

use super::values::entry;
use crate::membership::MemberEntry;
use crate::membership::bootstrap::{Bootstrap, Next, Roster, Round, Vote, Waiting};
use crate::types::NodeId;

const SEEDS: u64 = 2_000;

/// Each breaks one rule of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    SilentSeedsAreIgnored,
    VoteDoesNotVoid,
    VoteIsForgotten,
}

/// The founder's ID and the first layout.
type Cluster = (NodeId, Vec<NodeId>);

enum Reply {
    Vote(Vote),
    Member(Cluster, bool),
    Silent,
}

struct Host {
    me: MemberEntry,
    saved_vote: Roster,
    votes: usize,
    cluster: Option<Cluster>,
    /// `None`: the process is down.
    machine: Option<Bootstrap>,
    request: Roster,
    /// The hosts that the current round has yet to reach. `None`: between rounds.
    unasked: Option<Vec<usize>>,
    replies: Vec<Reply>,
}

struct World {
    random: u64,
    bug: Bug,
    expected: usize,
    hosts: Vec<Host>,
    /// The seed name may resolve to any subset of the hosts.
    has_partial_names: bool,
    disks_to_lose: usize,
}

impl World {
    fn new(seed: u64, bug: Bug) -> Self {
        let mut world = Self {
            random: seed,
            bug,
            expected: 3,
            hosts: Vec::new(),
            has_partial_names: seed % 2 == 1,
            disks_to_lose: 0,
        };
        // With partial names, any two rosters must share a node that keeps its disk.
        let (expected, count, disks) = match (world.has_partial_names, world.below(3)) {
            (true, 0) => (3, 4, 1),
            (true, _) => (2, 3, 0),
            (false, 0) => (3, 3, 2),
            (false, extra) => (2, 2 + extra, 2),
        };
        (world.expected, world.disks_to_lose) = (expected, disks);
        world.hosts = (0..count).map(|index| world.empty_host(index)).collect();
        world
    }

    /// splitmix64.
    fn below(&mut self, count: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % count as u64) as usize
    }

    fn empty_host(&mut self, index: usize) -> Host {
        Host {
            me: MemberEntry {
                id: NodeId(self.below(1 << 60) as u128),
                ..entry(index as u8)
            },
            saved_vote: Roster::new(),
            votes: 0,
            cluster: None,
            machine: None,
            request: Roster::new(),
            unasked: None,
            replies: Vec::new(),
        }
    }

    fn start(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let machine = Bootstrap::new(host.me.id, self.expected, host.saved_vote.clone());
        (host.machine, host.unasked) = (Some(machine), None);
    }

    fn fault(&mut self, index: usize) {
        self.hosts[index].machine = None;
        if self.disks_to_lose > 0 && self.below(3) == 0 {
            self.disks_to_lose -= 1;
            self.hosts[index] = self.empty_host(index);
        }
    }

    /// Begins a round, delivers one of its requests, or ends it.
    fn step(&mut self, index: usize, is_calm: bool) {
        if self.hosts[index].machine.is_none() {
            if is_calm || self.below(8) == 0 {
                self.start(index);
            }
            return;
        }
        if self.hosts[index].cluster.is_some() {
            return;
        }
        match self.hosts[index].unasked.take() {
            None => {
                let is_whole = is_calm || !self.has_partial_names;
                let all = 0..self.hosts.len();
                let resolved = all.filter(|_| is_whole || self.below(3) > 0).collect();
                let host = &mut self.hosts[index];
                host.request = host.machine.as_mut().unwrap().begin_round();
                (host.unasked, host.replies) = (Some(resolved), Vec::new());
            }
            Some(unasked) if unasked.is_empty() => self.end_round(index),
            Some(mut unasked) => {
                let to = unasked.swap_remove(self.below(unasked.len()));
                let reply = self.deliver(index, to);
                let is_lost = !is_calm && self.below(30) == 0;
                let host = &mut self.hosts[index];
                host.replies
                    .push(if is_lost { Reply::Silent } else { reply });
                host.unasked = Some(unasked);
            }
        }
    }

    fn deliver(&mut self, from: usize, to: usize) -> Reply {
        let (proposer, roster) = (self.hosts[from].me.id, self.hosts[from].request.clone());
        if self.hosts[to].machine.is_none() {
            return Reply::Silent;
        }
        if let Some(cluster) = self.hosts[to].cluster.clone() {
            // As in `Lifecycle::handle_join_request`: only owners admit, and outsiders join only
            // once a second owner has the cluster.
            let is_owner = |host: &Host| {
                host.cluster.as_ref() == Some(&cluster) && cluster.1.contains(&host.me.id)
            };
            let owners = self.hosts.iter().filter(|host| is_owner(host)).count();
            let may_join = cluster.1.contains(&proposer) || owners > 1;
            let admits = is_owner(&self.hosts[to]) && may_join;
            return Reply::Member(cluster, admits);
        }
        let host = &mut self.hosts[to];
        let machine = host.machine.as_mut().unwrap();
        let is_granted = machine.vote(proposer, &roster);
        host.votes += usize::from(is_granted && from != to);
        if is_granted && self.bug == Bug::VoteDoesNotVoid {
            machine.begin_round();
        }
        if is_granted && self.bug != Bug::VoteIsForgotten {
            host.saved_vote = roster;
        }
        let voter = host.me.clone();
        Reply::Vote(Vote { voter, is_granted })
    }

    fn end_round(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let machine = host.machine.as_mut().unwrap();
        let mut round = Round::default();
        for reply in host.replies.drain(..) {
            match reply {
                Reply::Member(cluster, true) if machine.may_join() => {
                    host.cluster = Some(cluster);
                    return;
                }
                Reply::Member(..) => round.has_cluster = true,
                Reply::Vote(vote) => round.votes.push(vote),
                Reply::Silent if self.bug == Bug::SilentSeedsAreIgnored => {}
                Reply::Silent => round.silent.push(String::new()),
            }
        }
        if let Next::Found(roster) = machine.end_round(round) {
            assert!(roster.len() >= self.expected);
            host.cluster = Some((host.me.id, roster.iter().map(|it| it.id).collect()));
        }
    }

    fn clusters(&self) -> usize {
        let clusters = self.hosts.iter().filter_map(|host| host.cluster.as_ref());
        clusters.collect::<std::collections::BTreeSet<_>>().len()
    }

    /// Whether at most one cluster existed at any time. The run ends with a time without faults.
    fn run(&mut self) -> bool {
        let mut index = 0;
        for step in 0..900 {
            let is_calm = step >= 500;
            // Runs of steps on one host leave the others far behind, in the middle of their rounds.
            if is_calm || self.below(4) == 0 {
                index = self.below(self.hosts.len());
            }
            let before = self.progress();
            self.step(index, is_calm);
            if self.clusters() > 1 {
                return false;
            }
            if self.hosts.iter().all(|host| host.cluster.is_some()) {
                break;
            }
            // Faults matter most just after a host has voted, founded or joined.
            for (host, after) in self.progress().into_iter().enumerate() {
                let odds = if before[host] == after { 200 } else { 3 };
                if !is_calm && self.below(odds) == 0 {
                    self.fault(host);
                }
            }
        }
        true
    }

    fn progress(&self) -> Vec<(usize, bool)> {
        let of = |host: &Host| (host.votes, host.cluster.is_some());
        self.hosts.iter().map(of).collect()
    }
}

#[test]
#[ignore = "second tier: slow"]
fn one_cluster_forms_whatever_fails() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, Bug::None);
        assert!(world.run(), "seed {seed}: two clusters");
        let cluster = world.hosts.iter().find_map(|host| host.cluster.clone());
        let (_, owners) = cluster.unwrap_or_else(|| panic!("seed {seed}: no cluster"));
        let is_left_out = |host: &Host| owners.contains(&host.me.id) && host.cluster.is_none();
        assert!(!world.hosts.iter().any(is_left_out), "seed {seed}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_model_catches_each_broken_rule() {
    for bug in [
        Bug::SilentSeedsAreIgnored,
        Bug::VoteDoesNotVoid,
        Bug::VoteIsForgotten,
    ] {
        let caught = (0..SEEDS).find(|seed| !World::new(*seed, bug).run());
        println!("{bug:?} is caught by seed {caught:?}");
        assert!(caught.is_some(), "{bug:?}");
    }
}

#[test]
fn nodes_that_advertise_one_address_form_no_cluster() {
    let twin = MemberEntry {
        peer_address: entry(1).peer_address,
        ..entry(2)
    };
    let votes = [entry(1), twin].map(|voter| Vote {
        voter,
        is_granted: false,
    });
    let round = Round {
        votes: votes.into(),
        ..Round::default()
    };
    let next = Bootstrap::new(entry(1).id, 2, Roster::new()).end_round(round);
    assert_eq!(
        next,
        Next::Wait(Waiting::SameAddress(entry(1).peer_address))
    );
}
