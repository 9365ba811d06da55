//! Injected (*planted*) bugs, which are the simulator's negative controls. Each is a plausible mistake in a store like
//! this one. The checkers are trusted because they catch them all.
//!
//! Bugs can be injected only in unit tests or with the `simulation` feature, and affect only the injecting thread. In
//! other builds, [`is_planted`] is the constant `false`.

macro_rules! wrong {
    ($($name:ident $text:literal)*) => {
        /// A bug that can be injected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Wrong {
            $(#[doc = $text] $name,)*
        }

        impl Wrong {
            /// All injectable bugs.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// A description of the bug.
            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

wrong! {
    OverwritesInsteadOfMerging "a replica's record is put in the place of ours"
    DotsAreIgnored "version vectors without dots: whose vector is greater wins"
    ActorIsReused "a restart goes on with the actor of the life before"
    OneNodeCountsTwice "two copies on one node count as two"
    ContextCoversUnseen "a reader's context covers siblings that it was not shown"
    ContextBeforeQuorum "the returned context covers all that the coordinator holds"
    HintCountsAtOnce "a hint is acknowledged before it is durable"
    HintGoesUnconditionally "an acknowledgement removes a hint that has changed since"
    RefusedCounts "an acknowledgement covers what it lists as refused"
    FailedLogAcknowledges "a node whose log has failed goes on acknowledging"
    ForwardIsRepeated "a forwarded write that may have left is sent again"
    HintsGoByAge "hints that are too old simply go"
    FlushIsScalar "a flush kills everything older than one time"
    HistoryIsFlat "an actor's history is one interval from its beginning"
    UnseenIsMintedOver "a write supersedes a sibling that its context has not seen"
    ReadsAskNobody "a read is answered from one copy, whatever it is"
    MissedAreForgotten "what a returning owner has missed is not sent to it"
    CountersAreTheGreatest "of increments on two sides the greater sum wins"
    RunsGoByActor "an actor has one sum for each counter, whatever it has forgotten"
    ForeignRunsAreTakenOver "whoever increments goes on with the sum of another node"
    SyncBeforeAll "an exchange counts that began before all members wrote to the new layout"
    RetireEarly "a layout retires as soon as this node reads by the next one"
    ReadUnsynced "reads go to new owners that lack something"
    LostIsWhole "a node that has lost its data takes itself for whole"
    ServeAfterYield "a seat that has yielded goes on coordinating"
    TrustAfterRestart "a start forgets what was promised, and trusts itself"
    UnseatedReadsNobody "who coordinates without a seat reads nobody before it decides"
    FirstOwnerIsSeat "the first owner by the layout coordinates, whatever was claimed"
    TimesStayAtHome "hybrid times are not carried on frames"
    ExpiryForgets "an expired value is forgotten by each node for itself, with its dot"
    CopiesEndThemselves "each copy of a collection ends by itself past its deadline"
    ExpireIsAWrite "EXPIRE counts as a write of the value, as late as itself"
    ClockBeforeCells "a change brings the clock of the whole key, and its own cells alone"
    CellsShareADot "elements put by one command share a dot"
    RemovalMintsNothing "whoever removes an element leaves no dot of its own"
    RemovalTakesUnseen "the removal of an element takes all its versions at other owners, seen or not"
    PlacesGoByTime "a pushed element stands by its time alone, whatever is there"
    TombstonesGoByAge "what is dead is forgotten once it is old enough"
    FloorIsScalar "the floor of a partition is one time for all who write"
    FloorBeforeExchange "a floor is taken over before what differs is exchanged"
    FallbackExtends "who has let go of a record takes its own past for unbroken"
    ForgetsWhenAllAgree "what is dead is forgotten once all are there, and nothing remembers it"
    LeavesHaveHistory "a hash tree tells copies apart by their histories"
    LeavesLackCells "a collection's leaf says who wrote last, not which cells there are"
    TransferIsUnverified "a partition counts as moved once it is asked for"
    MergeMiscounts "a merge takes elements away, and leaves their number"
    ClearedIsAVector "a delete of a collection covers all that is older than what it has seen"
    ClockComesAlone "the clock of a change is taken in before its cells"
    AnybodyFolds "whoever increments takes the runs of others into its own"
    FirstLayoutStays "of two layouts of one number each node keeps the one that it heard of first"
    SegmentGoesEarly "a log segment is deleted before its records are in the tree"
    EvictsDuringFlush "a record is evicted once the flusher has collected it"
    FilterMissesEvictions "an evicted key is not added to the filter of cold keys"
    SeatEvictsAlone "each owner evicts only its own copy, and the seat takes an evicted key for missing"
    UnreadKeyIsMissing "a key of which no owner can be read counts as missing"
    FeedGapsAreIgnored "a node that has missed notices of a peer invalidates nothing"
    LaggingReplicaIsSilent "a replica that has shown an old value does not report the write that replaces it"
    RedirectOvertakesReply "a redirected invalidation does not wait for the replies that it covers"
    WatchIsUnchecked "a transaction does not check its watched keys under the locks"
    UndeclaredKeysAreAssumed "a script's undeclared key counts as missing"
    AnEffectIsMissed "a key that a transaction has written on its copies is missing from its effects"
    PrepareIsUnchecked "a seat prepares a transaction that has lost its locks"
    RecoveryAborts "recovery aborts a transaction whatever was decided"
    ReceiptsAreIgnored "an increment counts twice if two seats have applied its intent"
    LateApplyIsANewWrite "a replaced seat applies an intent, and the writes rank at the time of the apply"
    CommandsIgnoreLocks "a plain command does not wait for a transaction's locks"
    EntriesAreNamedById "concurrent stream entries with one ID are the same element"
    EntriesGoByLocalActor "stream entries with one ID are ordered by this node's numbers for their writers"
    LateEntriesAreSkipped "a group delivers only entries behind its last delivered ID"
    GapsAreIgnored "a group takes a copy with a missing write for complete"
    LaterGroupWins "of concurrent states of a group the later one replaces the other"
    ClaimOutlivesAck "an acknowledged entry stays pending if it was claimed concurrently"
    DeliveryRewritesEntry "a group's read writes the entry that it delivers"
}

#[cfg(any(test, feature = "simulation"))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Wrong>> = const { std::cell::Cell::new(None) };
}

/// Injects a bug on this thread. `None` removes it.
#[cfg(any(test, feature = "simulation"))]
pub fn plant(wrong: Option<Wrong>) {
    PLANTED.set(wrong);
}

/// Whether this bug is injected on this thread.
#[inline]
#[cfg(any(test, feature = "simulation"))]
pub fn is_planted(wrong: Wrong) -> bool {
    PLANTED.get() == Some(wrong)
}

/// Always false, because this build cannot inject bugs.
#[inline]
#[cfg(not(any(test, feature = "simulation")))]
pub const fn is_planted(_wrong: Wrong) -> bool {
    false
}

/// The number of elements that merges have removed but [`Wrong::MergeMiscounts`] still counts. It is zero-sized in a
/// production build.
#[derive(Clone, Debug, Default)]
pub struct Miscount([usize; cfg!(any(test, feature = "simulation")) as usize]);

impl Miscount {
    /// Records that a merge has changed an element, or removed it if `is_gone`.
    #[inline]
    pub fn note(&mut self, is_gone: bool) {
        let more = usize::from(is_gone && is_planted(Wrong::MergeMiscounts));
        self.0.iter_mut().for_each(|count| *count += more);
    }

    /// The number of elements counted in excess.
    #[inline]
    pub fn get(&self) -> usize {
        self.0.iter().sum()
    }
}
