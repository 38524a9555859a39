//! Range deletes: their limits, and buckets that are emptied. The model has all other rules.

use drey_types::limits::{DELETE_STEP_BYTES_MAX, DELETE_STEP_KEYS_MAX};
use drey_types::name::KeyRange;
use drey_types::operation::BatchOp;
use drey_types::small_limits::{BATCH_OPS_MAX, REPLY_BYTES_MAX, VALUE_BYTES_MAX};

use super::*;

fn fill(replica: &mut Replica, count: usize) {
    let put = |number: usize| BatchOp::Put { key: key(&format!("k{number:06}")), value: Bytes::new(), ttl_ms: None };
    for first in (0..count).step_by(BATCH_OPS_MAX) {
        let ops = (first..count.min(first + BATCH_OPS_MAX)).map(put).collect();
        assert!(replica.run_one(command("default", Write::Batch { ops })).is_ok());
    }
}

fn delete(start: &str, return_keys: bool, in_steps: bool) -> Command {
    let range = KeyRange::new(Some(start.to_owned().into()), None).unwrap();
    command("default", Write::DeleteRange { range, return_keys, in_steps })
}

fn deleted(reply: Result<Reply, Error>) -> (Option<u64>, usize, bool) {
    match reply {
        Ok(Reply::DeleteRange { deleted, keys, more, .. }) => (deleted, keys.len(), more),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_range_with_too_many_keys_is_refused_or_removed_in_steps() {
    let mut replica = Replica::new();
    fill(&mut replica, DELETE_STEP_KEYS_MAX + 3);
    let (version, keys) = (replica.machine.version(), replica.store.len());
    let refused = replica.run_one(delete("k", false, false));
    assert!(matches!(&refused, Err(Error::InvalidArgument(why)) if why.contains("in steps")), "{refused:?}");
    let op = BatchOp::DeleteRange { range: KeyRange::default(), return_keys: false };
    let batch = Write::Batch { ops: vec![BatchOp::Delete { key: key("k000000") }, op] };
    assert!(replica.run_one(command("default", batch)).is_err());
    assert_eq!((replica.machine.version(), replica.store.len()), (version, keys), "nothing was removed");
    assert_eq!(deleted(replica.run_one(delete("k000001", false, true))), (Some(10_000), 0, true));
    assert_eq!(deleted(replica.run_one(delete("k000001", true, true))), (Some(2), 2, false));
    assert_eq!(
        deleted(replica.run_one(delete("k", true, false))),
        (Some(1), 1, false),
        "the key before the former ranges"
    );
}

#[test]
fn the_size_of_a_range_is_limited() {
    let mut replica = Replica::new();
    let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
    let values = DELETE_STEP_BYTES_MAX / VALUE_BYTES_MAX;
    for number in 0..=values {
        let key = key(&format!("large-{number}"));
        let put = Write::Put { key, value: value.clone(), ttl_ms: None, condition: None, return_previous: false };
        assert!(replica.run_one(command("default", put)).is_ok());
    }
    assert!(replica.run_one(delete("large", false, false)).is_err());
    let (first, _, more) = deleted(replica.run_one(delete("large", false, true)));
    assert!(more && first.is_some_and(|first| first as usize >= values - 1), "{first:?}");
    // The size of the returned keys is limited, too.
    let long = "x".repeat(4000);
    let keys = REPLY_BYTES_MAX / long.len() + 10;
    let put = |number: usize| BatchOp::Put { key: key(&format!("{long}{number}")), value: Bytes::new(), ttl_ms: None };
    for first in (0..keys).step_by(200) {
        assert!(
            replica.run_one(command("default", Write::Batch { ops: (first..first + 200).map(put).collect() })).is_ok()
        );
    }
    assert!(deleted(replica.run_one(delete("x", true, true))).2, "the range has more keys");
}

#[test]
fn a_bucket_of_any_size_is_emptied_by_one_small_write() {
    let mut replica = Replica::new();
    fill(&mut replica, DELETE_STEP_KEYS_MAX + 3);
    let all =
        || command("default", Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false });
    let index = replica.machine.applied().0 + 1;
    let (writes, _) = replica.machine.apply_in_memory(&replica.store, &[entry(index, &[all()])]).unwrap();
    assert!(writes.changes.len() <= 3, "a bucket, a mark and the meta record");
    replica.store.write(writes).unwrap();
    let created = replica.machine.buckets()[&BucketName::DEFAULT].created_version;
    assert!(replica.run_one(put("default", "after", "1")).is_ok());
    // It is still the same bucket, also after a restart. The purge keeps the keys that were written
    // since.
    replica.machine = Machine::load(&replica.store, GROUP, GROUPS).unwrap();
    assert_eq!(replica.machine.buckets()[&BucketName::DEFAULT].created_version, created);
    assert!(replica.purge_all(1000) > 10);
    assert_eq!(replica.store.len(), 3, "the meta record, the bucket's, and the key");
    assert_eq!(deleted(replica.run_one(delete("", true, false))), (Some(1), 1, false));
    assert_eq!(deleted(replica.run_one(all())), (Some(0), 0, false), "the bucket is empty");
}

#[test]
fn replicas_with_different_generations_remove_the_same_keys() {
    let mut one = Replica::new();
    let mut other = Replica::new();
    // As after a snapshot, the keys of the store are longer.
    let writes = other.machine.wipe(1);
    other.store.write(writes).unwrap();
    let value = Bytes::from(vec![7; 200_000]);
    let put = |number: usize| BatchOp::Put { key: key(&format!("k{number:03}")), value: value.clone(), ttl_ms: None };
    let mut commands: Vec<Command> = (0..400)
        .step_by(10)
        .map(|first| command("default", Write::Batch { ops: (first..first + 10).map(put).collect() }))
        .collect();
    commands.extend(vec![delete("k", false, true); 3]);
    for command in commands {
        assert_eq!(one.run_one(command.clone()), other.run_one(command));
    }
}
