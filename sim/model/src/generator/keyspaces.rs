//! Transactions, the leases of etcd's API, and the sessions and locks of Consul's.

use drey_types::Version;
use drey_types::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, LockSession, Locking};
use drey_types::operation::keyspace::{KeyspaceWrite, Query, SortField};
use drey_types::operation::{Comparison, Operand, RangeRead, Relation, Transaction, TransactionOp, Write};

use super::Generator;

impl Generator<'_> {
    /// Draws a lease that the bucket has, or one of a few ids that it may have had.
    pub(crate) fn lease(&self) -> u64 {
        let leases = self.judge.model.keyspace(&self.name).into_iter().flat_map(|keyspace| keyspace.leases.keys());
        self.dice.pick_any(leases.copied()).filter(|_| !self.dice.one_in(8)).unwrap_or_else(|| self.lease_id())
    }

    pub(super) fn lease_id(&self) -> u64 {
        self.dice.pick(&[1, 2, 3, u64::MAX])
    }

    pub(super) fn session(&self, id: u64) -> LockSession {
        let behavior = self.dice.pick(&[Behavior::Release, Behavior::Delete]);
        let lock_delay_ms = self.dice.pick(&[0, 50, 5_000]);
        LockSession { id, index: self.dice.below(9), behavior, lock_delay_ms, description: self.value() }
    }

    pub(super) fn keyspace_write(&self) -> Write {
        let ttl_ms = self.dice.pick(&[50, 1_000, 5_000, 100_000]);
        Write::Keyspace(match self.dice.below(24) {
            0 => KeyspaceWrite::Compact { to: self.version() },
            1 | 2 => KeyspaceWrite::Grant { id: self.dice.maybe(|| self.lease_id()).unwrap_or(0), ttl_ms },
            3..=5 => KeyspaceWrite::GrantSession { session: self.session(self.lease_id()), ttl_ms },
            6 => KeyspaceWrite::Renew { ids: self.dice.several(1, 3, || self.lease()) },
            7 => KeyspaceWrite::Revoke { id: self.lease() },
            8 | 9 => KeyspaceWrite::RevokeWithin {
                id: self.lease(),
                keys: self.dice.several(0, 2, || self.range()).into_iter().collect(),
            },
            10..=14 => {
                self.of_keyspace(Transaction::new(Vec::new(), self.dice.several(1, 3, || self.guarded()), Vec::new()))
            }
            15..=17 => {
                self.of_keyspace(Transaction::new(Vec::new(), self.dice.several(1, 3, || self.set()), Vec::new()))
            }
            _ => self.of_keyspace(self.transaction(true, 0)),
        })
    }

    fn of_keyspace(&self, transaction: Transaction) -> KeyspaceWrite {
        KeyspaceWrite::Transaction { transaction, reply_bytes_max: if self.dice.one_in(10) { 100 } else { 1 << 20 } }
    }

    pub(super) fn transaction(&self, of_keyspace: bool, depth: u64) -> Transaction {
        let op = || match self.dice.below(if of_keyspace || self.dice.one_in(4) { 14 } else { 7 }) {
            0..=3 => TransactionOp::Op(self.op()),
            4 | 5 => TransactionOp::Scan(self.range_read()),
            6 if depth < 2 => TransactionOp::Transaction(self.transaction(of_keyspace, depth + 1)),
            6..=8 => TransactionOp::Query(self.query()),
            9 | 10 => TransactionOp::Remove { range: self.range(), with_previous: self.dice.one_in(2) },
            _ => self.set(),
        };
        let compare = self.dice.several(0, 2, || self.comparison());
        Transaction::new(compare, self.dice.several(1, 3, op), self.dice.several(0, 3, op))
    }

    fn set(&self) -> TransactionOp {
        TransactionOp::Set {
            key: self.key(),
            value: (!self.dice.one_in(8)).then(|| self.value()),
            lease: (!self.dice.one_in(8)).then(|| self.dice.maybe(|| self.lease()).unwrap_or(0)),
            with_previous: self.dice.one_in(2),
        }
    }

    fn comparison(&self) -> Comparison {
        let operand = match self.dice.below(8) {
            0 => Operand::Version(self.version()),
            1 => Operand::Value(self.value()),
            2 => Operand::Created(self.version()),
            3 => Operand::Puts(self.dice.below(3)),
            4 => Operand::Lease(self.lease()),
            _ => {
                let key = self.key();
                return Comparison::Key { condition: self.condition(&key), key };
            }
        };
        let relation = self.dice.pick(&[Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater]);
        Comparison::Range { range: self.range(), relation, operand }
    }

    pub(crate) fn range_read(&self) -> RangeRead {
        RangeRead {
            range: self.range(),
            limit: self.dice.below(4),
            reverse: self.dice.one_in(2),
            keys_only: self.dice.one_in(3),
            at: self.dice.one_in(3).then(|| self.version()),
        }
    }

    pub(crate) fn query(&self) -> Query {
        let versions = || match self.dice.below(6) {
            0 => self.version()..=Version(u64::MAX),
            1 => Version(0)..=self.version(),
            _ => Version(0)..=Version(u64::MAX),
        };
        Query {
            read: self.range_read(),
            sort: self
                .dice
                .maybe(|| self.dice.pick(&[SortField::Version, SortField::Value, SortField::Created, SortField::Puts])),
            count_only: self.dice.one_in(6),
            versions: versions(),
            created: versions(),
        }
    }

    fn guarded(&self) -> TransactionOp {
        let key = self.key();
        let holder = self.bucket().and_then(|bucket| bucket.keys.get(key.as_bytes())).map_or(0, |value| value.lease);
        let mut guard = match self.dice.below(12) {
            0 => Guard::Exists(self.dice.one_in(2)),
            1 => Guard::VersionIs(self.version_of_key(&key)),
            2 => Guard::MissingOr(self.version_of_key(&key)),
            3 => Guard::HeldBy(self.lease()),
            _ => Guard::Always,
        };
        let flags = self.dice.below(2);
        let put = |locking| Action::Put { value: self.value(), flags, locking };
        let action = match self.dice.below(12) {
            0 => Action::Check,
            1 => Action::Read,
            2 => Action::Delete,
            3 => Action::SetFlags(flags),
            4 | 5 => put(Locking::Keep),
            6 | 7 => {
                guard = Guard::HeldBy(holder.max(1));
                put(Locking::Release)
            }
            _ => put(Locking::Acquire(self.lease())),
        };
        TransactionOp::Guarded(GuardedOp { key, guard, action })
    }
}
