//! Transactions, and objects with their own bucket.

use super::*;

impl HistoryBuilder {
    fn with_own_bucket() -> HistoryBuilder {
        let mut builder = HistoryBuilder::new();
        builder.history.own_buckets = vec![true];
        builder
    }

    fn txn(self, at: (u64, u64), compare: &[(usize, Guard)], succeeded: bool, version: u64) -> HistoryBuilder {
        let steps = [vec![Step::Put(0, 20), Step::Delete(1)], vec![Step::Put(2, 30), Step::Get(0)]];
        let [success, failure] = steps;
        let results = if succeeded { vec![(1, None), (1, None)] } else { vec![(1, None), (0, Some((10, 1)))] };
        let call = Call::Txn { compare: compare.to_vec(), success, failure };
        self.operation(at, call, Outcome::Txn { succeeded, version, results })
    }

    fn txn_unknown(self, at: (u64, u64), compare: &[(usize, Guard)]) -> HistoryBuilder {
        let (success, failure) = (vec![Step::Put(0, 20), Step::Delete(1)], vec![Step::Put(2, 30)]);
        self.operation(at, Call::Txn { compare: compare.to_vec(), success, failure }, Outcome::Unknown)
    }

    fn all(self, at: (u64, u64), found: [Found; 3]) -> HistoryBuilder {
        self.operation(at, Call::Read(vec![0, 1, 2]), Outcome::Read(found.to_vec()))
    }

    fn create(self, at: (u64, u64), value: u32, version: u64) -> HistoryBuilder {
        let call = Call::Create { value, if_not_exists: false };
        self.operation(at, call, Outcome::Created { bucket: (value, version), created: true })
    }

    fn drop_bucket(self, at: (u64, u64), version: Option<u64>, existed: bool) -> HistoryBuilder {
        self.operation(at, Call::Drop { version }, Outcome::Dropped { existed })
    }

    fn no_bucket(self, at: (u64, u64), call: Call) -> HistoryBuilder {
        self.operation(at, call, Outcome::NoBucket)
    }

    fn breaks(&self, invariant: &str) {
        let violation = check_history(&self.history).expect_err("the history is broken");
        assert_eq!(violation.law, invariant, "{violation}");
    }
}

/// Returns a history in which keys 0 and 1 have the values 10 and 11 with version 1.
fn two_keys() -> HistoryBuilder {
    batch((1, 2), HistoryBuilder::new(), vec![Step::Put(0, 10), Step::Put(1, 11)], 1, vec![(1, None), (1, None)])
}

const HOLDS: &[(usize, Guard)] = &[(0, Guard::VersionIs(1)), (1, Guard::ValueIs(11)), (2, Guard::Exists(false))];
const HOLDS_NOT: &[(usize, Guard)] = &[(0, Guard::VersionIs(1)), (1, Guard::ValueIs(12))];

#[test]
fn a_transaction_performs_one_of_two_branches() {
    let (success, failure) = ([Some((20, 2)), None, None], [Some((10, 1)), Some((11, 1)), Some((30, 2))]);
    two_keys().txn((3, 4), HOLDS, true, 2).all((5, 6), success).passes();
    two_keys().txn((3, 4), HOLDS_NOT, false, 2).all((5, 6), failure).passes();
    two_keys().txn((3, 4), HOLDS, true, 2).all((5, 6), failure).breaks_linearizability();
    two_keys().txn((3, 4), HOLDS, true, 2).all((5, 6), [Some((20, 2)), Some((11, 1)), None]).breaks_linearizability();
    two_keys().txn((3, 4), HOLDS, false, 2).breaks_linearizability();
    two_keys().txn((3, 4), HOLDS_NOT, true, 2).breaks_linearizability();
    // It reports that it deleted a key that did not exist.
    two_keys().delete_slot((3, 4), 1, 2).txn((5, 6), &[(0, Guard::VersionIs(1))], true, 3).breaks_linearizability();
}

impl HistoryBuilder {
    fn delete_slot(self, at: (u64, u64), slot: usize, version: u64) -> HistoryBuilder {
        let call = Call::Delete { slot, guard: None };
        self.operation(at, call, Outcome::Delete { applied: true, existed: true, version, previous: None })
    }
}

