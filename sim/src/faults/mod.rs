//! The faults: their kinds, and the modules that decide when they happen. Each is counted where it
//! takes effect: a partition that no message runs into does not count.

pub mod disk_space;
pub mod network;
pub mod schedule;
pub mod targeted;

use std::fmt;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            /// All kinds.
            pub const ALL: &'static [Fault] = &[$(Fault::$name,)*];

            /// Returns the kind's name in reports.
            pub fn name(self) -> &'static str {
                match self { $(Fault::$name => $text,)* }
            }
        }
    };
}

kinds! {
    /// A datagram was lost.
    Lost = "lost",
    /// A datagram arrived twice.
    Duplicated = "duplicated",
    /// A datagram was delayed by itself, so others overtook it.
    Delayed = "delayed",
    /// A datagram was delayed together with all others between the same two hosts.
    Clogged = "clogged",
    /// A datagram arrived after one that was sent later.
    Reordered = "reordered",
    /// A datagram was lost in a symmetric partition.
    Partitioned = "partitioned",
    /// A datagram was lost in a one-way partition.
    PartitionedOneWay = "one-way",
    /// A datagram was in transit when its path was cut, and was lost.
    CutOnItsWay = "cut on its way",
    /// A datagram from or to a client was lost in a partition.
    ClientCutOff = "client cut off",
    /// A process was killed. Its writes remain in the page cache.
    Killed = "killed",
    /// A machine lost power.
    PowerCut = "power cut",
    /// All machines lost power at the same time.
    PowerCutOfAll = "power cut of all",
    /// A process died between two effects of one turn.
    DiedInTurn = "died in a turn",
    /// A machine lost power after its disk had hung for a while.
    DiedStalled = "died stalled",
    /// A machine lost power while its node was starting.
    DiedAtStart = "died at start",
    /// A process ended within the first writes after a crash.
    DiedAgain = "died again",
    /// A log write that was not synced was lost.
    WriteLost = "write lost",
    /// A log write that was not synced survived in part.
    WriteTorn = "write torn",
    /// A log write that was not synced survived completely.
    WriteKept = "write kept",
    /// The preparation of a log segment was interrupted.
    PreparationCutOff = "preparation cut off",
    /// A deleted log segment reappeared after a power cut.
    SegmentCameBack = "segment came back",
    /// A new log segment reused an old file, with its old content.
    SegmentRecycled = "segment recycled",
    /// The store lost the batches since it was last persisted.
    StoreRolledBack = "store rolled back",
    /// A log write was slow.
    SlowDisk = "slow disk",
    /// A log write took longer than an election timeout.
    DiskHangs = "disk hangs",
    /// A disk filled up.
    DiskFull = "disk full",
    /// A log segment could not be created for lack of disk space.
    NoRoomForSegment = "no room for a segment",
    /// The sync of a log write failed, and the process ended.
    SyncFailed = "sync failed",
    /// A store reported an error in the middle of a job, and the process ended.
    StoreFailed = "store failed",
    /// A storage job was slow.
    SlowStore = "slow store",
    /// A link broke although both processes continued.
    LinkBroken = "link broken",
    /// A node was told that a peer's process has ended, which may be wrong.
    SaidGone = "said to be gone",
    /// A node was told to transfer its leadership.
    HandedOver = "told to hand over",
    /// A process was suspended for a while.
    Paused = "paused",
    /// A node joined.
    Joined = "joined",
    /// A member left, or was removed.
    Left = "left",
    /// A member lost its disk.
    DiskGone = "disk gone",
    /// A write arrived again after it had been answered.
    Stray = "stray write",
    /// Clients opened more sessions than a group keeps.
    SessionsFlooded = "sessions flooded",
    /// A message was dropped because the queue of its link was full.
    LinkFull = "link full",
    /// A node was isolated while there were no other faults, and returned.
    WasAway = "was away",
    /// A node was found at an address that the list of members did not contain.
    Moved = "moved",
    /// A leader was isolated soon after its election.
    LeaderCutOff = "leader cut off",
    /// Two candidates campaigned in one term. The loser's vote request reached the winner later.
    VotedTwice = "vote held back",
    /// Replies to a leader were delayed while it was new or changed the configuration.
    LeaderHeldUp = "leader held up",
    /// Members that knew of a membership change were separated from those that did not.
    Parted = "parted by configuration",
    /// A member that was to leave was isolated.
    LeaverCutOff = "leaver cut off",
    /// A join request arrived again after its node had left.
    JoinCameLate = "join came late",
    /// A node got a place in the cluster but was never started.
    NeverCame = "never came",
    /// A synced bit of a log changed.
    BitLost = "bit lost",
    /// A member that had lost its disk returned under its old id.
    WipedCameBack = "wiped came back",
    /// An operator removed a member while another one was already lost.
    WrongRemoval = "wrong removal",
    /// A wall clock was set, to the right time or to a wrong one.
    WallClockSet = "wall clock set",
    /// A value in the store of a replica changed.
    ValueChanged = "value changed",
    /// All members but one lost their disks, and that one continued alone.
    QuorumLost = "quorum lost",
    /// A member lost its store, but not its log.
    StoreLost = "store lost",
    /// The disks of a node were replaced with an old copy.
    DiskRolledBack = "disk rolled back",
    /// A member sent a false message.
    PeerLied = "peer lied",
    /// An impostor claimed to be a member.
    StrangerLinked = "stranger linked",
    /// Two nodes connected, at least one of which runs an older version.
    OlderProgram = "older program",
    /// A node restarted with another number of shards.
    Resharded = "resharded",
    /// A drill was completed.
    Drilled = "drilled",
    /// A drill ended early, because its group got another leader or has too few members.
    DrillInterrupted = "drill interrupted",
}

/// How often each kind of fault occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    counts: Vec<u64>,
}

impl Default for Faults {
    fn default() -> Faults {
        Faults { counts: vec![0; Fault::ALL.len()] }
    }
}

impl Faults {
    /// Counts a fault.
    pub fn record(&mut self, fault: Fault) {
        self.counts[fault as usize] += 1;
    }

    /// Counts several faults of one kind.
    pub fn record_times(&mut self, fault: Fault, times: u64) {
        self.counts[fault as usize] += times;
    }

    /// Returns how often a fault occurred.
    pub fn count(&self, fault: Fault) -> u64 {
        self.counts[fault as usize]
    }

    /// Returns the number of kinds that occurred.
    pub fn kinds(&self) -> usize {
        self.counts.iter().filter(|&&count| count > 0).count()
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Faults) {
        self.counts.iter_mut().zip(&other.counts).for_each(|(count, other)| *count += other);
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut comma = "";
        for &fault in Fault::ALL {
            let count = self.count(fault);
            if count > 0 {
                write!(f, "{comma}{} {count}", fault.name())?;
                comma = ", ";
            }
        }
        Ok(())
    }
}
