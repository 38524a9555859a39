//! Turns the parts of an archived bucket into checked writes. A restore commits them, and a verification drops them.

use drey_types::Version;
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::name::BucketName;
use drey_types::operation::{Command, Write};

use super::{Part, Record, expiring_batches, loading_writes, restoring_batches};

/// A bucket that is being filled.
#[derive(Clone, Debug)]
pub struct Loader {
    bucket: BucketName,
    has_default_ttl: bool,
    is_copy: bool,
    history_parts: u64,
}

/// The writes of one part. Each can be repeated.
#[derive(Debug)]
pub struct Load {
    /// Batches may be applied in any order, and the others only in this one.
    pub commands: Vec<Command>,
    /// The number of keys that they complete.
    pub keys: u64,
}

impl Loader {
    /// Begins with an empty bucket. `is_copy` says that its final name is not the archived one.
    pub fn new(bucket: BucketName, has_default_ttl: bool, is_copy: bool) -> Loader {
        Loader { bucket, has_default_ttl, is_copy, history_parts: 0 }
    }

    /// Returns the writes of the next part. Keys that have expired by `now_ms` are left out.
    pub fn load(&mut self, part: Part, now_ms: u64) -> Result<Load, Error> {
        let mut keys = 0;
        let writes = match part {
            Part::History(steps) => {
                self.history_parts += 1;
                vec![Write::Replay { part: self.history_parts - 1, steps, is_copy: self.is_copy }]
            }
            Part::Record(Record::Entries { read_ms, entries }) => {
                let elapsed_ms = now_ms.saturating_sub(read_ms);
                let mut batches =
                    if self.history_parts > 0 { expiring_batches(&entries, elapsed_ms)? } else { Vec::new() };
                batches.extend(restoring_batches(entries, elapsed_ms, self.has_default_ttl)?);
                keys = batches.iter().map(|batch| batch.keys).sum();
                batches.into_iter().map(|batch| Write::Batch { ops: batch.ops }).collect()
            }
            Part::Collections { read_ms, mut parts } => {
                let elapsed_ms = if is_on(Mutation::CollectionsNotAged) { 0 } else { now_ms.saturating_sub(read_ms) };
                let complete = parts.iter().filter(|part| !part.more);
                keys = complete.filter(|part| part.ttl_ms.is_none_or(|ttl_ms| ttl_ms > elapsed_ms)).count() as u64;
                parts.iter_mut().for_each(|part| part.age(elapsed_ms));
                loading_writes(parts, true)?
            }
            // The bucket is new, so only an earlier attempt can have set any.
            Part::Functions(functions) => vec![Write::SetFunctions { former: Version(0), functions }],
            Part::Limits(limits) => vec![Write::SetLimits(limits)],
            Part::Record(_) | Part::Identities(_) | Part::Protection | Part::Omission(_) => Vec::new(),
        };
        let commands: Vec<_> =
            writes.into_iter().map(|write| Command { bucket: self.bucket.clone(), id: None, write }).collect();
        commands.iter().try_for_each(Command::validate)?;
        Ok(Load { commands, keys })
    }
}
