//! Groups that lost their state with the store of a node.

use std::collections::BTreeMap;

use drey_types::system::{Founder, Members};

use super::snapshots::{source, transfer};
use super::*;
use crate::log::{GroupLog, RecoveredLog};
use crate::raft::Configuration;
use crate::recovery::lost_store::{LostStore, Positions};

fn log(truncated: u64) -> RecoveredLog {
    let group = GroupLog { truncated: (LogIndex(truncated), Term(2)), ..GroupLog::default() };
    RecoveredLog {
        next_epoch: 2,
        groups: [(GROUP, group)].into(),
        segments: Vec::new(),
        seals: Vec::new(),
        tails: Vec::new(),
    }
}

fn positions(index: u64, voters: &[u64]) -> Positions {
    let configuration = Configuration::of(voters.iter().copied().map(NodeId)).encode();
    let position = SnapshotMeta { index: LogIndex(index), term: Term(2), configuration };
    Positions { groups: BTreeMap::from([(GROUP, position)]), members: None }
}

fn begin_again(log: &RecoveredLog, positions: &Positions, is_founder: bool) -> Result<MemoryStore, String> {
    let mut store = MemoryStore::new();
    let lost = LostStore { node: NodeId(1), groups: GROUPS, is_founder, log, positions };
    lost.begin_again(&mut store).map(|()| store)
}

#[test]
fn a_lost_state_keeps_its_log_until_a_snapshot_replaces_it() {
    let mut lost = worker(begin_again(&log(10), &positions(7, &[1, 2]), true).unwrap());
    let machine = lost.group(GROUP).unwrap();
    assert!(machine.is_lost() && machine.applied() == LogIndex(10), "the log begins behind the known position");
    lost.apply_next(&[put("default", "k", "v")]);
    let kept = |worker: &mut StorageWorker<MemoryStore>| match worker.perform(StorageJob::Persist) {
        StorageDone::Persisted { applied } => applied.into_iter().find(|(group, _)| *group == GROUP).unwrap().1,
        done => panic!("{done:?}"),
    };
    assert_eq!(kept(&mut lost), LogIndex(0));
    let scrub = StorageJob::Scrub { group: GROUP, index: LogIndex(11), position: Bytes::new(), bytes_max: 1 };
    assert!(matches!(lost.perform(scrub), StorageDone::Scrubbed { digest: None, .. }), "a lost state has no digest");

    let mut source = source();
    transfer(&mut source, &mut lost, 1 << 20);
    assert!(!lost.group(GROUP).unwrap().is_lost());
    assert_eq!((lost.hash(), kept(&mut lost)), (source.hash(), LogIndex(43)));
}

#[test]
fn a_complete_log_is_applied_again() {
    let store = begin_again(&log(1), &Positions::default(), true).unwrap();
    assert!(store.is_empty());
}

#[test]
fn without_a_copy_on_another_member_a_lost_state_is_an_error() {
    let refused = |log: &RecoveredLog, positions: &Positions| begin_again(log, positions, false).unwrap_err();
    assert_eq!(refused(&log(10), &Positions::default()), "group 1: it is not known who votes");
    assert_eq!(refused(&log(10), &positions(10, &[1])), "group 1: no other member has a copy");
}

#[test]
fn positions_are_updated_when_the_voters_change() {
    let mut known = positions(7, &[1, 2]);
    assert!(!known.update(positions(9, &[1, 2])));
    assert_eq!(known, positions(7, &[1, 2]));
    assert!(known.update(positions(9, &[1, 3])));
    assert_eq!(known, positions(9, &[1, 3]));
}

#[test]
fn positions_are_updated_when_the_members_change() {
    let of_system = |index, founders: &[u64]| {
        let groups = positions(index, &[1, 2]).groups.into_values().map(|position| (GroupId(0), position)).collect();
        let founders: Vec<Founder> = founders.iter().copied().map(Founder::numbered).collect();
        Positions { groups, members: Some(Members::bootstrap(&founders).into()) }
    };
    let mut known = of_system(7, &[1, 2]);
    assert!(!known.update(of_system(9, &[1, 2])));
    assert!(known.update(of_system(11, &[1, 2, 3])), "the voters are the same");
    assert_eq!(known, of_system(11, &[1, 2, 3]));
}
