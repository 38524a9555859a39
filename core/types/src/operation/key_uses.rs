//! What a write does with keys.
//!
//! Permissions, protection, quotas, the audit log, prefetching and the list of calls all ask this file, and none of
//! them looks into a write by itself. No match here has a default arm, so a new operation does not compile until it
//! is described.

use std::ops::ControlFlow::{self, Break, Continue};

use bytes::Bytes;

use super::keyspace::locks::{Action, GuardedOp, Locking};
use super::keyspace::{ImportStep, KeyspaceWrite};
use super::replication::ReplicationStep;
use super::{BatchOp, Comparison, Condition, Transaction, TransactionOp, Write};
use crate::collection::parts::Parts;
use crate::collection::write::{Edits, Step};
use crate::name::{Key, KeyRange};

/// One thing that a write may do with a key or a range.
#[derive(Clone, Copy)]
pub struct KeyUse<'a> {
    /// The keys.
    pub keys: Keys<'a>,
    /// What the caller learns about them.
    pub reading: Reading,
    /// How they change.
    pub effect: Effect<'a>,
    /// When this happens.
    pub when: When,
}

/// The keys of a [`KeyUse`].
#[derive(Clone, Copy, Debug)]
pub enum Keys<'a> {
    /// The write names this key.
    One(&'a Bytes),
    /// The write names this range.
    Range(&'a KeyRange),
    /// The stored data determines the keys, so they can be any of the bucket.
    Stored,
}

/// What the caller of a write learns about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The caller learns at most whether the key existed.
    Nothing,
    /// The key is compared, or the reply describes it without a value of any size.
    Compared,
    /// The reply may have the stored value.
    Returned,
}

/// How a write changes a key.
#[derive(Clone, Copy)]
pub enum Effect<'a> {
    /// The key stays as it is.
    Nothing,
    /// The key gets this value, and a time to live or a lease. The lease is 0 without one.
    Put {
        /// The value.
        value: &'a [u8],
        /// The time to live.
        ttl_ms: Option<u64>,
        /// The lease.
        lease: u64,
    },
    /// The key keeps a part of its state, such as its time to live. Its new value has at least these bytes.
    Update(&'a [u8]),
    /// A collection is edited. The function returns the size of the largest new element, which takes time to find.
    Edit(&'a dyn Fn() -> usize),
    /// The key gets another time to live or loses its lock, and the bucket does not grow by it.
    Touch,
    /// The key is removed.
    Remove,
}

/// The branch of a write that has a [`KeyUse`]. All branches of a nested transaction count as its outermost one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// The key is used if the conditions of the write hold, or if the write has none.
    Success,
    /// The key is used if a condition of the write does not hold.
    Failure,
    /// The key is compared in order to choose between those two.
    Always,
}

/// Takes one use after the other, and breaks when it has seen enough.
type Visit<'v> = &'v mut dyn FnMut(KeyUse<'_>) -> ControlFlow<()>;

impl<'a> Keys<'a> {
    /// Returns the key if there is only one, also if the write names it as a range.
    pub fn only(self) -> Option<&'a Bytes> {
        match self {
            Keys::One(key) => Some(key),
            Keys::Range(range) => range.only_key(),
            Keys::Stored => None,
        }
    }

    /// Returns the keys as a range, if the write names them.
    pub fn to_range(self) -> Option<KeyRange> {
        match self {
            Keys::One(key) => Some(KeyRange::of_key(key.clone())),
            Keys::Range(range) => Some(range.clone()),
            Keys::Stored => None,
        }
    }
}

impl<'a> KeyUse<'a> {
    /// Returns whether the keys may change.
    pub fn changes(&self) -> bool {
        !matches!(self.effect, Effect::Nothing)
    }

