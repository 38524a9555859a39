//! Transactions with ranges and nested branches.

use drey_types::limits::TRANSACTION_DEPTH_MAX;
use drey_types::operation::{
    Branch, Comparison, Condition, Operand, RangeRead, Relation, Transaction, TransactionOp, TransactionResult,
};

use super::*;

fn prefix(prefix: &'static str) -> KeyRange {
    KeyRange::prefix(prefix.into()).unwrap()
}

fn put_op(at: &str) -> TransactionOp {
    TransactionOp::Op(BatchOp::Put { key: key(at), value: "new".into(), ttl_ms: None })
}

impl Replica {
    /// Has `a1` from version 3, written again at 5, and `a2` from version 4.
    fn with_two_keys() -> Replica {
        let mut replica = Replica::keeping(DAY_MS);
        replica.apply(&[put("h", "a1", "x"), put("h", "a2", "y"), put("h", "a1", "z")]);
        replica
    }

    fn transact(&mut self, compare: Vec<Comparison>, ops: Vec<TransactionOp>) -> Result<Branch, Error> {
        match self.write(Write::Transaction(Transaction::new(compare, ops, Vec::new())).checked()?)? {
            Reply::Transaction { branch, .. } => Ok(branch),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_relation_must_hold_for_each_key_of_a_range() {
    let mut replica = Replica::with_two_keys();
    for (keys, relation, operand, holds) in [
        ("a", Relation::Greater, Operand::Version(Version(3)), true),
        ("a", Relation::Greater, Operand::Version(Version(4)), false),
        ("a", Relation::Less, Operand::Created(Version(5)), true),
        ("a1", Relation::Equal, Operand::Puts(2), true),
        ("a", Relation::NotEqual, Operand::Value("z".into()), false),
        ("missing", Relation::Equal, Operand::Created(Version(0)), true),
        ("missing", Relation::NotEqual, Operand::Value("z".into()), false),
    ] {
        let comparison = Comparison::Range { range: prefix(keys), relation, operand };
        assert_eq!(replica.transact(vec![comparison.clone()], Vec::new()).unwrap().succeeded, holds, "{comparison:?}");
    }
    assert_eq!(replica.version(), 5, "nothing has changed");
}

#[test]
fn comparisons_see_the_state_before_and_operations_see_each_other() {
    let mut replica = Replica::with_two_keys();
    let exists = Comparison::Key { key: key("a3"), condition: Condition::Exists(true) };
    let nested = TransactionOp::Transaction(Transaction::new(vec![exists], vec![put_op("wrong")], vec![put_op("a2")]));
    let last_two = RangeRead { limit: 2, reverse: true, ..RangeRead::default() };
    let earlier = RangeRead { at: Some(Version(4)), ..RangeRead::new(prefix("a")) };
    let ops = vec![put_op("a3"), nested, TransactionOp::Scan(last_two), TransactionOp::Scan(earlier)];
    let results = replica.transact(Vec::new(), ops).unwrap().results;
    let scanned = |at: usize| {
        let TransactionResult::Scan { entries, more } = &results[at] else { panic!("{results:?}") };
        (entries.iter().map(|it| (it.created.0, it.entry.version.0, it.puts)).collect::<Vec<_>>(), *more)
    };
    assert_eq!(scanned(2), (vec![(6, 6, 1), (4, 6, 2)], true));
    assert_eq!(scanned(3), (vec![(3, 3, 1), (4, 4, 1)], false));
}

#[test]
fn a_refused_transaction_has_no_effect() {
    let mut replica = Replica::with_two_keys();
    let nest = |op, _| TransactionOp::Transaction(Transaction::new(Vec::new(), vec![op], Vec::new()));
    for (op, code) in [
        (nest(TransactionOp::Op(BatchOp::Increment { key: key("a1"), by: 1 }), 0), "invalid_argument"),
        (TransactionOp::Scan(RangeRead { at: Some(Version(6)), ..RangeRead::default() }), "future_version"),
        ((0..TRANSACTION_DEPTH_MAX).fold(put_op("k"), nest), "invalid_argument"),
    ] {
        assert_eq!(replica.transact(Vec::new(), vec![put_op("a2"), op]).unwrap_err().code(), code);
        assert_eq!((replica.changes(6), replica.value_at(Moment::Now, "a2")), (Ok(Vec::new()), "y".to_owned()));
    }
    assert!(replica.transact(Vec::new(), vec![(1..TRANSACTION_DEPTH_MAX).fold(put_op("k"), nest)]).is_ok());
}
