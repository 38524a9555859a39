//! Logs who has dropped or emptied a bucket, or deleted a large range, and the time and the version that undo it.

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::key_uses::UsesKeys;
use drey_core::operation::keyspace::Outcome;
use drey_core::operation::{Branch, OpResult, Operation, Reply, TransactionResult, Write};
use drey_core::printable::printable;
use drey_core::{Error, Version};
use drey_node::runtime;

use super::{ADMINISTERED, ANONYMOUS};
use crate::text::moment::format_time;
use crate::{Backend, Caller};

/// The number of keys from which a delete is large.
const LARGE_KEYS_MIN: u64 = 1_000;

/// The time of a write comes from several readings of clocks in whole milliseconds, so it can be this much earlier
/// than the moment at which it was sent.
const ROUNDING_MS: u64 = 3;
/// In a cluster, it follows the median of the nodes' clocks, and this node's may be ahead.
const CLOCK_SKEW_MS: u64 = 100;

/// How much of each end of a range is logged.
const BOUND_CHARS_MAX: usize = 100;

/// A write that deletes a range. If it is dropped without an outcome, as after its caller has left, it is
/// logged too: the write may still be applied.
pub(crate) struct RangeDelete {
    identity: String,
    from: String,
    is_anonymous: bool,
    bucket: BucketName,
    /// The first of its ranges, or one that has all keys.
    range: KeyRange,
    is_drop: bool,
    /// A time that is before the write, by the clock of its group, too.
    before_ms: u64,
    is_settled: bool,
}

impl RangeDelete {
    pub(crate) fn of(operation: &Operation, caller: &Caller, backend: &Backend) -> Option<Box<RangeDelete>> {
        let Operation::Write(command) = operation else { return None };
        let is_drop = matches!(command.write, Write::DropBucket { .. });
        let mut widest = is_drop.then(KeyRange::default);
        command.write.for_each_key_use(|key_use| {
            if let Some(range) = key_use.removed_range().filter(|range| widest.is_none() || has_all_keys(range)) {
                widest = Some(range.clone());
            }
        });
        let (range, rules) = (widest?, backend.access());
        let is_alone = drey_node::node::instruments::members(backend.node()).iter().nth(1).is_none();
        Some(Box::new(RangeDelete {
            identity: caller.name(&rules),
            from: caller.address().to_string(),
            is_anonymous: rules.is_open(),
            bucket: command.bucket.clone(),
            range,
            is_drop,
            before_ms: runtime::now().wall_ms.saturating_sub(if is_alone { ROUNDING_MS } else { CLOCK_SKEW_MS }),
            is_settled: false,
        }))
    }

    pub(crate) fn ended(&mut self, answer: &Result<Reply, Error>) {
        self.is_settled = match answer {
            Ok(_) => true,
            Err(error) => !matches!(error.plain(), Error::OutcomeUnknown | Error::DeadlineExceeded),
        };
        match answer.as_ref().ok().and_then(deleted_keys) {
            None if matches!(answer, Ok(Reply::Dropped { existed: true })) => self.log("all", None),
            Some((None, version)) => self.log("all", Some(version)),
            Some((Some(keys), version)) if keys >= LARGE_KEYS_MIN || (keys > 0 && has_all_keys(&self.range)) => {
                self.log(&keys.to_string(), Some(version));
            }
            _ => {}
        }
    }

    fn log(&self, keys: &str, version: Option<Version>) {
        let RangeDelete { identity, from, bucket, range, .. } = self;
        let mut action = match has_all_keys(range) {
            true if self.is_drop => format!("drop bucket {bucket}"),
            true => format!("empty bucket {bucket}"),
            false => format!("delete {bucket}"),
        };
        let [start, end] = [&range.start, &range.end]
            .map(|bound| printable(&bound.as_deref().unwrap_or_default().escape_ascii().to_string(), BOUND_CHARS_MAX));
        if !has_all_keys(range) {
            action.push_str(&format!("/[{start}..{end})"));
        }
        let restore_to = format_time(self.before_ms);
        let version_before = version.map(|version| version.0.saturating_sub(1));
        if self.is_anonymous {
            tracing::info!(target: ANONYMOUS, identity, %from, action, %keys, %restore_to, version_before, "audit: deleted");
        } else {
            tracing::info!(target: ADMINISTERED, identity, %from, action, %keys, %restore_to, version_before, "audit: deleted");
        }
    }
}

impl Drop for RangeDelete {
    fn drop(&mut self) {
        if !self.is_settled {
            self.log("unknown", None);
        }
    }
}

/// No key is empty, so etcd's clients begin at the byte 0.
fn has_all_keys(range: &KeyRange) -> bool {
    range.end.is_none() && range.start.as_deref().is_none_or(|start| matches!(start, [] | [0]))
}

/// Returns how many keys the ranges of a write had, and its version. An emptying does not count them.
fn deleted_keys(reply: &Reply) -> Option<(Option<u64>, Version)> {
    match reply {
        Reply::DeleteRange { deleted, version, .. } => Some((*deleted, *version)),
        Reply::Batch { results, version } | Reply::Txn { results, version, .. } => {
            Some((Some(results.iter().map(of_op).sum()), *version))
        }
        Reply::Transaction { branch, version } => Some((Some(of_branch(branch)), *version)),
        Reply::Keyspace { header, outcome: Outcome::Branch(branch) } => Some((Some(of_branch(branch)), header.version)),
        _ => None,
    }
}

/// A result does not say of which operation it is, but only that of a range has several keys.
fn of_op(result: &OpResult) -> u64 {
    if result.affected > 1 { result.affected } else { 0 }
}

fn of_branch(branch: &Branch) -> u64 {
    let of_result = |result: &TransactionResult| match result {
        TransactionResult::Op(result) => of_op(result),
        TransactionResult::Removed { count, .. } => *count,
        TransactionResult::Transaction(nested) => of_branch(nested),
        _ => 0,
    };
    let is_rolled_back =
        branch.results.iter().any(|it| matches!(it, TransactionResult::Guarded { unmet: Some(_), .. }));
    if is_rolled_back { 0 } else { branch.results.iter().map(of_result).sum() }
}
