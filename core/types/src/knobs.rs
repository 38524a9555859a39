//! Knobs: sizes, steps and limits that the simulator makes small, so that little data reaches them.
//!
//! They need the feature `knobs`. Without it, [`Knob::or`] returns its argument, and the compiler
//! removes all of them. All nodes of a cluster must have the same knobs, since some change what an
//! entry stores.

macro_rules! knobs {
    ($($name:ident: $text:literal;)*) => {
        /// A constant of core that the simulator can replace.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Knob { $(#[doc = $text] $name,)* }

        impl Knob {
            /// All knobs, in the order of their declaration.
            pub const ALL: &'static [Knob] = &[$(Knob::$name,)*];
        }
    };
}

knobs! {
    TreePageBytes: "The size at which a page of a collection splits.";
    TreeBufferBytes: "The size of the buffer of a link.";
    BufferedEditBytes: "The size of a task's edits up to which they may be buffered.";
    GarbageListPages: "The length of a list of unused pages.";
    PreparedReadBytes: "How much is read to prepare an entry during its sync.";
    ElementPageBytes: "The size of a page of a scan of elements.";
    InnerScanKeys: "The keys in a page of the scans of tasks and of elements.";
    RoundTasks: "The most tasks of a round.";
    RoundOperations: "The most comparisons and steps of a round with several tasks.";
    BalancedTasks: "The size below which rounds are not balanced.";
    FencedRounds: "The rounds that have a fence after one has needed it.";
    WritingRounds: "The rounds with effects after which an executor skips the read index.";
    RoundsBeforeRest: "The rounds after which a stand-in rests, and those that are not logged after a refusal.";
    CallWindow: "The calls that a node's session may have in progress.";
    IdleSessions: "The sessions that a node keeps without calls.";
    ExpiredPerEntry: "The keys, and the leases, that one entry lets expire.";
    CompactedPerEntry: "The changes, and the unused pages, that one entry removes.";
    PendingBytes: "The size of an applier's changes above which they are spilled.";
    AppliedChangesBytes: "The size of an applier's changes above which it keeps none for watchers.";
    CountedBytes: "How much of a bucket one job counts.";
    ChangesPerRecord: "The changes in one record of a history.";
    FetchedChanges: "The changes that are read from a history at once.";
    ExaminedChanges: "The changes that one read of a watcher examines.";
    CompactionScanKeys: "The keys that a compaction collects before it removes them.";
    PastPageKeys: "The keys in one part of a state of a bucket with history.";
    KeyVersions: "The versions of a key in one reply.";
    EmptyingsKept: "How often a history can be emptied at once.";
    EventsPerReply: "The events after which a reply takes no further version.";
    QueryCost: "The effort of one read of a keyspace.";
    CountBlockKeys: "The keys in a new block of counts.";
    LeasePageItems: "The leases, or the keys of a lease, in one reply.";
    RemovedKeys: "The keys that one version of a keyspace removes.";
    ScannedKeys: "The number of neighboring keys from which on they are read with a scan.";
    PieceBytes: "The size of a write above which it is proposed in pieces, and that of a piece.";
    SlicesPerPortion: "The pieces or fragments that are encoded at a time.";
    PiecesUnderWay: "The pieces that are proposed and not applied.";
    FragmentBytes: "The size of a message above which it is sent in fragments, and that of a fragment.";
    OverlappingTasks: "The tasks that must wait for a round to begin during a commit.";
    SlowCommitMs: "The time of a commit from which on rounds overlap.";
    IndexedPuts: "One in so many puts of a key files the value that it replaces under that key.";
    ExpensiveBytes: "The size above which a write waits for its turn at the leader.";
    WindowWork: "The work of the slow writes that a leader has in flight.";
    BatchedKeys: "The keys that make a batch of reads worth its cost.";
    LinkWindowBytes: "The unacknowledged bytes of an idle link. The sizes for the pacing of writes follow from it.";
}

#[cfg(feature = "knobs")]
mod switch {
    use std::cell::Cell;

    use super::Knob;

    thread_local! {
        static VALUES: [Cell<Option<usize>>; Knob::ALL.len()] = const { [const { Cell::new(None) }; Knob::ALL.len()] };
    }

    impl Knob {
        /// Sets its value for this thread, or restores that of production.
        pub fn set(self, value: Option<usize>) {
            VALUES.with(|values| values[self as usize].set(value));
        }

        /// Returns its value in this thread, if it has one, or else that of production.
        #[inline]
        pub fn or(self, production: usize) -> usize {
            VALUES.with(|values| values[self as usize].get()).unwrap_or(production)
        }
    }
}

#[cfg(not(feature = "knobs"))]
impl Knob {
    /// Returns the value of production, because the feature `knobs` is off.
    #[inline(always)]
    pub const fn or(self, production: usize) -> usize {
        production
    }
}
