//! The operations of the clients: the times of their calls and returns, and their results. The
//! checkers know nothing else about the clients.
//!
//! The keys are divided into objects. An object is a small set of keys, and no operation uses keys
//! of two objects. So each object can be checked by itself, and batches over several keys are still
//! checked as a whole. Some objects have a bucket of their own, which is created and dropped, and
//! is part of the object. A value is identified by the write that wrote it: no two writes write the
//! same value, and no two creations create the same bucket.

use drey_core::GroupId;

/// The most keys of one object.
pub const OBJECT_KEYS_MAX: usize = 3;

/// Identifies a value. 0 stands for an absent key.
pub type ValueId = u32;

/// The id for an absent key.
pub const ABSENT: ValueId = 0;

/// The position of a key in its object.
pub type Slot = usize;

/// Identifies a set of keys that are checked together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId(pub usize);

/// What a read found: the value and its version, or nothing.
pub type Found = Option<(ValueId, u64)>;

/// The condition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The key has this version; 0: it is absent.
    VersionIs(u64),
    /// The key has this value.
    ValueIs(ValueId),
    /// The key exists, or does not.
    Exists(bool),
}

/// A step of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Sets a key.
    Put(Slot, ValueId),
    /// Deletes a key.
    Delete(Slot),
    /// Reads a key.
    Get(Slot),
}

/// An operation that a client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// A linearizable read of these keys at one moment.
    Read(Vec<Slot>),
    /// A linearizable scan of all keys, by their common prefix.
    Scan,
    /// A local read of these keys.
    ReadLocal(Vec<Slot>),
    /// A local scan of all keys.
    ScanLocal,
    /// Sets one key.
    Put {
        /// The key.
        slot: Slot,
        /// The new value.
        value: ValueId,
        /// The condition.
        guard: Option<Guard>,
    },
    /// Deletes one key.
    Delete {
        /// The key.
        slot: Slot,
        /// The condition.
        guard: Option<Guard>,
    },
    /// A batch of steps, all or none.
    Batch(Vec<Step>),
    /// A transaction, which performs one of two lists of steps.
    Txn {
        /// If all of these hold, `success` is performed.
        compare: Vec<(Slot, Guard)>,
        /// The steps if all conditions hold.
        success: Vec<Step>,
        /// The steps otherwise.
        failure: Vec<Step>,
    },
    /// Deletes all keys of the object, by a range or by emptying its own bucket.
    Clear,
    /// Creates the object's bucket.
    Create {
        /// Identifies the new bucket.
        value: ValueId,
        /// Whether an existing bucket is not an error.
        if_not_exists: bool,
    },
    /// Drops the object's bucket.
    Drop {
        /// Drops only the bucket that this version has created.
        version: Option<u64>,
    },
    /// A linearizable description of the object's bucket.
    Describe,
    /// A linearizable list of the buckets whose names begin with that of the object's bucket.
    List,
}

impl Call {
    /// Returns the slots that a read with this many results has read.
    pub fn slots_read(&self, found: usize) -> Vec<Slot> {
        match self {
            Call::Read(slots) | Call::ReadLocal(slots) => slots.clone(),
            Call::Scan | Call::ScanLocal => (0..found).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns whether the operation can change anything.
    pub fn writes(&self) -> bool {
        !matches!(self, Call::Read(_) | Call::Scan | Call::Describe | Call::List) && !self.is_local()
    }

    /// Returns whether it reads a node's own copy, which may be stale. Such reads are not part of
    /// the linearizable order.
    pub fn is_local(&self) -> bool {
        matches!(self, Call::ReadLocal(_) | Call::ScanLocal)
    }

    /// Returns the slots that may be without a value after the operation.
    pub fn may_delete(&self) -> Vec<Slot> {
        let deleted = |step: &Step| match step {
            Step::Delete(slot) => Some(*slot),
            Step::Put(..) | Step::Get(_) => None,
        };
        match self {
            Call::Delete { slot, .. } => vec![*slot],
            Call::Batch(steps) => steps.iter().filter_map(deleted).collect(),
            Call::Txn { success, failure, .. } => success.iter().chain(failure).filter_map(deleted).collect(),
            Call::Clear | Call::Drop { .. } => (0..OBJECT_KEYS_MAX).collect(),
            _ => Vec::new(),
        }
    }
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a read, for each requested slot.
    Read(Vec<Found>),
    /// The result of a scan.
    Scanned {
        /// What it found in each slot.
        found: Vec<Found>,
        /// The version of the group that it shows.
        version: u64,
    },
    /// The result of a put.
    Put {
        /// Whether the condition held.
        applied: bool,
        /// The version of the write, or of the value that failed the condition.
        version: u64,
        /// The previous value, if it was requested.
        previous: Option<Found>,
    },
    /// The result of a delete.
    Delete {
        /// Whether the condition held.
        applied: bool,
        /// Whether the key existed.
        existed: bool,
        /// The version of the group afterwards.
        version: u64,
        /// The previous value, if it was requested.
        previous: Option<Found>,
    },
    /// The result of a batch.
    Batch {
        /// The version of all its writes.
        version: u64,
        /// For each step, the number of changed keys and the value that it read.
        results: Vec<(u64, Found)>,
    },
    /// The result of a transaction.
    Txn {
        /// Whether all conditions held.
        succeeded: bool,
        /// The version of all its writes.
        version: u64,
        /// The results of the performed steps, as for a batch.
        results: Vec<(u64, Found)>,
    },
    /// The result of deleting all keys.
    Cleared {
        /// The slots that lost their values, if the reply names them.
        deleted: Option<Vec<Slot>>,
        /// The version of the group afterwards.
        version: u64,
    },
    /// The result of creating a bucket.
    Created {
        /// The bucket that exists now, and the version that created it.
        bucket: (ValueId, u64),
        /// Whether it is new.
        created: bool,
    },
    /// The bucket already existed.
    BucketExists,
    /// The result of dropping a bucket.
    Dropped {
        /// Whether it existed.
        existed: bool,
    },
    /// The description of a bucket.
    Described {
        /// The bucket, and the version that created it.
        bucket: (ValueId, u64),
        /// The number of its keys.
        keys: u64,
    },
    /// The object's bucket does not exist.
    NoBucket,
    /// The operation was refused before it was proposed, and never takes effect.
    Refused,
    /// The operation may have taken effect, may still do so, or never will.
    Unknown,
}

/// An operation of a client. Its times are positions in the single sequence of all calls and
/// returns. Reports of failures contain the `Debug` output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The object.
    pub object: ObjectId,
    /// The client.
    pub client: usize,
    /// The host of the node that received it, for people.
    pub node: u64,
    /// The operation.
    pub call: Call,
    /// The number of the node's process, if it did not end meanwhile.
    pub process: Option<u64>,
    /// When it was sent.
    pub called: u64,
    /// When the reply arrived, or when the client gave up.
    pub returned: u64,
    /// The result.
    pub outcome: Outcome,
    /// The simulated time of the call, for people.
    pub called_ms: u64,
    /// The simulated time of the return, for people.
    pub returned_ms: u64,
}

impl Operation {
    /// Returns whether the outcome is known and not a refusal.
    pub fn is_completed(&self) -> bool {
        !matches!(self.outcome, Outcome::Refused | Outcome::Unknown)
    }

