//! Round trips and damaged input. `.ci/acceptance/etcd-files` has the files of a real etcd.

use std::io::Cursor;

use drey_etcd_api::KeyValue;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use crate::bolt_writer::BoltWriter;
use crate::{Database, Error, KEYS, Lease, META, SnapshotWriter};

const REVISION: i64 = 1_000;

fn keys(value_sizes: impl IntoIterator<Item = usize>) -> Vec<KeyValue> {
    let key = |(number, bytes): (i64, usize)| KeyValue {
        key: format!("key {number}").into(),
        value: vec![number as u8; bytes].into(),
        create_revision: 2,
        mod_revision: REVISION - number % 900,
        version: 1 + number,
        lease: number % 3,
    };
    (0..).zip(value_sizes).map(key).collect()
}

fn leases(count: i64) -> Vec<Lease> {
    (1..=count).chain([-1]).map(|id| Lease { id, ttl_s: 60, left_s: 0 }).collect()
}

fn snapshot(keys: &[KeyValue], leases: &[Lease]) -> Vec<u8> {
    let fill = |mut writer: SnapshotWriter| {
        keys.iter().for_each(|key| writer.add_key(key));
        leases.iter().for_each(|lease| writer.add_lease(*lease));
        writer.finish();
        writer
    };
    let mut writer = fill(fill(SnapshotWriter::measuring(REVISION)).second_pass());
    [writer.take(), writer.checksum()].concat()
}

fn read(file: &[u8]) -> Result<(i64, Vec<KeyValue>, Vec<Lease>), Error> {
    let mut database = Database::open(Cursor::new(file))?;
    let mut changes = database.changes()?;
    let keys = std::iter::from_fn(|| database.next_change(&mut changes).transpose()).map(|change| Ok(change?.key));
    let keys = keys.collect::<Result<_, Error>>()?;
    Ok((database.first_revision, keys, database.leases()?))
}

proptest! {
    #![proptest_config(Config { cases: 20, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_snapshot_returns_whole_and_its_damage_is_noticed(
        sizes in vec(prop_oneof![0..50_usize, 0..9_000_usize], 0..400),
        lease_count in 0..300_i64,
        places in vec(any::<usize>(), 3),
    ) {
        let (keys, leases) = (keys(sizes), leases(lease_count));
        let file = snapshot(&keys, &leases);
        prop_assert_eq!(read(&file)?, (REVISION, keys, leases));
        for place in places {
            prop_assert!(read(&file[..place % (file.len() - 32)]).is_err());
            let mut damaged = file.clone();
            damaged[place / 8 % file.len()] ^= 1 << (place % 8);
            prop_assert!(matches!(read(&damaged), Err(Error::Damaged("its checksum is wrong"))));
        }
    }
}

#[test]
fn a_tree_is_whole_around_the_size_at_which_it_grows() {
    // Each leaf has two of these keys.
    for leaves in 99..=104 {
        let keys = keys(vec![1_900; 2 * leaves]);
        assert_eq!(read(&snapshot(&keys, &[])).unwrap().1, keys);
    }
}

#[test]
fn a_newer_etcd_and_another_program_are_named() {
    let file_with = |bucket: &str, version: &str| {
        let fill = |mut writer: BoltWriter| {
            writer.end_bucket(KEYS);
            writer.add("storageVersion".into(), version.into());
            writer.end_bucket(bucket);
            writer.finish();
            writer
        };
        fill(BoltWriter::new(fill(BoltWriter::new(0)).pages)).out
    };
    assert_eq!(read(&file_with(META, "3.6.0")).unwrap().0, 1);
    assert!(read(&file_with(META, "4.0.0")).unwrap_err().to_string().contains("etcd 4.0.0"));
    assert!(read(&file_with("other", "3.6.0")).unwrap_err().to_string().contains("not etcd's"));
}
