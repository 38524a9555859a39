//! Checks that something refers to each record of a group at rest, and that each reference has its
//! record. For the simulator: it reads the whole state.
//!
//! Each kind of record needs a rule here. One without a rule is a finding.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_types::name::{BucketName, KeyRange};
use drey_types::store::{Read, StoreError};

use crate::buckets::Aspect;
use crate::history::{History, Past};
use crate::keys::{
    KIND_BUCKET, KIND_CHANGES, KIND_DATA, KIND_DROPPED, KIND_EXPIRY, KIND_FORMER_NAMES, KIND_FUNCTIONS, KIND_HEAP,
    KIND_LEASES, KIND_LEDGER, KIND_MEMBERS, KIND_PIECE, KIND_REPLACED, KIND_ROUND, KIND_SESSION, StoreRange,
};
use crate::record::{Bucket, StoredRecord, ValueHeader, ValueRecord};
use crate::rounds::links::ROUNDS_KEPT;
use crate::state::Machine;

/// The records of a state that no rule has explained yet, and what is wrong so far.
pub(crate) struct Audit {
    unexplained: BTreeMap<Bytes, Bytes>,
    findings: Vec<String>,
}

/// The current keys of a bucket.
pub(crate) type Headers = BTreeMap<Bytes, ValueHeader>;

impl Audit {
    /// Explains all records of a range, and returns them.
    pub(crate) fn take_range(&mut self, (start, end): StoreRange) -> Vec<(Bytes, Bytes)> {
        self.unexplained.extract_if(Bytes::from(start)..Bytes::from(end), |_, _| true).collect()
    }

    /// Explains a record that must exist.
    pub(crate) fn require(&mut self, key: &[u8], by: &str) {
        let exists = self.unexplained.remove(key).is_some();
        self.ensure(exists, || format!("{by} lacks its record \"{}\"", key.escape_ascii()));
    }

    pub(crate) fn ensure(&mut self, holds: bool, finding: impl FnOnce() -> String) {
        if !holds {
            self.findings.push(finding());
        }
    }
}

impl Machine {
    /// Returns the first finding. The group must have had the time to remove all that is due.
    pub fn audit(&self, reader: &dyn Read) -> Result<Option<String>, StoreError> {
        let generation = self.generation();
        let ((start, end), mut unexplained) = (generation.range(), BTreeMap::new());
        reader.scan(&start, &end, false, &mut |key, value| {
            unexplained.insert(key, value);
            std::ops::ControlFlow::Continue(())
        })?;
        let mut audit = Audit { unexplained, findings: Vec::new() };
        // A start loads all of these, and `differs_from_store` compares them.
        for kind in [KIND_BUCKET, KIND_MEMBERS, KIND_SESSION, KIND_LEDGER, KIND_FORMER_NAMES, KIND_DROPPED] {
            audit.take_range(generation.kind_range(kind));
        }
        let rounds = audit.take_range(generation.kind_range(KIND_ROUND)).len() as u64;
        audit.ensure(rounds <= ROUNDS_KEPT, || format!("{rounds} rounds are kept"));
        let pieces = audit.take_range(generation.kind_range(KIND_PIECE)).len();
        audit.ensure(pieces == 0, || format!("{pieces} pieces of an abandoned write remain"));
        for (name, bucket) in self.buckets.records.iter() {
            self.audit_bucket(reader, name, bucket, &mut audit)?;
        }
        for aspect in Aspect::DEPENDENT {
            for name in self.buckets.with(aspect) {
                audit.ensure(self.buckets.records.contains_key(name), || format!("{aspect:?} of {name} has no bucket"));
                audit.require(&generation.key(&[&[aspect.kind()], &name.as_bytes()[..]].concat()), "a bucket");
            }
        }
        let stray = audit.unexplained.first_key_value().map(|(key, _)| {
            let has_rule = matches!(
                generation.suffix(key),
                [KIND_DATA | KIND_EXPIRY | KIND_FUNCTIONS | KIND_CHANGES | KIND_REPLACED | KIND_LEASES | KIND_HEAP, ..]
            );
            let what = if has_rule { "nothing refers to" } else { "the audit has no rule for" };
            format!("{what} \"{}\"", generation.suffix(key).escape_ascii())
        });
        Ok(audit.findings.into_iter().next().or(stray))
    }

    fn audit_bucket(
        &self,
        reader: &dyn Read,
        name: &BucketName,
        bucket: &Bucket,
        audit: &mut Audit,
    ) -> Result<(), StoreError> {
        let (generation, data_version) = (self.generation(), bucket.data_version());
        let history = self.buckets.histories.get(name);
        // The past states of a history have the keys that the bucket has lost at once.
        for former in history.into_iter().flat_map(History::former_data_versions) {
            audit.take_range(generation.numbered_range(KIND_DATA, former));
            audit.take_range(generation.numbered_range(KIND_EXPIRY, former));
        }
        let (data, index, mut headers) =
            (generation.data(data_version), generation.expiries(data_version), Headers::new());
        for (store_key, record) in audit.take_range(data.range(&KeyRange::default())) {
            let stored = StoredRecord::decode(&store_key, record)?;
            let (key, header) = (store_key.slice(data.len()..), stored.header);
            let sweep_ms = ValueRecord::from(stored).head(&store_key)?.and_then(|head| head.sweep_ms);
            if let Some(sweep_ms) = sweep_ms.filter(|_| sweep_ms != header.expiry_ms) {
                audit.require(&index.key(sweep_ms, &key), "a hash whose fields expire");
            }
            if let Some(expiry_ms) = header.expiry_ms {
                audit.require(&index.key(expiry_ms, &key), "a key that expires");
            }
            headers.insert(key, header);
        }
        // Any other entry of the index is of a value that a blind put has replaced. It goes when it is due.
        for (entry, _) in audit.take_range(index.range()) {
            let is_awaited = index.read(&entry).is_some_and(|(expiry_ms, _)| expiry_ms > self.clock_ms());
            audit.ensure(is_awaited || self.buckets.imports.contains_key(name), || {
                format!("{name:?} keeps the expired \"{}\"", entry.escape_ascii())
            });
        }
        // `stray_page` follows the links of the pages.
        if let Some(heap) = self.heaps.get(&data_version) {
            audit.ensure(heap.garbage == 0, || format!("{name:?} keeps unused pages: {heap:?}"));
            audit.take_range(generation.numbered_range(KIND_HEAP, data_version));
        }
        let Some(history) = history else { return Ok(()) };
        let past = Past {
            reader,
            history,
            generation,
            data_version,
            clock_ms: self.clock_ms(),
            walls_ahead_ms: 0,
            has_chains: true,
        };
        past.audit_changes(audit)?;
        // A restore forgets `emptied_version`.
        past.audit_leases(&headers, data_version > history.id, audit)
    }
}