    /// Returns what a read found, one item for each of [`Call::slots_read`].
    pub fn found(&self) -> &[Found] {
        match &self.outcome {
            Outcome::Read(found) | Outcome::Scanned { found, .. } => found,
            _ => &[],
        }
    }

    /// Returns the steps of a batch or transaction that were certainly performed, with their
    /// results.
    pub fn steps_done(&self) -> impl Iterator<Item = (Step, (u64, Found))> {
        let (steps, results): (&[Step], &[(u64, Found)]) = match (&self.call, &self.outcome) {
            (Call::Batch(steps), Outcome::Batch { results, .. }) => (steps, results),
            (Call::Txn { success, .. }, Outcome::Txn { succeeded: true, results, .. }) => (success, results),
            (Call::Txn { failure, .. }, Outcome::Txn { succeeded: false, results, .. }) => (failure, results),
            _ => (&[], &[]),
        };
        steps.iter().copied().zip(results.iter().copied())
    }

    /// Returns the slots that this operation has certainly changed: true if they got a value, false
    /// if they lost it.
    pub fn slots_changed(&self) -> Vec<(Slot, bool)> {
        match (&self.call, &self.outcome) {
            (Call::Put { slot, .. }, Outcome::Put { applied: true, .. }) => vec![(*slot, true)],
            (Call::Delete { slot, .. }, Outcome::Delete { applied: true, existed: true, .. }) => vec![(*slot, false)],
            (Call::Clear, Outcome::Cleared { deleted: Some(slots), .. }) => {
                slots.iter().map(|&slot| (slot, false)).collect()
            }
            // Some of them had a value. None has one now.
            (Call::Clear, Outcome::Cleared { deleted: None, .. }) => {
                (0..OBJECT_KEYS_MAX).map(|slot| (slot, false)).collect()
            }
            _ => {
                let changed = |(step, (affected, _)): (Step, (u64, Found))| match step {
                    Step::Put(slot, _) => Some((slot, true)),
                    Step::Delete(slot) if affected > 0 => Some((slot, false)),
                    Step::Delete(_) | Step::Get(_) => None,
                };
                self.steps_done().filter_map(changed).collect()
            }
        }
    }

    /// Returns the version of a write that has certainly changed something.
    pub fn written_version(&self) -> Option<u64> {
        match &self.outcome {
            Outcome::Created { bucket: (_, version), created: true } => Some(*version),
            Outcome::Put { version, .. }
            | Outcome::Delete { version, .. }
            | Outcome::Batch { version, .. }
            | Outcome::Cleared { version, .. }
            | Outcome::Txn { version, .. } => (!self.slots_changed().is_empty()).then_some(*version),
            _ => None,
        }
    }
}

/// All operations of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations in the order of their calls.
    pub operations: Vec<Operation>,
    /// The group of each object.
    pub groups: Vec<GroupId>,
    /// The keys of each object, for people.
    pub names: Vec<Vec<String>>,
    /// Whether each object has its own bucket, which does not exist at first.
    pub own_buckets: Vec<bool>,
}

impl History {
    /// Returns the operations of each object, in the order of their calls.
    pub fn by_object(&self) -> Vec<Vec<&Operation>> {
        let mut objects = vec![Vec::new(); self.groups.len()];
        for operation in &self.operations {
            objects[operation.object.0].push(operation);
        }
        objects
    }
}
