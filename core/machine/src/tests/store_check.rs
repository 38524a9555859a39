//! Differences between a state machine and its store are found.

use drey_types::Version;

use super::*;

#[test]
fn state_that_the_store_lacks_is_found() {
    let mut replica = Replica::new();
    replica.run(&[create("b"), put("b", "k", "v")]);
    let difference = |replica: &Replica| replica.machine.differs_from_store(&replica.store).unwrap();
    assert_eq!(difference(&replica), None);

    let mut changed = replica.machine.clone();
    changed.dropped.insert(Version(7));
    assert!(changed.differs_from_store(&replica.store).unwrap().unwrap().starts_with("the dropped buckets"));

    // The write set is never written to the store.
    let (_, _) = replica.machine.apply_in_memory(&replica.store, &[entry(2, &[put("b", "k", "w")])]).unwrap();
    assert_eq!(replica.machine.applied(), LogIndex(2));
    assert!(difference(&replica).unwrap().starts_with("what is applied"));
}
