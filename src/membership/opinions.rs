//! Compares this node's failure detector with those of its peers (`docs/internals/membership.md#disputed-verdicts`).
//!
//! A node that reaches none of a key's other owners cannot tell by itself whether they have failed, or its own links
//! have. So every probe and every answer carries the sender's *opinion*: the members that it suspects or has marked
//! down. A peer that this node has marked down is *disputed* as long as some reachable peer does not suspect it. It may
//! then still serve, so this node must not go on as if it had failed.

use std::collections::{BTreeMap, BTreeSet};

use super::Belief;
use crate::types::{Hlc, MonoMs, NodeId};
use crate::version::wire::{Reader, put_varint};

/// Two broadcasts of this node's opinion are this far apart for each peer. However often a starved node changes its
/// mind, it so sends at most 200 more probes a second.
const BROADCAST_MS_PER_PEER: u64 = 5;

/// The members that a node does not consider up. No entry is [`Belief::Up`].
pub type Suspects = BTreeMap<NodeId, Belief>;

/// What a frame says about its sender's failure detector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opinion {
    /// Grows with each change of `suspects`. Probes and answers use two connections, so they can overtake each other.
    version: u64,
    /// How long ago the sender last learned that two nodes considered the receiver down.
    marked_down_ms: Option<u64>,
    suspects: Suspects,
}

impl Opinion {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.version);
        put_varint(&mut out, self.marked_down_ms.map_or(0, |ms| ms + 1));
        for (node, belief) in &self.suspects {
            out.extend(node.0.to_le_bytes());
            out.push(u8::from(*belief == Belief::Down));
        }
        out
    }

    /// Returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let (version, age) = (reader.varint().ok()?, reader.varint().ok()?);
        let (entries, rest) = reader.rest().as_chunks::<17>();
        let mut suspects = Suspects::new();
        for [id @ .., is_down] in entries {
            let belief = match is_down {
                0 => Belief::Suspect,
                _ => Belief::Down,
            };
            suspects.insert(NodeId(u128::from_le_bytes(*id)), belief);
        }
        rest.is_empty().then_some(Self {
            version,
            marked_down_ms: age.checked_sub(1),
            suspects,
        })
    }
}

/// What is known of one peer's detector.
#[derive(Debug)]
enum PeerDetector {
    /// Its release sends no opinion, so it disputes nothing.
    Mute,
    Says(Opinion),
}

/// This node's opinion, and the latest of each peer.
#[derive(Debug, Default)]
pub struct Opinions {
    version: u64,
    suspects: Suspects,
    witnesses: BTreeMap<NodeId, PeerDetector>,
    /// When this node last learned that two nodes considered a member down. This node itself can be that member.
    marked_down: BTreeMap<NodeId, MonoMs>,
    /// For each former suspect, the time on the clock of epochs at which this node stopped suspecting it.
    cleared: BTreeMap<NodeId, Hlc>,
    /// The members that a peer has begun to suspect. This node should probe them, to have an opinion of its own.
    challenged: BTreeSet<NodeId>,
    /// The members that a peer has had marked down. That peer may have sent their writes to fallbacks.
    reported_down: BTreeSet<NodeId>,
    /// The peers lack this node's latest opinion, or its news of a member that was marked down.
    has_news: bool,
    next_broadcast: MonoMs,
}

impl Opinions {
    /// This node's opinion, for a frame to `to`.
    pub fn for_peer(&self, now: MonoMs, to: NodeId) -> Opinion {
        let marked_down = self.marked_down.get(&to);
        Opinion {
            version: self.version,
            marked_down_ms: marked_down.map(|at| now.0.saturating_sub(at.0)),
            suspects: self.suspects.clone(),
        }
    }

    /// Takes the verdicts of this node's own detector. `epoch_time` reads the clock of epochs.
    pub fn judge(&mut self, now: MonoMs, suspects: &Suspects, epoch_time: impl Fn() -> Hlc) {
        if *suspects == self.suspects {
            return;
        }
        let before = std::mem::replace(&mut self.suspects, suspects.clone());
        for node in before.keys().filter(|it| !suspects.contains_key(it)) {
            self.cleared.insert(*node, epoch_time());
        }
        self.note_accusations(now, &before, suspects);
        self.version += 1;
        self.has_news = true;
    }

    /// Handles the new entries of one opinion. It takes two owners to replace a seat, so one node's verdict, such as
    /// that of a node that was cut off, is not enough.
    fn note_accusations(&mut self, now: MonoMs, before: &Suspects, after: &Suspects) {
        for (node, _) in after.iter().filter(|it| before.get(it.0) != Some(it.1)) {
            let others = self.witnesses.values().filter_map(|witness| match witness {
                PeerDetector::Says(opinion) => opinion.suspects.get(node),
                PeerDetector::Mute => None,
            });
            let mut beliefs = others.chain(self.suspects.get(node));
            if beliefs.clone().count() > 1 && beliefs.any(|it| *it == Belief::Down) {
                self.marked_down.insert(*node, now);
                // A member that this node still reaches must hear of it.
                self.has_news |= !self.suspects.contains_key(node);
            }
        }
    }

