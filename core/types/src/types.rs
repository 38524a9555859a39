//! Ids, indexes, terms and time. Each has its own type, so that they cannot be mixed up.

use std::fmt;

use sha2::{Digest, Sha256};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number!(
    /// The id of a cluster's member. It is never 0, and never used for another member.
    NodeId(u64)
);
number!(
    /// The id of a Raft group. Group 0 is the system group. The others have the buckets.
    GroupId(u32)
);
number!(
    /// The number of a shard: an executor thread of a node, and everything that it owns.
    ShardId(u32)
);
number!(
    /// A Raft term.
    Term(u64)
);
number!(
    /// The position of an entry in a group's Raft log; the first is 1.
    LogIndex(u64)
);
number!(
    /// The number of writes that a group has applied. A key has the version of its last write. 0
    /// means that there was no write.
    Version(u64)
);
number!(
    /// The id of an unanswered request of a shard. The caller chooses an unused number below
    /// [`RequestId::OWN`].
    RequestId(u64)
);
number!(
    /// The id of an output of a shard until its completion.
    Ticket(u64)
);
number!(
    /// A random number that a node draws when it creates its data directory. It distinguishes the
    /// directory from a new one of the same node.
    Incarnation(u64)
);

impl Incarnation {
    /// Returns a hash that identifies this number without revealing it.
    pub fn digest(self) -> u64 {
        let digest = Sha256::digest(self.0.to_le_bytes());
        digest.iter().take(8).fold(0, |digest, &byte| digest << 8 | u64::from(byte))
    }
}

impl RequestId {
    /// The first id that a shard uses for requests from its peers.
    pub const OWN: RequestId = RequestId(1 << 63);
}

/// The id of a store's open view, for a scan in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ViewId {
    /// The number of the view within its shard.
    pub number: u64,
    /// The peer that has the view. `None` if it is this node.
    pub at: Option<NodeId>,
}

impl ViewId {
    /// The bit of `number` that marks the scan of a bucket with history.
    pub const OF_HISTORY: u64 = 1 << 63;

    /// Returns whether the scan is of a bucket with history. Then it holds no view, and a new scan
    /// at its version can continue it on any node.
    pub fn is_of_history(self) -> bool {
        self.number & Self::OF_HISTORY != 0
    }

    /// Returns the id of a view of this node.
    pub fn here(number: u64) -> ViewId {
        ViewId { number, at: None }
    }
}

impl Version {
    /// The number of bits for the versions of one epoch.
    const EPOCH_BITS: u32 = 40;

    /// Returns the version after this one.
    pub fn next(self) -> Version {
        Version(self.0.saturating_add(1))
    }

    /// Returns the version before this one, or 0.
    pub fn previous(self) -> Version {
        Version(self.0.saturating_sub(1))
    }

    /// The version at which a recovered or restored cluster continues. The data may lack the last
    /// writes. This version is higher than any that these writes had, if there were fewer than 2^40
    /// of them in a group.
    pub fn of_next_epoch(self) -> Version {
        Version(((self.0 >> Self::EPOCH_BITS) + 2) << Self::EPOCH_BITS)
    }

    /// Returns the version without the bits that count the writes of one epoch.
    pub fn start_of_epoch(self) -> Version {
        Version(self.0 >> Self::EPOCH_BITS << Self::EPOCH_BITS)
    }
}

/// The id of a cluster, which never changes. It is shown as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The current time. The caller provides it, because core has no clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tick {
    /// Milliseconds since an arbitrary time. It never goes back.
    pub mono_ms: u64,
    /// Milliseconds since the Unix epoch, by this node's wall clock. It may jump.
    pub wall_ms: u64,
}
