//! The parts in which a restore rebuilds a history.

use drey_types::Version;
use drey_types::codec::Codec;
use drey_types::operation::Write;
use drey_types::operation::keyspace::locks::Attributes;
use drey_types::operation::replay::Beginning;

use super::Generator;
use crate::inspection::{ReplayStep, StoredKind};

impl Generator<'_> {
    pub(super) fn replay(&self) -> Write {
        let part = self.history().and_then(|history| history.replaying);
        let steps = match self.history().filter(|_| part.is_some()) {
            None => self.first_steps(),
            Some(history) if history.version.next() >= history.id || self.dice.one_in(3) => {
                vec![ReplayStep::End(Version(self.about(history.version.max(history.first).0)))]
            }
            Some(history) => self.replayed_change(history.version),
        };
        Write::Replay { part: self.about(part.unwrap_or(0)), steps: steps.to_bytes(), is_copy: self.dice.one_in(2) }
    }

    fn wall_ms(&self) -> u64 {
        let model = &self.judge.model;
        (model.state.clock_ms.saturating_add_signed(model.walls_ahead_ms) + 200).saturating_sub(self.duration_ms())
    }

    fn first_steps(&self) -> Vec<ReplayStep> {
        let first = Version(self.judge.model.state.version.0.saturating_sub(self.dice.pick(&[0, 2, 6, 12])).max(1));
        let mut steps = vec![ReplayStep::Begin(Beginning {
            origin: self.dice.below(2),
            keep_ms: self.keep_ms(),
            first,
            first_ms: self.wall_ms(),
            first_change: first.next(),
            named_since: Version(0),
            gaps: Vec::new(),
        })];
        let lease = self.dice.maybe(|| self.lease_id());
        if let Some(id) = lease {
            steps.push(ReplayStep::Lease { id, ttl_ms: 1_000 });
            steps.extend(self.dice.maybe(|| ReplayStep::Session(self.session(id))));
        }
        steps.extend(self.dice.maybe(|| ReplayStep::Key {
            key: self.key().as_bytes().clone(),
            value: self.value(),
            expiry_ms: self.dice.one_in(4).then(|| self.wall_ms()),
            version: first,
            created: Version(1),
            puts: 2,
            lease: lease.unwrap_or(0),
        }));
        steps
    }

    fn replayed_change(&self, last: Version) -> Vec<ReplayStep> {
        let key = self.key().as_bytes().clone();
        let exists = self.bucket().is_some_and(|bucket| bucket.keys.contains_key(&key));
        let kind = match self.dice.below(8) {
            0 => StoredKind::Clear,
            1 | 2 if exists => self.dice.pick(&[StoredKind::Delete, StoredKind::Expire]),
            _ => StoredKind::Put,
        };
        let mut steps = Vec::new();
        if kind == StoredKind::Put {
            steps.extend(self.dice.one_in(3).then(|| ReplayStep::LeaseOfNext(self.lease())));
            let attributes = Attributes { flags: 1, lock_index: 1, lock: None };
            steps.extend(self.dice.one_in(4).then_some(ReplayStep::AttributesOfNext(attributes)));
        }
        let expiry_ms = self.dice.one_in(4).then(|| self.wall_ms());
        let version = Version(last.0 + u64::from(!self.dice.one_in(4)));
        steps.push(ReplayStep::Change { key, value: self.value(), expiry_ms, version, time_ms: self.wall_ms(), kind });
        steps
    }
}