    /// Takes the opinion in a peer's probe or answer, or notes that the frame had none. Returns whether the frame
    /// may change a verdict, a dispute or the seat lease.
    pub fn heard(&mut self, now: MonoMs, me: NodeId, from: NodeId, told: Option<Opinion>) -> bool {
        let Some(told) = told else {
            self.witnesses.insert(from, PeerDetector::Mute);
            // It does not say whom it has marked down.
            self.reported_down.insert(me);
            return true;
        };
        self.note_down(&told.suspects);
        let marked_down = self.marked_down(me);
        if let Some(at) = told.marked_down_ms.and_then(|ms| now.0.checked_sub(ms)) {
            let latest = self.marked_down.entry(me).or_default();
            *latest = MonoMs(at.max(latest.0));
        }
        let before = match self.witnesses.get(&from) {
            Some(PeerDetector::Says(known)) if known.version >= told.version => {
                return self.suspects.contains_key(&from) || self.marked_down(me) != marked_down;
            }
            Some(PeerDetector::Says(known)) => known.suspects.clone(),
            Some(PeerDetector::Mute) | None => Suspects::new(),
        };
        // These verdicts have lasted until now.
        self.note_down(&before);
        let mut others = told.suspects.clone();
        others.remove(&me);
        self.witnesses.insert(from, PeerDetector::Says(told));
        self.note_accusations(now, &before, &others);
        let is_new = |node: &NodeId| !before.contains_key(node);
        self.challenged.extend(others.into_keys().filter(is_new));
        true
    }

    fn note_down(&mut self, suspects: &Suspects) {
        let down = suspects.iter().filter(|it| *it.1 == Belief::Down);
        self.reported_down.extend(down.map(|it| *it.0));
    }