    /// Returns the range that is removed, unless it has room for only one key.
    pub fn removed_range(&self) -> Option<&'a KeyRange> {
        match (self.keys, self.effect) {
            (Keys::Range(range), Effect::Remove) if range.only_key().is_none() => Some(range),
            _ => None,
        }
    }

    /// Returns whether the bucket may grow.
    pub fn adds_data(&self) -> bool {
        match self.effect {
            Effect::Put { .. } | Effect::Update(_) | Effect::Edit(_) => true,
            Effect::Nothing | Effect::Touch | Effect::Remove => false,
        }
    }

    /// Returns the size of the key with its new value, or with the largest new element of its collection.
    pub fn entry_bytes(&self) -> usize {
        let value_bytes = match self.effect {
            Effect::Put { value, .. } | Effect::Update(value) => value.len(),
            Effect::Edit(largest_element) => largest_element(),
            Effect::Nothing | Effect::Touch | Effect::Remove => return 0,
        };
        self.keys.only().map_or(0, Bytes::len) + value_bytes
    }

    fn new(keys: Keys<'a>, reading: Reading, effect: Effect<'a>) -> KeyUse<'a> {
        KeyUse { keys, reading, effect, when: When::Success }
    }

    fn of_key(key: &'a Key, reading: Reading, effect: Effect<'a>) -> KeyUse<'a> {
        KeyUse::new(Keys::One(key.as_bytes()), reading, effect)
    }

    fn comparison(keys: Keys<'a>) -> KeyUse<'a> {
        KeyUse { keys, reading: Reading::Compared, effect: Effect::Nothing, when: When::Always }
    }
}

/// Something that uses keys.
pub trait UsesKeys {
    /// Visits each use, in the order of the write. Both branches count, whichever would run.
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()>;

    /// Visits all uses.
    fn for_each_key_use(&self, mut visit: impl FnMut(KeyUse<'_>)) {
        _ = self.try_key_uses(&mut |key_use| {
            visit(key_use);
            Continue(())
        });
    }

    /// Returns the named keys that change if the conditions of the write hold, and those that change otherwise.
    fn written_ranges(&self) -> [Vec<KeyRange>; 2] {
        let mut ranges = [Vec::new(), Vec::new()];
        self.for_each_key_use(|key_use| {
            if key_use.changes() {
                ranges[usize::from(key_use.when == When::Failure)].extend(key_use.keys.to_range());
            }
        });
        ranges
    }

    /// Returns whether any use passes a test.
    fn any_key_use(&self, mut test: impl FnMut(KeyUse<'_>) -> bool) -> bool {
        self.try_key_uses(&mut |key_use| if test(key_use) { Break(()) } else { Continue(()) }).is_break()
    }
}

impl UsesKeys for Write {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        match self {
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                let put = Effect::Put { value, ttl_ms: *ttl_ms, lease: 0 };
                visit(KeyUse::of_key(key, reading_of(condition, *return_previous), put))
            }
            Write::Delete { key, condition, return_previous } => {
                visit(KeyUse::of_key(key, reading_of(condition, *return_previous), Effect::Remove))
            }
            Write::Expire { key, condition, .. } => {
                visit(KeyUse::of_key(key, reading_of(condition, false), Effect::Touch))
            }
            Write::DeleteRange { range, return_keys, .. } => visit(removal(range, *return_keys)),
            Write::Batch { ops } => ops.iter().try_for_each(|op| visit(op.key_use())),
            Write::Txn { compare, success, failure } => {
                compare.iter().try_for_each(|(key, _)| visit(KeyUse::comparison(Keys::One(key.as_bytes()))))?;
                success.iter().try_for_each(|op| visit(op.key_use()))?;
                failure.iter().try_for_each(|op| visit(KeyUse { when: When::Failure, ..op.key_use() }))
            }
            Write::Transaction(transaction) => transaction.try_key_uses(visit),
            Write::Keyspace(write) => write.try_key_uses(visit),
            Write::Edits(edits) => edits.try_key_uses(visit),
            Write::Load { parts, .. } => parts.try_key_uses(visit),
            Write::LoggedRound(round) => round.operations().try_for_each(|operation| {
                let Ok(key) = operation.key() else { return Continue(()) };
                let largest_element = || operation.largest_element();
                visit(KeyUse::of_key(&key, Reading::Compared, Effect::Edit(&largest_element)))
            }),
            Write::Replicate { step, .. } => match step {
                ReplicationStep::Edit { edits, .. } => edits.try_key_uses(visit),
                ReplicationStep::Load { parts, .. } => parts.try_key_uses(visit),
                // The end of an import lets keys expire.
                ReplicationStep::Swap { .. } | ReplicationStep::End => visit(stored_keys(Effect::Remove)),
                ReplicationStep::Claim { .. } | ReplicationStep::Stage { .. } | ReplicationStep::Heartbeat => {
                    Continue(())
                }
            },
            Write::DropBucket { .. } | Write::RenameBucket { .. } | Write::Evict { .. } => {
                visit(stored_keys(Effect::Remove))
            }
            Write::Replay { .. } => visit(stored_keys(Effect::Update(&[]))),
            Write::CreateBucket { .. }
            | Write::CreateWithHistory { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::SetFunctions { .. }
            | Write::SetLimits(_)
            | Write::Protect { .. }
            | Write::SkipVersions { .. }
            | Write::OpenSession
            | Write::System(_)
            | Write::SetBackup { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)
            | Write::ChangeAccess(_) => Continue(()),
        }
    }
}

impl UsesKeys for KeyspaceWrite {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        let put = |value, lease| Effect::Put { value, ttl_ms: None, lease };
        match self {
            KeyspaceWrite::Transaction { transaction, .. } => transaction.try_key_uses(visit),
            KeyspaceWrite::Revoke { .. } | KeyspaceWrite::RevokeWithin { .. } => visit(stored_keys(Effect::Remove)),
            KeyspaceWrite::Import { step, .. } => match step {
                ImportStep::Begin { .. } => visit(stored_keys(Effect::Remove)),
                ImportStep::Keys { keys, .. } => keys.iter().try_for_each(|it| {
                    visit(KeyUse::new(Keys::One(&it.entry.key), Reading::Nothing, put(&it.entry.value, it.lease)))
                }),
                ImportStep::Changes(changes) => changes.iter().try_for_each(|change| {
                    let effect = change.value.as_deref().map_or(Effect::Remove, |value| put(value, change.lease));
                    visit(KeyUse::of_key(&change.key, Reading::Nothing, effect))
                }),
                ImportStep::Leases(_) | ImportStep::End => Continue(()),
            },
            KeyspaceWrite::Create { .. }
            | KeyspaceWrite::CreateYielding { .. }
            | KeyspaceWrite::Compact { .. }
            | KeyspaceWrite::Grant { .. }
            | KeyspaceWrite::GrantSession { .. }
            | KeyspaceWrite::Renew { .. } => Continue(()),
        }
    }
}

