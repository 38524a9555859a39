use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

type Batch = BTreeMap<Bytes, Option<Bytes>>;

const KEYS: u16 = 1_000;

fn key(number: u16) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

fn batch() -> impl Strategy<Value = Batch> {
    let changes = || ((0..KEYS).prop_map(key), proptest::option::of(any::<u16>().prop_map(key)));
    prop_oneof![vec(changes(), 1..4), vec(changes(), ARRAY_CHANGES_MIN..3 * ARRAY_CHANGES_MIN)]
        .prop_map(Batch::from_iter)
}

fn owned<'a>(changes: impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)>) -> Vec<(Bytes, Option<Bytes>)> {
    changes.map(|(key, change)| (Bytes::copy_from_slice(key), change.clone())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_buffer_and_its_earlier_clones_read_like_maps(batches in vec(batch(), 1..24), start in 0..KEYS, len in 0..KEYS) {
        let mut buffer = Buffer::default();
        let mut expected = Batch::new();
        let mut states = Vec::new();
        for (number, batch) in batches.into_iter().enumerate() {
            expected.extend(batch.clone());
            buffer.add_batch(batch);
            // A merge moves the arrays that no clone shares, and copies the others.
            if number % 5 == 4 {
                states.push((buffer.clone(), expected.clone()));
            }
        }
        states.push((buffer, expected));
        let (start, end) = (key(start), key(start + len));
        for (buffer, expected) in states {
            prop_assert!((0..KEYS).map(key).all(|key| buffer.get(&key).as_ref() == expected.get(&key)));
            let mut in_range = owned(expected.range(start.clone()..end.clone()).map(|(key, change)| (&key[..], change)));
            prop_assert_eq!(&owned(buffer.range(&start, Some(&end), false)), &in_range);
            in_range.reverse();
            prop_assert_eq!(owned(buffer.range(&start, Some(&end), true)), in_range);
            prop_assert_eq!(owned(buffer.iter()), expected.into_iter().collect::<Vec<_>>());
            let kept = buffer.arrays.iter().flat_map(|array| array.changes()).map(|(key, change)| (key, change));
            let bytes: usize = kept.chain(&buffer.recent).map(|(key, change)| change_bytes(key, change)).sum();
            prop_assert_eq!(buffer.bytes(), bytes);
        }
    }
}

#[test]
fn overwrites_of_the_same_keys_do_not_fill_a_buffer() {
    let batch: Batch = (0..KEYS).map(|number| (key(number), Some(key(number)))).collect();
    let mut buffer = Buffer::default();
    buffer.add_batch(batch.clone());
    let once_bytes = buffer.bytes();
    for _ in 0..50 {
        buffer.add_batch(batch.clone());
        assert!(buffer.bytes() <= MERGE_RATIO * once_bytes, "{} arrays", buffer.arrays.len());
    }
}

#[test]
fn many_large_batches_leave_few_arrays() {
    let mut buffer = Buffer::default();
    for first in (0..u16::MAX).step_by(ARRAY_CHANGES_MIN) {
        buffer.add_batch((first..=u16::MAX).take(ARRAY_CHANGES_MIN).map(|number| (key(number), None)).collect());
        assert!(buffer.arrays.len() <= 5 * MERGE_RATIO, "{} arrays", buffer.arrays.len());
    }
    assert_eq!(buffer.iter().count(), 1 << u16::BITS);
}
