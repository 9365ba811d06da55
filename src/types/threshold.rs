//! Thresholds: sizes and waits beyond which other code runs. A simulated run is too small to reach most of them, so
//! each seed lowers a few (`docs/internals/simulator.md`).
//!
//! A constant stays beside its use, and passes through its [`Threshold`] there. Without the feature `simulation`, that
//! compiles to the constant. Every guarantee must hold for every low value, so a bound that a safety argument assumes
//! has no low values here.

macro_rules! thresholds {
    ($($name:ident $low:tt $text:literal)*) => {
        /// A threshold that the simulator can lower.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(unreachable_pub, reason = "only the simulator exports it")]
        #[non_exhaustive]
        pub enum Threshold {
            $(#[doc = $text] $name,)*
        }

        #[cfg(feature = "simulation")]
        impl Threshold {
            /// All thresholds.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The values from which a seed draws.
            pub const fn low_values(self) -> &'static [usize] {
                match self {
                    $(Self::$name => &$low,)*
                }
            }
        }
    };
}

// The name, the low values, and what happens beyond the threshold.
thresholds! {
    // Requests and replication
    ReplyBytes [1, 16, 64] "A pipeline writes its replies before it runs more commands."
    ForwardedReplyBytes [1, 16, 64] "A seat answers before it runs more forwarded commands."
    PassBytes [1, 128, 512] "A pipeline commits its writes before it runs more commands."
    RegroupedBytes [96, 256] "A pipeline regroups its further writes after its next wait."
    SearchedReads [0, 1] "A write waits for all earlier reads of its pipeline."
    ComparedLeaves [1, 2] "A batch of reads takes another request."
    FrameBytes [1, 128, 512] "A group of writes takes another frame."
    PatchedBytes [16, 256] "A change of a string is sent and logged as a patch."
    OutlinedBytes [1, 64] "A node keeps the outline of a JSON document."
    AbandonedRanges [0, 1] "A link forgets which writes it has abandoned."
    RefusedWrites [0, 2] "A link forgets which writes its peer has refused."
    ReceiptReplyBytes [0, 4] "A receipt leaves its reply out."
    ReceiptInboxBytes [1, 512] "An owner forgets its oldest receipts."
    PairedStreak [0] "A write is completed between two nodes."
    MessagePageBytes [1, 256] "Missed messages take another page."

    // Transactions
    BatchJobs [1, 2, 3] "Further transactions take another commit."
    BatchKeys [1, 2, 4] "Transactions with further keys take another commit."
    GuessedKeys [0, 1, 2] "An attempt stops guessing, and locks its keys."
    DeclaredKeys [0, 1, 2] "A batch locks its keys before it runs."
    CommitRecordBytes [0, 64, 256] "A commit takes two phases instead of one round."
    OptionalIntentBytes [0, 64] "A commit in one partition takes one phase."
    OptimisticKeys [1, 2] "An optimistic read becomes a transaction."
    WholeCells [1, 4] "An executor gets an excerpt of a collection."
    WholePendingEntries [0, 2] "An excerpt of a stream leaves pending entries out."
    WholeStringBytes [16, 256] "An executor gets an excerpt of a string."
    ExcerptRequests [0, 1] "An executor fetches the whole string after all."
    IntentActors [0, 2] "An intent lists only the actors that it uses."
    StepLoads [0, 1] "A step that loads keys pins the cache."

    // Repair
    MissedKeyBytes [0, 3, 6] "A missed key schedules a sync of its partition."
    MissedBatchKeys [1, 2, 4] "Missed keys take another batch."
    RepairWindowBytes [0, 256] "A repair waits for acknowledgements."
    SuspectLeaves [2, 8] "A Merkle comparison leaves differences to the next one."
    SyncPageKeys [1, 2, 4] "A partition sync takes another page."
    SyncedCells [2, 8, 129] "A collection is synced instead of being sent as one record."
    SyncListedCells [1, 8] "A collection sync takes another answer."
    SyncTakenCells [1, 4, 32] "A collection sync takes another request."
    SyncLackingCells [2, 16] "A collection sync leaves elements to another scan."
    CatchUpUs [0, 5_000] "A read stops waiting for writes in flight, and repairs a collection."

    // Expiry and garbage collection
    SplitMs [] "A split frees dead records. A promise ends there, so only a script lowers it."
    RemovedBytes [] "A seat remembers no further removal in an outage. A promise ends there too."
    HistoryIntervals [0, 1, 2] "A write trims its key's history."
    StrongExpiryKeys [1, 2] "Expired strong keys take another transaction."
    ColdDeadlineBytes [0, 256] "The deadlines of cold keys are left to the sweep."
    SweepRecords [32, 256] "A sweep takes another step."
    SweepLoadedKeys [0, 1] "A sweep forgets which keys it has loaded."
    SievedCells [4, 32, 128] "A collection is deleted in steps."

    // Storage
    PageKeys [2, 4, 16] "A page of the memtable splits."
    PackedListCells [1, 2, 4] "A list becomes a tree."
    PackedBytes [32, 256] "A collection of any type becomes a tree."
    LeafBytes [1, 64, 256] "A leaf of a collection's tree splits."
    PartialCells [2, 8, 129] "A collection on disk is loaded in part."
    LogGroupBytes [0, 256] "A group is logged in pieces."
    LogPieceBytes [32, 128] "Such a group takes another piece."
    BlockingFsyncUs [0] "A worker goes on serving during the fsync of its group."
    FlushStepWork [1, 32] "A flush releases its partition's lock, and takes another step."
    LoadBatchItems [1, 2] "Cold keys take another batch."
    LoadBatchBytes [1, 128] "A batch skips the keys that no command waits for."
    DenseReadKeys [2, 4] "A batch is read by a scan."
    CommandLoads [0, 1] "A command that loads keys pins the cache."
    FilterStepEntries [1, 4] "The scan for a filter of cold keys takes another step."
    WarmBatchKeys [1, 2] "Warming releases its partition's lock."
}

impl Threshold {
    /// Whether `amount > usual`.
    #[inline]
    pub fn is_exceeded(self, amount: usize, usual: usize) -> bool {
        amount > self.limit(amount, usual)
    }

    /// Whether `amount >= usual`.
    #[inline]
    pub fn is_reached(self, amount: usize, usual: usize) -> bool {
        amount >= self.limit(amount.saturating_add(1), usual)
    }

    /// Returns `usual`, as the size of the pieces in which the caller takes `amount`.
    #[inline]
    #[cfg(not(feature = "simulation"))]
    #[expect(
        clippy::unused_self,
        reason = "only the simulator tells thresholds apart"
    )]
    pub const fn limit(self, _amount: usize, usual: usize) -> usize {
        usual
    }

    /// Returns `usual` or this thread's lower value, and notes whether `amount` crosses it.
    #[cfg(feature = "simulation")]
    pub fn limit(self, amount: usize, usual: usize) -> usize {
        STATES.with_borrow_mut(|states| {
            let Some(state) = states.get_mut(self as usize) else {
                return usual;
            };
            let limit = state.lowered.map_or(usual, |it| it.min(usual));
            state.is_crossed |= amount > limit;
            limit
        })
    }
}

/// One threshold during a simulated run.
#[cfg(feature = "simulation")]
pub struct State {
    pub lowered: Option<usize>,
    pub is_crossed: bool,
}

#[cfg(feature = "simulation")]
thread_local! {
    /// In the order of [`Threshold::ALL`]. It is empty outside `sim::Lowered::apply`.
    pub static STATES: std::cell::RefCell<Vec<State>> = const { std::cell::RefCell::new(Vec::new()) };
}