    /// Takes the members that a peer has had marked down since the last call. This node can be one.
    pub fn take_reported_down(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.reported_down)
    }

    /// Forgets the opinion of a peer that has restarted, because its version numbers start again.
    pub fn forget(&mut self, peer: NodeId) {
        self.witnesses.remove(&peer);
    }

    /// Whether a member that this node has marked down may be reachable for one of the peers in `up`.
    pub fn is_disputed(&self, node: NodeId, up: &BTreeSet<NodeId>) -> bool {
        up.iter().any(|peer| match self.witnesses.get(peer) {
            Some(PeerDetector::Says(opinion)) => !opinion.suspects.contains_key(&node),
            Some(PeerDetector::Mute) => false,
            None => true,
        })
    }

    /// Whether some of the `peers` are `up`, and none that may be alive suspects `me`.
    pub fn is_reached_by(
        &self,
        me: NodeId,
        peers: impl Iterator<Item = NodeId>,
        up: &BTreeSet<NodeId>,
    ) -> bool {
        let mut alive = peers.filter(|it| up.contains(it) || self.is_disputed(*it, up));
        !up.is_empty()
            && alive.all(|peer| match self.witnesses.get(&peer) {
                Some(PeerDetector::Says(opinion)) => !opinion.suspects.contains_key(&me),
                Some(PeerDetector::Mute) => true,
                None => false,
            })
    }

    /// When two nodes last considered this member down, as far as this node knows.
    pub fn marked_down(&self, node: NodeId) -> Option<MonoMs> {
        self.marked_down.get(&node).copied()
    }

    /// Whether a claim with this time may have been made while this node suspected `node`. Such a claim has not
    /// waited for the writes of `node`.
    pub fn may_have_bypassed(&self, node: NodeId, claimed: Hlc) -> bool {
        self.suspects.contains_key(&node) || self.cleared.get(&node) >= Some(&claimed)
    }

    /// Takes the members that this node should probe.
    pub fn take_challenged(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.challenged)
    }

    /// When [`Self::take_broadcast`] will say yes.
    pub fn deadline(&self) -> Option<MonoMs> {
        self.has_news.then_some(self.next_broadcast)
    }

    /// Whether this node must now probe its reachable peers, to give them its opinion.
    pub fn take_broadcast(&mut self, now: MonoMs, peers: usize) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            self.has_news = false;
            self.next_broadcast = MonoMs(now.0 + BROADCAST_MS_PER_PEER * peers as u64);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const OWNER: NodeId = NodeId(2);
    const PEER: NodeId = NodeId(3);

    /// The detector of `PEER`, after each of these verdicts on `OWNER`.
    fn peer_after(beliefs: &[Belief]) -> Opinions {
        let mut peer = Opinions::default();
        for belief in beliefs {
            let entry = (*belief != Belief::Up).then_some((OWNER, *belief));
            peer.judge(MonoMs(100), &entry.into_iter().collect(), || Hlc(50));
        }
        peer
    }

    fn frame_of(peer: &Opinions, now_ms: u64, to: NodeId) -> Option<Opinion> {
        Opinion::decode(&peer.for_peer(MonoMs(now_ms), to).encode())
    }

    #[test]
    fn a_peers_verdict_is_reported_until_its_end() {
        use Belief::{Down, Suspect, Up};
        let mut opinions = Opinions::default();
        for (beliefs, is_reported) in [
            (&[Suspect][..], false),
            (&[Suspect, Down], true),
            (&[Suspect, Down], true),
            (&[Suspect, Down, Up], true),
            (&[Suspect, Down, Up], false),
        ] {
            opinions.heard(MonoMs(0), ME, PEER, frame_of(&peer_after(beliefs), 100, ME));
            let reported = opinions.take_reported_down();
            assert_eq!(reported.contains(&OWNER), is_reported, "{beliefs:?}");
        }
        opinions.heard(MonoMs(0), ME, PEER, None);
        assert_eq!(opinions.take_reported_down(), [ME].into());
    }

    #[test]
    fn a_verdict_is_disputed_until_every_reachable_peer_suspects_the_member() {
        let (mut opinions, up) = (Opinions::default(), BTreeSet::from([PEER]));
        assert!(opinions.is_disputed(OWNER, &up), "the peer has not spoken");
        assert!(!opinions.is_disputed(OWNER, &BTreeSet::new()));
        let mut hear = |beliefs: &[Belief]| {
            opinions.heard(MonoMs(0), ME, PEER, frame_of(&peer_after(beliefs), 100, ME));
            (opinions.is_disputed(OWNER, &up), opinions.take_challenged())
        };
        assert_eq!(hear(&[]), (true, [].into()));
        assert_eq!(hear(&[Belief::Suspect]), (false, [OWNER].into()));
        assert_eq!(hear(&[Belief::Suspect, Belief::Up]), (true, [].into()));
        assert_eq!(hear(&[Belief::Down]), (true, [].into()), "an older frame");
        opinions.forget(PEER);
        opinions.heard(MonoMs(0), ME, PEER, None);
        assert!(
            !opinions.is_disputed(OWNER, &up),
            "a frame without an opinion"
        );
    }

    #[test]
    fn a_member_hears_from_a_third_node_that_two_others_consider_it_down() {
        let (mut third, mut owner) = (Opinions::default(), Opinions::default());
        let told = frame_of(&peer_after(&[Belief::Down]), 100, ME);
        third.heard(MonoMs(900), ME, PEER, told);
        assert!(!third.take_broadcast(MonoMs(900), 2));
        let told = frame_of(&peer_after(&[Belief::Suspect]), 100, ME);
        third.heard(MonoMs(1_000), ME, NodeId(4), told);
        assert!(third.take_broadcast(MonoMs(1_000), 2));
        owner.heard(MonoMs(100), OWNER, ME, frame_of(&third, 1_300, OWNER));
        assert_eq!(owner.marked_down(OWNER), None, "that was before its start");
        owner.heard(MonoMs(5_000), OWNER, ME, frame_of(&third, 1_300, OWNER));
        assert_eq!(owner.marked_down(OWNER), Some(MonoMs(4_700)));
    }

    #[test]
    fn only_a_claim_from_before_the_end_of_a_suspicion_can_have_bypassed_a_member() {
        assert!(!peer_after(&[]).may_have_bypassed(OWNER, Hlc(1)));
        assert!(peer_after(&[Belief::Suspect]).may_have_bypassed(OWNER, Hlc(99)));
        let cleared = peer_after(&[Belief::Down, Belief::Up]);
        assert!(cleared.may_have_bypassed(OWNER, Hlc(50)));
        assert!(!cleared.may_have_bypassed(OWNER, Hlc(51)));
    }

    #[test]
    fn broadcasts_are_further_apart_in_a_larger_cluster() {
        let mut opinions = peer_after(&[Belief::Suspect]);
        assert!(opinions.take_broadcast(MonoMs(100), 100));
        assert_eq!(opinions.deadline(), None);
        opinions.judge(MonoMs(101), &Suspects::new(), || Hlc(0));
        assert!(!opinions.take_broadcast(MonoMs(599), 100));
        assert!(opinions.take_broadcast(MonoMs(600), 100));
    }

    #[test]
    fn the_encoding_is_frozen() {
        let mut opinion = peer_after(&[Belief::Down]).for_peer(MonoMs(105), OWNER);
        opinion.marked_down_ms = Some(5);
        let bytes = opinion.encode();
        assert_eq!(bytes, [&[1, 6, 2][..], &[0; 15], &[1]].concat());
        assert_eq!(Opinion::decode(&bytes[..18]), None);
    }
}