impl UsesKeys for Transaction {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        for comparison in &self.compare {
            visit(KeyUse::comparison(match comparison {
                Comparison::Key { key, .. } => Keys::One(key.as_bytes()),
                Comparison::Range { range, .. } => Keys::Range(range),
            }))?;
        }
        for (when, ops) in [(When::Success, &self.success), (When::Failure, &self.failure)] {
            ops.iter().try_for_each(|op| op.try_key_uses(&mut |key_use| visit(KeyUse { when, ..key_use })))?;
        }
        Continue(())
    }
}

impl UsesKeys for TransactionOp {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        let returned_if = |is_returned: bool| if is_returned { Reading::Returned } else { Reading::Nothing };
        visit(match self {
            TransactionOp::Transaction(nested) => return nested.try_key_uses(visit),
            TransactionOp::Op(op) => op.key_use(),
            TransactionOp::Scan(read) => KeyUse::new(Keys::Range(&read.range), Reading::Returned, Effect::Nothing),
            TransactionOp::Query(it) => KeyUse::new(Keys::Range(&it.read.range), Reading::Returned, Effect::Nothing),
            TransactionOp::Set { key, value, lease, with_previous } => {
                let effect = match (value, lease) {
                    (Some(value), Some(lease)) => Effect::Put { value, ttl_ms: None, lease: *lease },
                    (value, _) => Effect::Update(value.as_deref().unwrap_or_default()),
                };
                KeyUse::of_key(key, returned_if(*with_previous), effect)
            }
            TransactionOp::Remove { range, with_previous } => {
                KeyUse::new(Keys::Range(range), returned_if(*with_previous), Effect::Remove)
            }
            TransactionOp::Guarded(op) => op.key_use(),
        })
    }
}

