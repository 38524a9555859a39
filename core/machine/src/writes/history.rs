//! The writes that begin, change and compact a history.

use drey_types::error::Error;
use drey_types::error::failure::Failure;
use drey_types::name::BucketName;
use drey_types::operation::{Moment, Reply};

use crate::applier::{Applier, Outcome};
use crate::history::{History, Past};

impl Applier<'_> {
    pub(crate) fn set_history(&mut self, name: &BucketName, keep_ms: Option<u64>) -> Outcome {
        match (self.target(name)?.has_history, keep_ms) {
            (true, Some(keep_ms)) => {
                let history = self.history_mut(name);
                history.keep_ms = keep_ms;
                history.set_yielding(false);
            }
            (false, Some(_)) if self.machine.heaps.contains_key(&self.target(name)?.data_version) => {
                let why = "the bucket has collections, or is still removing some, so it cannot have history";
                return Err(Error::Refused(why.to_owned()).into());
            }
            (false, Some(keep_ms)) => {
                let id = self.take_version();
                let history = History::new(name, id, keep_ms, self.machine.clock_ms());
                self.attach_history(name, history);
            }
            (true, None) if self.machine.buckets.histories[name].has_leases() => {
                return Err(Error::Refused(
                    "the bucket has leases, which need its history: revoke them first".to_owned(),
                )
                .into());
            }
            (_, None) => _ = self.remove_history(name),
        }
        Ok(self.describe_history(name))
    }

    pub(crate) fn compact(&mut self, name: &BucketName, to: Moment) -> Outcome {
        // The times of this entry's changes are needed.
        self.write_histories();
        let past = self.past(name)?;
        if past.history.replaying.is_some() {
            return Err(Error::Refused("the bucket is being restored".to_owned()).into());
        }
        let first = match (past.resolve(to), to) {
            (Err(failure), Moment::Version(version)) if version >= past.history.first => return Err(failure),
            (Err(Failure::Refused(Error::Compacted(_))), _) => return Ok(self.describe_history(name)),
            (version, _) => version?,
        };
        let first_ms = past.clock_of(first)?.unwrap_or(past.clock_ms);
        let history = self.history_mut(name);
        (history.first, history.first_ms) = (first, first_ms);
        let first_change = if matches!(to, Moment::Version(_)) { first } else { first.next() };
        history.first_change = history.first_change.max(first_change);
        self.purge_emptied(name);
        Ok(self.describe_history(name))
    }

    fn describe_history(&self, name: &BucketName) -> Reply {
        // Each replica counts sizes at its own pace, so a reply to a write must not have them.
        let (walls_ahead_ms, sizes) = (self.machine.meta.stamp.walls_ahead_ms, [].into());
        let info = self.machine.buckets.histories.get(name).map(|history| history.describe(walls_ahead_ms, &sizes));
        Reply::Histories(vec![info])
    }

    /// Returns a history, with the changes so far.
    pub(crate) fn past(&self, name: &BucketName) -> Result<Past<'_>, Error> {
        Ok(Past {
            reader: self,
            data_version: self.machine.bucket(name)?.data_version(),
            history: self.machine.buckets.histories.get(name).ok_or_else(|| Error::no_history(name))?,
            generation: self.machine.generation(),
            clock_ms: self.machine.clock_ms(),
            walls_ahead_ms: self.machine.meta.stamp.walls_ahead_ms,
            has_chains: self.has_bounds(),
        })
    }
}
