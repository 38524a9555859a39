//! Tests which range deletes a protected bucket refuses.

use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::name::KeyRange;

use super::*;

/// Protects a bucket with numbered keys in one format. Returns whether the newest format refuses to delete ranges.
fn is_refused(protected_in: u16, keys: usize, ranges: &[(usize, usize)]) -> bool {
    let numbered = |number: usize| format!("{number:04}");
    let mut replica = Replica::of_format(protected_in);
    replica.run(&[create("b"), extended("b", Write::Protect { is_protected: true })]);
    replica.format = FORMAT_WITH_FORKS;
    replica.run(&(0..keys).map(|number| put("b", &numbered(number), "")).collect::<Vec<_>>());
    let delete = |&(start, end)| BatchOp::DeleteRange {
        range: KeyRange { start: Some(numbered(start).into()), end: Some(numbered(end).into()) },
        return_keys: false,
    };
    let refusal = replica.run_one(batch("b", ranges.iter().map(delete))).err();
    replica.assert_stored();
    refusal.inspect(|error| assert_eq!(*error, Error::protected(&name("b")))).is_some()
}

#[test]
fn the_ranges_of_a_write_cannot_have_nearly_all_keys() {
    let is_refused = |keys, ranges| is_refused(FORMAT_WITH_FORKS, keys, ranges);
    assert!(is_refused(1_000, &[(50, 1_000)]));
    assert!(!is_refused(1_000, &[(51, 1_000)]));
    assert!(is_refused(1_000, &[(500, 1_000), (0, 490)]));
    assert!(!is_refused(1_000, &[(0, 900), (0, 900), (100, 940)]), "a key counts once");
    assert!(is_refused(101, &[(1, 101)]));
    assert!(!is_refused(100, &[(1, 100)]), "the bucket is small");
}

#[test]
fn an_earlier_protection_refuses_only_one_range_with_all_keys() {
    let is_refused = |ranges| is_refused(FORMAT_WITH_BOUNDS, 1_000, ranges);
    assert!(is_refused(&[(0, 1_000)]));
    assert!(!is_refused(&[(1, 1_000)]));
    assert!(!is_refused(&[(0, 500), (500, 1_000)]));
}
