//! Leases after an outage, and after a quick election.

use drey_types::limits::{EXPIRED_PER_STAMP, LEASE_GRACE_MS};
use drey_types::operation::Reply;
use drey_types::operation::keyspace::Outcome;

use super::*;

const START_MS: u64 = 1_000_000;

/// Returns a replica with a lease for each time, whose ids count from 1.
fn with_leases(ttls_ms: impl IntoIterator<Item = u64>) -> Replica {
    let mut replica = Replica::of_format(FORMAT_WITH_BOUNDS);
    let grants = (1..).zip(ttls_ms).map(|(id, ttl_ms)| KeyspaceWrite::Grant { id, ttl_ms });
    let writes = [KeyspaceWrite::Create { created_ms: 1 }].into_iter().chain(grants);
    replica.run_at(START_MS, &writes.map(|write| of_keyspace("etcd", write)).collect::<Vec<_>>());
    replica
}

impl Replica {
    /// Applies an entry of the second leader.
    fn run_in_next_term(
        &mut self,
        builder: EntryBuilder,
        clock_ms: u64,
        commands: &[Command],
    ) -> Vec<Result<Reply, Error>> {
        let entry = built(builder, self.machine.applied().0 + 1, clock_ms, commands);
        self.apply(&[Committed { term: Term(2), ..entry }])
    }

    /// Applies the stamps that are due, and returns the leases that a renewal would then find.
    fn leases_at(&mut self, clock_ms: u64, ids: &[u64]) -> Vec<u64> {
        while self.machine.clock().next_due_ms.is_some_and(|due_ms| due_ms <= clock_ms) {
            self.run_in_next_term(election(), clock_ms, &[]);
        }
        self.assert_stored();
        let mut copy = self.clone();
        let renew = of_keyspace("etcd", KeyspaceWrite::Renew { ids: ids.to_vec() });
        match copy.run_in_next_term(election(), clock_ms, &[renew]).remove(0).unwrap() {
            Reply::Keyspace { outcome: Outcome::Leases { leases, .. }, .. } => {
                leases.into_iter().filter(|lease| lease.exists()).map(|lease| lease.id).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

fn election() -> EntryBuilder {
    EntryBuilder::new().in_cluster_of(FORMAT_WITH_BOUNDS)
}

#[test]
fn each_lease_gets_its_whole_time_after_an_outage() {
    let mut replica = with_leases([15_000, 5_000, 60_000]);
    let resumed_ms = START_MS + 30_000;
    replica.run_in_next_term(election().ending_outage(), resumed_ms, &[]);
    let expected: [(u64, &[u64]); 6] =
        [(4_999, &[1, 2, 3]), (5_000, &[1, 3]), (14_999, &[1, 3]), (15_000, &[3]), (59_999, &[3]), (60_000, &[])];
    for (after_ms, ids) in expected {
        assert_eq!(replica.leases_at(resumed_ms + after_ms, &[1, 2, 3]), ids, "after {after_ms} ms");
    }
}

#[test]
fn more_leases_than_a_stamp_ends_are_prolonged_and_end_in_time() {
    let count = 2 * EXPIRED_PER_STAMP;
    let mut replica = with_leases(vec![10_000; count].into_iter().chain([90_000]));
    let ids = Vec::from_iter(1..=count as u64);
    let resumed_ms = START_MS + 30_000;
    replica.run_in_next_term(election().ending_outage(), resumed_ms, &[]);
    assert_eq!(replica.leases_at(resumed_ms + 9_999, &ids), ids);
    assert_eq!(replica.leases_at(resumed_ms + 10_000, &ids), [0; 0]);
}

#[test]
fn a_quick_election_prolongs_a_lease_only_to_the_end_of_its_grace() {
    let mut replica = with_leases([15_000, 11_000]);
    let elected_ms = START_MS + 10_000;
    replica.run_in_next_term(election(), elected_ms, &[]);
    assert_eq!(replica.leases_at(elected_ms + LEASE_GRACE_MS - 1, &[1, 2]), [1, 2]);
    assert_eq!(replica.leases_at(elected_ms + LEASE_GRACE_MS, &[1, 2]), [1]);
    assert_eq!(replica.leases_at(START_MS + 15_000, &[1, 2]), [0; 0]);
}
