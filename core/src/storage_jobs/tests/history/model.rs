//! Random writes go to a plain bucket and to one with history. The past of the second must be what
//! the first showed at that time, also after a snapshot and after a restore.

use std::collections::BTreeMap;

use drey_types::format::FORMAT_WITH_BOUNDS;
use proptest::prelude::*;

use super::*;
use crate::storage_jobs::tests::snapshots::transfer;

const KEYS: [&[u8]; 7] = [b"\0", b"\0\0", b"a", b"a\0", b"a\0\xff", b"a\x01", b"\xff"];

fn bound() -> impl Strategy<Value = Bytes> {
    prop::sample::select(&KEYS[..]).prop_map(Bytes::from_static)
}

fn range() -> impl Strategy<Value = KeyRange> {
    let bounds = (prop::option::weighted(0.3, bound()), prop::option::weighted(0.3, bound()));
    bounds.prop_filter_map("in order", |(start, end)| KeyRange::new(start, end).ok())
}

fn write() -> impl Strategy<Value = Write> {
    let key = || bound().prop_map(|key| Key::new(key).unwrap());
    // Larger values make scans seek, and end their pages.
    let size = prop_oneof![20 => 0usize..4, 6 => Just(9_000), 1 => Just(200_000)];
    let value = (any::<u8>(), size).prop_map(|(byte, size)| Bytes::from(vec![byte; size]));
    let op = prop_oneof![
        8 => (key(), value).prop_map(|(key, value)| BatchOp::Put { key, value, ttl_ms: None }),
        3 => key().prop_map(|key| BatchOp::Delete { key }),
        // It often fails, after other operations have changed keys.
        1 => key().prop_map(|key| BatchOp::Increment { key, by: 1 }),
        1 => range().prop_map(|range| BatchOp::DeleteRange { range, return_keys: false }),
    ];
    prop_oneof![10 => prop::collection::vec(op, 1..5).prop_map(|ops| Write::Batch { ops }), 1 => Just(EMPTY)]
}

struct Expected {
    states: BTreeMap<u64, Vec<Entry>>,
    changes: Vec<Change>,
    scan: (KeyRange, u64, bool),
}

impl Expected {
    fn check(&self, replica: &mut Replica, first: u64) {
        for (&version, state) in self.states.range(first..) {
            let ((range, limit, reverse), at) = (self.scan.clone(), Version(version).into());
            let mut entries: Vec<Entry> = state.iter().filter(|entry| range.contains(&entry.key)).cloned().collect();
            entries.sort_by(|one, other| if reverse { other.key.cmp(&one.key) } else { one.key.cmp(&other.key) });
            let more = entries.len() > limit as usize;
            entries.truncate(limit as usize);
            assert!(
                replica.pages(ReadOp::ScanAt { bucket: name("h"), range, limit, reverse, keys_only: false, at })
                    == Ok((entries, more))
            );
            let entries = KEYS.map(|key| state.iter().find(|entry| entry.key == key).cloned()).into();
            let found = replica.read(ReadOp::GetAt {
                bucket: name("h"),
                keys: KEYS.map(|key| Key::new(key).unwrap()).into(),
                at,
                bytes_max: usize::MAX,
            });
            assert!(found == Ok(Reply::EntriesAt { version: Version(version), entries }));
        }
        // A history does not store which parts of a key a put has written.
        let as_stored = |change: &Change| Change { written: None, ..change.clone() };
        let expected = self.changes.iter().filter(|it| it.version.0 >= first);
        assert!(replica.changes(first).unwrap().iter().map(as_stored).eq(expected.map(as_stored)));
        assert_eq!(replica.value_at(Version(first - 1), "a"), "compacted");
        KEYS.iter().for_each(|key| self.check_versions(replica, key, first));
    }

    fn check_versions(&self, replica: &mut Replica, key: &'static [u8], first: u64) {
        let (mut listed, mut before) = (BTreeMap::new(), None);
        loop {
            let read = ReadOp::KeyHistory {
                bucket: name("h"),
                key: Key::new(key).unwrap(),
                before,
                limit: 3,
                bytes_max: usize::MAX,
            };
            let Ok(Reply::KeyHistory(page)) = replica.read(read) else { panic!("no versions") };
            before = page.versions.last().map(|last| last.version);
            listed.extend(page.versions.into_iter().map(|it| (it.version.0, it.kind)));
            if !page.more {
                break;
            }
        }
        for (version, state) in self.states.range(first..) {
            let last = listed.range(..=version).next_back();
            let entry = if let Some((_, ChangeKind::Put(entry))) = last { Some(entry) } else { None };
            assert!(entry == state.iter().find(|entry| entry.key == key));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn the_past_is_what_a_plain_bucket_showed(
        entries in prop::collection::vec(prop::collection::vec(write(), 1..4), 1..12),
        scan in (range(), 1u64..10, any::<bool>()),
        compacted in any::<prop::sample::Index>(),
        upgraded in 0..12usize,
    ) {
        let (mut plain, mut replica) = (Replica::plain(), Replica::keeping(DAY_MS));
        plain.write(Write::SkipVersions { last: Version(2) }).unwrap();
        assert_eq!(plain.changes(3), replica.changes(3));
        let mut states = BTreeMap::from([(2, Vec::new())]);
        for (number, writes) in entries.into_iter().enumerate() {
            if number == upgraded / 2 {
                (plain.format, replica.format) = (FORMAT_WITH_BOUNDS, FORMAT_WITH_BOUNDS);
            }
            let mut commands: Vec<_> = writes.into_iter().map(|write| Command { write, ..create("h") }).collect();
            let mut replies = Vec::new();
            for command in &commands {
                replies.push(plain.write(command.write.clone()));
                states.insert(plain.version(), plain.pages(ReadOp::Export { bucket: name("h") }).unwrap().0);
            }
            // Other buckets take none of its versions.
            commands.push(put("default", "k", "v"));
            assert_eq!(replica.apply(&commands)[..replies.len()], replies);
        }
        let first = 2 + compacted.index(states.len()) as u64;
        let expected = Expected { states, changes: plain.changes(3).unwrap(), scan };
        expected.check(&mut replica, 2);

        replica.write(compact(Version(first))).unwrap();
        replica.wait(0);
        let mut copy = Replica::plain();
        transfer(&mut replica.worker, &mut copy.worker, 1_000);
        assert_eq!(copy.worker.hash(), replica.worker.hash());
        expected.check(&mut copy, first);
        copy.restore(&replica.pages(ReadOp::Export { bucket: name("h") }).unwrap().0);
        copy.wait(0);
        expected.check(&mut copy, first);

        // In the end, only the record of the history and the key in `default` are left of it.
        plain.wait(0);
        for replica in [&mut replica, &mut copy] {
            replica.wait(2 * DAY_MS);
            assert_eq!((replica.info().bytes, replica.worker.store().len()), (0, plain.worker.store().len() + 2));
        }
    }
}