impl UsesKeys for Edits {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        self.compare.iter().try_for_each(|expected| visit(KeyUse::comparison(Keys::One(expected.key.as_bytes()))))?;
        self.steps.iter().try_for_each(|step| match step {
            // The applier refuses a round with a range, and no policy may give it another reply.
            Step::Op(BatchOp::DeleteRange { .. }) => Continue(()),
            Step::Op(op) => visit(op.key_use()),
            Step::Edit { key, edits, .. } => {
                let largest_element = || crate::collection::largest_element_in(edits);
                visit(KeyUse::of_key(key, Reading::Nothing, Effect::Edit(&largest_element)))
            }
            Step::Rename { from, to } => {
                visit(KeyUse::of_key(from, Reading::Nothing, Effect::Remove))?;
                visit(KeyUse::of_key(to, Reading::Nothing, Effect::Update(&[])))
            }
        })
    }
}

impl UsesKeys for Parts {
    fn try_key_uses(&self, visit: Visit<'_>) -> ControlFlow<()> {
        self.iter().try_for_each(|part| {
            let sizes = part.elements.iter().map(|element| element.iter().map(Bytes::len).sum());
            let largest_element = || sizes.clone().max().unwrap_or(0);
            visit(KeyUse::of_key(&part.key, Reading::Nothing, Effect::Edit(&largest_element)))
        })
    }
}

impl BatchOp {
    pub fn key_use(&self) -> KeyUse<'_> {
        let (key, reading, effect) = match self {
            BatchOp::DeleteRange { range, return_keys } => return removal(range, *return_keys),
            BatchOp::Put { key, value, ttl_ms } => {
                (key, Reading::Nothing, Effect::Put { value, ttl_ms: *ttl_ms, lease: 0 })
            }
            BatchOp::Delete { key } => (key, Reading::Nothing, Effect::Remove),
            BatchOp::Get { key } => (key, Reading::Returned, Effect::Nothing),
            BatchOp::Increment { key, .. } => (key, Reading::Compared, Effect::Update(&[])),
            BatchOp::Append { key, value } | BatchOp::Replace { key, value } => {
                (key, Reading::Nothing, Effect::Update(value))
            }
            BatchOp::Expire { key, .. } => (key, Reading::Nothing, Effect::Touch),
        };
        KeyUse::of_key(key, reading, effect)
    }
}

impl GuardedOp {
    /// Each result describes the key, so none of these is a blind write.
    fn key_use(&self) -> KeyUse<'_> {
        let effect = match &self.action {
            Action::Read => return KeyUse::of_key(&self.key, Reading::Returned, Effect::Nothing),
            Action::Check => Effect::Nothing,
            Action::Delete => Effect::Remove,
            Action::SetFlags(_) => Effect::Update(&[]),
            Action::Put { .. } if self.is_small_release() => Effect::Touch,
            Action::Put { value, locking, .. } => match locking {
                Locking::Acquire(lease) => Effect::Put { value, ttl_ms: None, lease: *lease },
                Locking::Keep | Locking::Release => Effect::Put { value, ttl_ms: None, lease: 0 },
            },
        };
        KeyUse::of_key(&self.key, Reading::Compared, effect)
    }
}

fn reading_of(condition: &Option<Condition>, returns_previous: bool) -> Reading {
    match condition {
        _ if returns_previous => Reading::Returned,
        Some(_) => Reading::Compared,
        None => Reading::Nothing,
    }
}

fn removal(range: &KeyRange, returns_keys: bool) -> KeyUse<'_> {
    KeyUse::new(Keys::Range(range), if returns_keys { Reading::Compared } else { Reading::Nothing }, Effect::Remove)
}

fn stored_keys(effect: Effect<'_>) -> KeyUse<'_> {
    KeyUse::new(Keys::Stored, Reading::Nothing, effect)
}
