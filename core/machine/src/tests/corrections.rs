//! The results that format 19 corrects, beside those that older entries keep.

use drey_types::NodeId;
use drey_types::format::{FORMAT, FORMAT_WITH_FORKS};
use drey_types::limits::HISTORY_PER_BOUND;
use drey_types::operation::keyspace::locks::{Behavior, LockSession};
use drey_types::operation::keyspace::{FIRST_VERSION, Outcome};
use drey_types::operation::policy::LimitsChange;
use drey_types::operation::{Reply, Transaction, TransactionOp};

use super::*;

const MAX_BYTES: u64 = 1 << 20;

impl Replica {
    fn keys_of(&self, bucket: &str) -> u64 {
        match self.machine.catalog().describe_bucket(&self.store, &name(bucket)).unwrap().unwrap() {
            Reply::Buckets(buckets) => buckets[0].keys_estimate,
            other => panic!("{other:?}"),
        }
    }

    fn recover(&mut self) {
        let writes =
            self.machine.continue_alone(NodeId(1), bytes::Bytes::new(), self.machine.epoch() + 1, false).unwrap();
        self.store.write(writes).unwrap();
    }

    /// Creates a session, and returns its index.
    fn open_lock_session(&mut self, id: u64) -> u64 {
        let session =
            LockSession { id, index: 0, behavior: Behavior::Release, lock_delay_ms: 0, description: Bytes::new() };
        self.run_one(of_keyspace("consul", KeyspaceWrite::GrantSession { session, ttl_ms: 60_000 })).unwrap();
        let catalog = self.machine.catalog();
        catalog.past(&self.store, &name("consul"), 0).unwrap().live_session(id).unwrap().unwrap().index
    }
}

#[test]
fn a_write_that_keeps_the_time_to_live_keeps_the_lease() {
    for (format, permanent_keys) in [(FORMAT_WITH_FORKS, 3), (FORMAT, 0)] {
        let mut replica = Replica::of_format(format);
        let set =
            |at| TransactionOp::Set { key: key(at), value: Some("1".into()), lease: Some(7), with_previous: false };
        let transaction = Transaction::new(Vec::new(), ["a", "b", "c"].map(set).into(), Vec::new());
        let updates = [
            BatchOp::Replace { key: key("a"), value: "2".into() },
            BatchOp::Append { key: key("b"), value: "2".into() },
            BatchOp::Increment { key: key("c"), by: 1 },
        ];
        let replies = replica.run(&[
            of_keyspace("etcd", KeyspaceWrite::Create { created_ms: 1 }),
            of_keyspace("etcd", KeyspaceWrite::Grant { id: 7, ttl_ms: 60_000 }),
            of_keyspace("etcd", KeyspaceWrite::Transaction { transaction, reply_bytes_max: 1 << 10 }),
            batch("etcd", updates),
            of_keyspace("etcd", KeyspaceWrite::Revoke { id: 7 }),
        ]);
        assert!(replies.iter().all(Result::is_ok), "{replies:?}");
        assert_eq!(replica.keys_of("etcd"), permanent_keys, "format {format}");
    }
}

#[test]
fn a_keyspace_that_the_survivor_never_saw_repeats_no_revision() {
    for (format, is_first) in [(FORMAT_WITH_FORKS, true), (FORMAT, false)] {
        let mut replica = Replica::of_format(format);
        replica.recover();
        let created = replica.run_one(of_keyspace("new", KeyspaceWrite::Create { created_ms: 1 })).unwrap();
        let Reply::Keyspace { header, outcome: Outcome::Done } = created else { panic!("{created:?}") };
        assert_eq!((header.version == FIRST_VERSION, header.version.0 >= 1 << 40), (is_first, !is_first));
    }
}

#[test]
fn the_index_of_a_lost_session_does_not_repeat() {
    let mut survivor = Replica::of_format(FORMAT);
    survivor.run_one(of_keyspace("consul", KeyspaceWrite::Create { created_ms: 1 })).unwrap();
    survivor.open_lock_session(1);
    let mut lost = survivor.clone();
    let seen = (2..10).map(|id| lost.open_lock_session(id)).max().unwrap();
    survivor.recover();
    assert!(survivor.open_lock_session(10) > seen);
}

#[test]
fn only_the_default_history_of_consul_gives_up_changes_instead_of_refusing_writes() {
    let mut replica = Replica::of_format(FORMAT);
    let limits = Write::SetLimits(LimitsChange::new(None, Some(MAX_BYTES), None));
    let create = of_keyspace("consul", KeyspaceWrite::CreateYielding { created_ms: 1, keep_ms: 3_600_000 });
    replica.run(&[create, Command { bucket: name("consul"), id: None, write: limits }]);
    // Many small changes must make way for few large ones.
    replica.run(&vec![put_bytes("consul", "a-small-key-of-some-length", 1); 5_000]);
    let save = put_bytes("consul", "state", 100_000);
    for count in [1; 40].into_iter().chain([50]) {
        assert!(replica.run(&vec![save.clone(); count]).iter().all(Result::is_ok));
        assert!(replica.machine.buckets.histories[&name("consul")].bytes <= HISTORY_PER_BOUND * MAX_BYTES);
        assert!(!replica.machine.bucket_bounds()[&name("consul")].is_full);
    }
    replica.assert_stored();

    replica.run_one(extended("consul", Write::SetHistory { keep_ms: Some(3_600_000) })).unwrap();
    let first = replica.machine.buckets.histories[&name("consul")].first;
    let refusal = (0..40).find_map(|_| replica.run_one(save.clone()).err()).unwrap();
    assert_eq!((refusal.code(), replica.machine.buckets.histories[&name("consul")].first), ("quota_exceeded", first));
}
