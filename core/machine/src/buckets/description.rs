//! Describes all aspects of buckets at once, for clients, findings and backups.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_types::error::failure::Failure;
use drey_types::name::BucketName;
use drey_types::operation::BucketInfo;
use drey_types::operation::bucket_state::BucketState;
use drey_types::operation::policy::Policy;
use drey_types::operation::replication::{ETCD, Import, ImportInfo};
use drey_types::store::Read;

use super::{Aspect, Buckets};
use crate::history::History;
use crate::{Catalog, Machine};

impl Machine {
    /// Returns what a backup needs of a bucket, apart from its keys.
    pub fn state_and_functions(
        &self,
        reader: &dyn Read,
        name: &BucketName,
    ) -> Result<(BucketState, Option<Bytes>), Failure> {
        let catalog = self.catalog();
        let functions = catalog.functions(reader, name)?.map(|entry| entry.value);
        Ok((catalog.state_of(reader, name, self.clock_ms())?, functions))
    }
}

impl Catalog {
    /// Describes the buckets that have a maximum size, or any aspect beside their record. The positions of imports are
    /// left out, because they can be large.
    pub fn notable_states(&self, reader: &dyn Read, clock_ms: u64) -> Result<Vec<BucketState>, Failure> {
        let bounded = self.buckets.records.iter().filter(|(_, it)| it.max_bytes.is_some()).map(|(name, _)| name);
        let with_aspects = Aspect::DEPENDENT.into_iter().flat_map(|aspect| self.buckets.with(aspect));
        let names: BTreeSet<&BucketName> = bounded.chain(with_aspects).collect();
        let describe = |name: &BucketName| {
            let mut state = self.state_of(reader, name, clock_ms)?;
            state.import.iter_mut().for_each(|info| info.import.progress.clear());
            Ok(state)
        };
        names.into_iter().filter(|name| self.buckets.records.contains_key(name)).map(describe).collect()
    }

    pub fn state_of(&self, reader: &dyn Read, name: &BucketName, clock_ms: u64) -> Result<BucketState, Failure> {
        let Buckets { records: _, histories, with_functions, protected, policies, imports } = &self.buckets;
        let history = histories.get(name);
        let bytes_estimate = self.bounded_size(name).unwrap_or_default();
        // Before format 18, only the history knew of an import from etcd.
        let import = imports.get(name).cloned().or_else(|| {
            let history = history.filter(|history| history.import().is_some())?;
            Some(Import { source: ETCD.to_owned(), seen_ms: history.last.clock_ms, ..Import::default() })
        });
        let (leases, leases_max) = match history {
            Some(_) => self.past(reader, name, clock_ms)?.leases_and_limit()?,
            None => (0, 0),
        };
        Ok(BucketState {
            info: BucketInfo { bytes_estimate, ..self.bucket(name)?.describe(name, self.group) },
            history: history.map(|history| history.describe(self.walls_ahead_ms, &self.sizes)),
            history_yields: history.is_some_and(History::yields),
            leases,
            leases_max,
            has_functions: with_functions.contains(name),
            is_protected: protected.contains_key(name),
            policy: policies.get(name).map(Policy::shown),
            import: import.map(|import| ImportInfo { idle_ms: clock_ms.saturating_sub(import.seen_ms), import }),
            lacks_keys: history.is_some_and(|history| history.complete_version().is_none()),
        })
    }
}
