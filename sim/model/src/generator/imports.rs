//! The steps of imports from Redis and from etcd. An import can be abandoned, or taken over by another.

use drey_types::Version;
use drey_types::operation::keyspace::{FIRST_VERSION, ImportStep, ImportedChange, KeyspaceWrite, Lease};
use drey_types::operation::replication::{ReplicationStep, Token};
use drey_types::operation::{Entry, KeyValue, Write};
use drey_types::unfinished_buckets::staged_name;

use super::Generator;

impl Generator<'_> {
    pub(super) fn import_from_redis(&self) -> Write {
        let present = self.bucket().and_then(|bucket| bucket.import.as_ref()).map(|import| import.token);
        let Token { claim, sequence } = present.unwrap_or_default();
        let mut token = Token { claim: self.about(claim).max(1), sequence: self.about(sequence) };
        let staged = self.judge.model.staged_copy_of(&self.name);
        let new_copy = || staged_name(&self.name, self.judge.model.groups);
        let copy =
            if self.dice.one_in(12) { Some(new_copy()) } else { staged.clone().filter(|_| !self.dice.one_in(4)) };
        let progress = self.dice.maybe(|| self.value());
        let step = match self.dice.below(if present.is_none() && !self.dice.one_in(4) { 1 } else { 16 }) {
            0 => {
                token.claim = 1 + self.dice.below(3);
                ReplicationStep::Claim {
                    source: "a Redis".into(),
                    former: self.about(claim),
                    adopts_keys: !self.dice.one_in(4),
                }
            }
            1 => ReplicationStep::End,
            2 => ReplicationStep::Load { copy, parts: self.part_after_gap() },
            3 => ReplicationStep::Heartbeat,
            4 => ReplicationStep::Stage { copy: new_copy() },
            5 | 6 if staged.is_none() && !self.dice.one_in(4) => ReplicationStep::Stage { copy: new_copy() },
            5..=7 => ReplicationStep::Swap { progress: self.value() },
            8 | 9 => ReplicationStep::Load { copy, parts: self.parts() },
            10 | 11 => ReplicationStep::Edit { copy: None, edits: self.edits(), progress },
            _ => ReplicationStep::of_ops(copy, self.dice.several(1, 3, || self.simple_op()), progress),
        };
        Write::Replicate { token, step }
    }

    pub(super) fn import_from_etcd(&self) -> Write {
        let import = self.judge.model.import_of_keyspace(&self.name).filter(|_| !self.dice.one_in(10));
        let has_all_keys = import.map(|import| import.complete.is_some());
        let version = Version(self.about(self.judge.model.version_of(&self.name).0).max(1));
        let begin = || ImportStep::Begin { version: Version(version.0 + self.dice.below(3)), created_ms: 7 };
        let is_protected = self.bucket().is_some_and(|bucket| bucket.protection.is_some());
        let step = match (has_all_keys, self.dice.below(8)) {
            (None, 0..=5) => begin(),
            (Some(true), 1 | 2) if is_protected => begin(),
            (_, 6) => ImportStep::Leases(
                self.dice.several(1, 2, || Lease::new(self.lease_id(), 1_000, self.dice.pick(&[1, 1_000]))),
            ),
            (_, 7) | (Some(true), 0) => ImportStep::End,
            (Some(false), 1..) => ImportStep::Keys { version, keys: self.copied_keys(), is_last: self.dice.one_in(2) },
            _ => ImportStep::Changes(self.imported_changes()),
        };
        Write::Keyspace(KeyspaceWrite::Import { source: self.about(5), step })
    }

    fn copied_lease(&self) -> u64 {
        self.dice.maybe(|| self.lease_id()).unwrap_or(0)
    }

    /// The state of etcd at one version does not change, so a key that is copied again is the same.
    fn copied_keys(&self) -> Vec<KeyValue> {
        let version = self.history().map_or(Version(1), |history| history.first);
        let copied = |key: bytes::Bytes| {
            let number = u64::from(key[0]) + key.len() as u64;
            let version = Version(1 + number % version.0);
            KeyValue::new(Entry::plain(key.clone(), key, version, None), Version(1), 1 + number % 2, number % 3)
        };
        // The first revision of etcd has no keys.
        self.dice.several(0, if version > FIRST_VERSION { 3 } else { 0 }, || copied(self.key().as_bytes().clone()))
    }

    fn imported_changes(&self) -> Vec<ImportedChange> {
        let Some(history) = self.history() else { return Vec::new() };
        let (version, ordinal) = history.next_imported();
        let mut next = (self.about(version.0), ordinal);
        self.dice.several(1, 4, || {
            let (version, ordinal, is_last) = (Version(next.0), next.1, !self.dice.one_in(3));
            next = if is_last { (next.0 + 1, 0) } else { (next.0, next.1 + 1) };
            let value = (!self.dice.one_in(5)).then(|| self.value());
            ImportedChange { key: self.key(), value, lease: self.copied_lease(), version, ordinal, is_last }
        })
    }
}
