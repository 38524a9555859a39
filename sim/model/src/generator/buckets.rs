//! Writes that create, drop and rename buckets, and change their settings.

use drey_types::Version;
use drey_types::limits::{HISTORY_FOREVER_MS, HISTORY_MS_MAX};
use drey_types::operation::keyspace::KeyspaceWrite;
use drey_types::operation::policy::LimitsChange;
use drey_types::operation::{Moment, Write};

use super::Generator;

impl Generator<'_> {
    pub(super) fn keep_ms(&self) -> u64 {
        self.dice.pick(&[1_000, 4_000, 100_000, HISTORY_FOREVER_MS, HISTORY_MS_MAX])
    }

    fn max_bytes(&self) -> Option<u64> {
        self.dice.maybe(|| self.dice.pick(&[8, 60, 500, 100_000]))
    }

    fn default_ttl_ms(&self) -> Option<u64> {
        self.dice.one_in(3).then(|| self.duration_ms())
    }

    pub(super) fn creation(&self) -> Write {
        let (default_ttl_ms, max_bytes) = (self.default_ttl_ms(), self.max_bytes());
        let (if_not_exists, created_ms) = (self.dice.one_in(2), self.dice.below(9));
        match self.dice.below(12) {
            0..=3 => Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms },
            4..=6 => Write::CreateWithHistory {
                default_ttl_ms,
                max_bytes,
                if_not_exists,
                created_ms,
                keep_ms: self.keep_ms(),
            },
            7 | 8 => Write::Keyspace(KeyspaceWrite::Create { created_ms }),
            9 | 10 => Write::Keyspace(KeyspaceWrite::CreateYielding { created_ms, keep_ms: self.keep_ms() }),
            _ => self.import_from_etcd(),
        }
    }

    pub(super) fn bucket_write(&self) -> Write {
        let bucket = self.bucket();
        let created_version = Version(self.about(bucket.map_or(0, |bucket| bucket.created_version.0)));
        match self.dice.below(24) {
            0..=2 => Write::DropBucket { created_version: self.dice.maybe(|| created_version) },
            3..=5 => {
                Write::RenameBucket { to: self.dice.pick(self.names), created_version, replace: self.dice.one_in(2) }
            }
            6..=8 => Write::Protect { is_protected: self.dice.one_in(2) },
            9..=11 => Write::SetLimits(LimitsChange {
                default_ttl_ms: self.dice.maybe(|| self.default_ttl_ms()),
                max_bytes: self.dice.maybe(|| self.max_bytes()),
                evicts: self.dice.maybe(|| !self.dice.one_in(4)),
                had_default_ttl: self.dice.one_in(8),
            }),
            12..=14 => {
                let step = bucket.and_then(|bucket| bucket.policy.as_ref()).map_or(0, |policy| policy.step);
                Write::Evict { step: self.about(step), bytes: self.dice.pick(&[1, 6, 1_000]) }
            }
            15 | 16 => {
                let former = bucket.and_then(|bucket| bucket.functions.as_ref()).map_or(0, |(version, _)| version.0);
                Write::SetFunctions { former: Version(self.about(former)), functions: self.value() }
            }
            17 => Write::SkipVersions { last: Version(self.version().0 + self.dice.below(20)) },
            18..=20 => Write::SetHistory { keep_ms: (!self.dice.one_in(3)).then(|| self.keep_ms()) },
            _ => self.compaction(),
        }
    }

    /// Sets a quota that a few changes of the history exceed.
    pub(super) fn tight_quota(&self) -> Write {
        Write::SetLimits(LimitsChange::new(None, Some(self.dice.pick(&[2, 8])), None))
    }

    pub(super) fn compaction(&self) -> Write {
        match self.dice.one_in(2) {
            true => Write::Keyspace(KeyspaceWrite::Compact { to: self.version() }),
            false => Write::Compact { to: self.moment() },
        }
    }

    fn moment(&self) -> Moment {
        let wall_ms = self.judge.model.state.clock_ms.saturating_add_signed(self.judge.model.walls_ahead_ms);
        match self.dice.below(8) {
            0 => Moment::Now,
            1 => Moment::AgoMs(self.duration_ms()),
            2 => Moment::TimeMs(wall_ms.saturating_sub(self.duration_ms())),
            3 => Moment::TimeMs(wall_ms + self.duration_ms()),
            // A restore or a recovery may have skipped this version.
            4 => Moment::Version(
                self.history().and_then(|it| it.gaps.last()).map_or(Version(0), |(after, _)| after.next()),
            ),
            _ => Moment::Version(self.version()),
        }
    }
}