#[test]
fn an_unknown_transaction_performs_one_branch_or_none() {
    let (before, behind) = ([Some((10, 1)), Some((11, 1)), None], [Some((20, 2)), None, None]);
    let failure = [Some((10, 1)), Some((11, 1)), Some((30, 2))];
    two_keys().txn_unknown((3, 4), HOLDS).all((5, 6), before).all((7, 8), behind).passes();
    two_keys().txn_unknown((3, 4), HOLDS).all((5, 6), behind).passes();
    two_keys().txn_unknown((3, 4), HOLDS_NOT).all((5, 6), failure).passes();
    two_keys().txn_unknown((3, 4), HOLDS_NOT).all((5, 6), behind).breaks_linearizability();
    two_keys().txn_unknown((3, 4), HOLDS).all((5, 6), failure).breaks_linearizability();
    two_keys().txn_unknown((3, 4), HOLDS).all((5, 6), behind).all((7, 8), before).breaks_linearizability();
    // If another value of the key has this version, it cannot be that of a value whose version is
    // unknown.
    let unseen = || two_keys().put_unknown((3, 4), 40).txn_unknown((5, 6), HOLDS);
    let blind = |builder: HistoryBuilder| builder.put_if((7, 8), 41, Some(Guard::ValueIs(40)), true, 9);
    blind(unseen()).all((9, 10), [Some((41, 9)), Some((11, 1)), Some((30, 5))]).passes_linearizability();
}

#[test]
fn a_lost_transaction_is_found() {
    let lost = [Some((10, 1)), Some((11, 1)), None];
    two_keys().txn((3, 4), HOLDS, true, 2).all((5, 6), lost).breaks("acknowledged implies durable");
    two_keys().txn((3, 4), HOLDS, true, 1).all((5, 6), lost).breaks("versions never fall");
}

fn put_0() -> Call {
    Call::Put { slot: 0, value: 10, guard: None }
}

#[test]
fn dropping_a_bucket_drops_its_keys() {
    let builder =
        || HistoryBuilder::with_own_bucket().no_bucket((1, 2), put_0()).create((3, 4), 5, 1).put((5, 6), 10, 2);
    let dropped = || builder().get((7, 8), Some((10, 2))).drop_bucket((9, 10), None, true);
    dropped().no_bucket((11, 12), Call::Read(vec![0])).passes();
    dropped().create((11, 12), 6, 4).get((13, 14), None).passes();
    dropped().create((11, 12), 6, 4).put((13, 14), 11, 5).get((15, 16), Some((11, 5))).passes();
    builder().no_bucket((7, 8), Call::Read(vec![0])).breaks("acknowledged implies durable");
    builder().get((7, 8), None).breaks("acknowledged implies durable");
    dropped().get((11, 12), Some((10, 2))).breaks_linearizability();
    dropped().create((11, 12), 6, 4).get((13, 14), Some((10, 2))).breaks_linearizability();
    dropped().create((11, 12), 6, 4).no_bucket((13, 14), put_0()).breaks_linearizability();
    dropped().create((11, 12), 6, 2).get((13, 14), None).breaks("versions never fall");
    HistoryBuilder::with_own_bucket().put((1, 2), 10, 1).breaks_linearizability();
    HistoryBuilder::new().no_bucket((1, 2), Call::Read(vec![0])).breaks_linearizability();
}

#[test]
fn a_bucket_is_created_and_dropped_once() {
    let builder = || HistoryBuilder::with_own_bucket().create((1, 2), 5, 1);
    let again = |builder: HistoryBuilder, bucket| {
        let call = Call::Create { value: 6, if_not_exists: true };
        builder.operation((3, 4), call, Outcome::Created { bucket, created: false })
    };
    let exists = |builder: HistoryBuilder| {
        builder.operation((3, 4), Call::Create { value: 6, if_not_exists: false }, Outcome::BucketExists)
    };
    let described = |builder: HistoryBuilder, bucket, keys| {
        builder.operation((3, 4), Call::Describe, Outcome::Described { bucket, keys })
    };
    again(builder(), (5, 1)).passes();
    again(builder(), (7, 2)).breaks_linearizability();
    again(builder(), (5, 2)).breaks(ONE_VERSION);
    exists(builder()).passes();
    exists(HistoryBuilder::with_own_bucket()).breaks_linearizability();
    builder().create((3, 4), 6, 2).breaks_linearizability();
    described(builder(), (5, 1), 0).passes();
    described(builder(), (5, 1), 1).breaks_linearizability();
    builder().drop_bucket((3, 4), Some(1), true).passes();
    builder().drop_bucket((3, 4), Some(7), false).passes();
    builder().drop_bucket((3, 4), Some(1), false).breaks_linearizability();
    builder().drop_bucket((3, 4), None, true).drop_bucket((5, 6), None, true).breaks_linearizability();
    let maybe = |builder: HistoryBuilder| builder.operation((3, 4), Call::Drop { version: None }, Outcome::Unknown);
    maybe(builder()).no_bucket((5, 6), Call::Describe).passes();
    described(maybe(builder()), (5, 1), 0).passes();
    maybe(builder()).no_bucket((5, 6), Call::Describe).drop_bucket((7, 8), None, true).breaks_linearizability();
}
