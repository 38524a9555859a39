use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use super::field_expiry::{Allowance, FieldExpiry};
use super::page::Page;
use super::*;

#[derive(Default)]
struct Stored {
    pages: BTreeMap<u64, Bytes>,
    last_id: u64,
    reads: std::cell::Cell<usize>,
    read_ids: std::cell::RefCell<BTreeSet<u64>>,
}

impl Pages for &Stored {
    fn read(&self, id: u64) -> Result<Bytes> {
        self.reads.set(self.reads.get() + 1);
        self.read_ids.borrow_mut().insert(id);
        Ok(self.pages[&id].clone())
    }
}

impl Stored {
    /// Makes changes as a task does, and stores them as a replica does.
    fn change(&mut self, head: &mut Head, change: impl FnOnce(&mut Collection<&Stored>)) {
        let (mut collection, mut unused) = (Collection::open(head.clone(), &*self), Vec::new());
        collection.buffered_bytes_max = 16 << 10;
        self.read_ids.take();
        change(&mut collection);
        let read_by_task = self.read_ids.take();
        let drafted = (collection.head.summary(), collection.cells(0..u64::MAX).unwrap());
        self.read_ids.take();
        head.repeat(&&*self, collection.edits.into(), &mut unused).unwrap();
        assert!(self.read_ids.take().is_subset(&read_by_task), "no limit counts a page that only a replica reads");
        *head = self.store(head.clone(), unused);
        assert_eq!(drafted, (head.summary(), Collection::open(head.clone(), &*self).cells(0..u64::MAX).unwrap()));
        self.reads.set(0);
    }

    fn store(&mut self, head: Head, unused: Vec<Subtree>) -> Head {
        let bytes = head
            .store(&super::part::NoPages, &mut self.last_id, &mut |id, page| drop(self.pages.insert(id, page)))
            .unwrap();
        assert!(bytes.len() < 16_000, "a head is small");
        self.remove(unused);
        Head::decode(bytes).unwrap()
    }

    fn remove(&mut self, mut unused: Vec<Subtree>) {
        while let Some(Subtree { id, has_links }) = unused.pop() {
            if has_links {
                Page::load(&&*self, id).unwrap().list_below(&mut unused);
            }
            self.pages.remove(&id).expect("no page is removed twice");
        }
    }
}

/// Long common prefixes make long separators, and high trees.
fn strings() -> impl Strategy<Value = Bytes> {
    (prop::sample::select(&[0, 0, 30, 300, 1_500][..]), 0..40_u8)
        .prop_map(|(len, last)| [vec![7; len], vec![last]].concat().into())
}

fn field(number: u64) -> Bytes {
    format!("{number:030}").into()
}

fn hash_of(len: u64) -> (Stored, Head) {
    let (mut stored, mut head) = (Stored::default(), Head::new(Kind::Hash));
    stored.change(&mut head, |hash| (0..len).for_each(|number| assert!(hash.set(field(number), "v".into()).unwrap())));
    (stored, head)
}

fn rounds() -> impl Strategy<Value = Vec<Vec<(u8, usize, Bytes)>>> {
    prop::collection::vec(prop::collection::vec((0..20_u8, 0..1_000_usize, strings()), 1..30), 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_list_behaves_like_a_vector_and_leaves_no_page(rounds in rounds()) {
        let (mut stored, mut head, mut model) = (Stored::default(), Head::new(Kind::List), Vec::new());
        for round in rounds {
            stored.change(&mut head, |list| for (choice, number, value) in round {
                let at = [0, model.len(), number % (model.len() + 1)][number % 3];
                let end = model.len().min(at + if choice == 0 { number / 9 } else { 1 });
                match choice {
                    0..4 => list.remove_ranks(at as u64..end as u64).map(|()| drop(model.drain(at..end))),
                    4..7 if at < end => list.replace(at as u64, value.clone()).map(|()| model[at] = value),
                    _ => list.insert(at as u64, value.clone()).map(|()| model.insert(at, value)),
                }.unwrap();
            });
            let mut expected = model.iter().enumerate();
            Collection::open(head.clone(), &stored).visit(0..u64::MAX, true, |rank, cell| {
                assert_eq!(Some((rank as usize, &cell.value)), expected.next_back());
                ControlFlow::Continue(())
            }).unwrap();
            prop_assert_eq!(expected.len(), 0);
        }
        stored.remove(head.subtrees());
        prop_assert!(stored.pages.is_empty());
    }

    #[test]
    fn a_sorted_set_keeps_both_orders(rounds in rounds()) {
        let (mut stored, mut head, mut model) = (Stored::default(), Head::new(Kind::SortedSet), Vec::<Scored>::new());
        for round in rounds {
            stored.change(&mut head, |set| for (choice, number, member) in round {
                let former = model.iter().position(|(other, _)| *other == member).map(|at| model.remove(at).1);
                assert_eq!(set.score(&member).unwrap(), former);
                if choice > 3 {
                    model.push((member.clone(), (number % 5) as f64 - 2.0));
                    set.set_score(member, model[model.len() - 1].1).unwrap();
                    model.sort_by(|one, other| one.1.total_cmp(&other.1).then(one.0.cmp(&other.0)));
                    continue;
                }
                assert_eq!(set.remove_scored(&member).unwrap(), former.is_some());
                let ranks = (number % 50).min(model.len())..(number % 50 + number / 100).min(model.len());
                set.remove_ranks(ranks.start as u64..ranks.end as u64).unwrap();
                model.drain(ranks);
            });
            let set = Collection::open(head.clone(), &stored);
            prop_assert_eq!(&set.scored(0..u64::MAX).unwrap(), &model);
            prop_assert_eq!(set.scan(&[], u64::MAX, usize::MAX).unwrap().0.len(), model.len());
        }
        stored.remove(head.subtrees());
        prop_assert!(stored.pages.is_empty());
    }

    #[test]
    fn fields_expire_at_their_deadlines_and_leave_no_pages(rounds in rounds()) {
        let (mut stored, mut head) = (Stored::default(), Head::new(Kind::Hash));
        let mut model = BTreeMap::<Bytes, Option<u64>>::new();
        for (now_ms, round) in (1..).map(|count| count * 10).zip(rounds) {
            model.retain(|_, deadline_ms| deadline_ms.is_none_or(|deadline_ms| deadline_ms > now_ms));
            stored.change(&mut head, |hash| {
                (hash.clock, hash.has_format_17) = (Clock::at(now_ms), true);
                for (choice, number, field) in round {
                    let former = model.get(&field).copied();
                    assert_eq!(hash.get(&field).unwrap().is_some(), former.is_some());
                    match (choice, former) {
                        (0, _) => assert_eq!(hash.remove(&field).unwrap(), model.remove(&field).is_some()),
                        (1, _) => hash.sweep(&mut Allowance { fields: number % 4, bytes: 2_000 }, |_| 0).unwrap(),
                        (2, _) => {
                            hash.replace_field(field.clone(), "kept".into()).unwrap();
                            model.insert(field, former.flatten());
                        }
                        (3, _) | (_, None) => {
                            assert_eq!(hash.set(field.clone(), "v".into()).unwrap(), model.insert(field, None).is_none());
                        }
                        (_, Some(deadline_ms)) => {
                            assert_eq!(hash.field_ttl_ms(&field).unwrap(), deadline_ms.map(|at_ms| at_ms - now_ms));
                            let ttl_ms = Some(number as u64 % 30).filter(|ttl_ms| *ttl_ms > 0);
                            hash.expire_field(&field, ttl_ms).unwrap();
                            model.insert(field, ttl_ms.map(|ttl_ms| now_ms + ttl_ms));
                        }
                    }
                }
            });
            let mut hash = Collection { clock: Clock::at(now_ms), ..Collection::open(head.clone(), &stored) };
            let fields = |cells: Vec<Cell>| cells.into_iter().map(|cell| cell.key).collect::<Vec<_>>();
            let expected: Vec<_> = model.keys().cloned().collect();
            prop_assert_eq!(hash.live_len().unwrap(), model.len() as u64);
            prop_assert_eq!(&fields(hash.scan(&[], u64::MAX, usize::MAX).unwrap().0), &expected);
            prop_assert_eq!(&fields(hash.live_cells(true).unwrap()), &expected);
            let (mut ranks, mut next): (Vec<u64>, _) = ((0..expected.len() as u64).collect(), Some(0));
            hash.add_expired_ranks(&mut ranks).unwrap();
            for (rank, field) in ranks.into_iter().zip(&expected) {
                prop_assert_eq!(&hash.cells(rank..rank + 1).unwrap()[0].key, field);
                let elements;
                (elements, next) = hash.live_elements(next.unwrap(), 1).unwrap();
                prop_assert_eq!(&elements[0][0], field);
            }
            prop_assert!(next.is_none() || expected.is_empty());
            hash.sweep(&mut Allowance { fields: usize::MAX, bytes: usize::MAX }, |_| 0).unwrap();
            hash.head.plan_sweep(&&stored).unwrap();
            prop_assert_eq!(hash.head.sweep_ms, model.values().flatten().min().copied());
        }
        stored.change(&mut head, |hash| hash.remove_ranks(hash.len() / 2..hash.len()).unwrap());
        stored.change(&mut head, |hash| hash.remove_ranks(0..hash.len()).unwrap());
        prop_assert!(stored.pages.is_empty() && !head.has_deadlines());
    }

    #[test]
    fn keys_compare_as_bytes(common in 0..24_usize, ends in prop::array::uniform2(prop::collection::vec(0..2_u8, 0..12))) {
        let [one, other] = ends.map(|end| [vec![1; common], end].concat());
        prop_assert_eq!(fields::compare(&one, &other), one.cmp(&other));
    }

    #[test]
    fn untrue_changes_are_never_taken_for_damage(
        changes in prop::collection::vec((0..40_u64, prop::option::of(0..3_usize), any::<bool>()), 1..80)
    ) {
        let (mut stored, mut head) = hash_of(500);
        for (number, former, has_value) in changes {
            let (mut changed, mut unused) = (head.clone(), Vec::new());
            let edit = Edit::Change(Change { key: &field(number), former, value: has_value.then_some(b"w") });
            if Failure::split(changed.apply(&&stored, ELEMENTS, edit, &mut unused)).unwrap().is_ok() {
                head = stored.store(changed, unused);
            }
            let hash = Collection::open(head.clone(), &stored);
            prop_assert!(hash.get(&field(number)).is_ok() && Failure::split(hash.cells(0..50)).is_ok());
        }
        stored.remove(head.subtrees());
        prop_assert!(stored.pages.is_empty());
    }

    #[test]
    fn any_edits_leave_a_readable_collection(
        edits in prop::collection::vec(prop::collection::vec(0..24_u8, 3..7), 0..200)
    ) {
        let (stored, mut head) = (Stored::default(), Head::new(Kind::Stream));
        edits.into_iter().for_each(|edits| drop(head.repeat(&&stored, edits.into(), &mut Vec::new())));
        let stream = Collection::open(head, &stored);
        prop_assert!(stream.elements(0, usize::MAX).is_ok() && stream.groups().is_ok());
    }
}

#[test]
fn a_trim_reads_only_the_pages_at_its_ends() {
    let (mut stored, mut head) = (Stored::default(), Head::new(Kind::List));
    stored.change(&mut head, |list| (0..20_000).for_each(|rank| list.insert(rank, vec![0; 90].into()).unwrap()));
    assert!(stored.pages.len() < 2_100, "the leaves of a queue are full");
    Collection::open(head, &stored).remove_ranks(5..19_995).unwrap();
    assert!(stored.reads.get() <= 6);
}

#[test]
fn a_high_tree_with_buffers_behaves_like_a_map_until_it_is_empty() {
    const FIELDS: u64 = 8_000;
    let ((mut stored, mut head), mut draws) = (hash_of(FIELDS), 0_u64);
    let mut model: Vec<_> = (0..FIELDS).map(|number| Cell { key: field(number), value: "v".into() }).collect();
    let mut below = |end: u64| {
        draws += 1;
        xxh3_64(&draws.to_le_bytes()) % end
    };
    assert_eq!(head.tables[ELEMENTS].height, 3);
    for round in 0..300 {
        stored.change(&mut head, |hash| {
            for _ in 0..below(300) {
                let choice = below(if round < 150 { 200 } else { 90 });
                let existing = model.get(below(model.len() as u64 + 1) as usize).filter(|_| choice < 60);
                let key = existing.map_or_else(|| field(below(2 * FIELDS)), |cell| cell.key.clone());
                let found @ (Ok(at) | Err(at)) = model.binary_search_by(|cell| cell.key.cmp(&key));
                let former = found.is_ok().then(|| model.remove(at).value);
                assert_eq!((hash.rank_in(ELEMENTS, &key).unwrap(), hash.get(&key).unwrap()), (at as u64, former));
                if choice >= 90 {
                    let value = Bytes::from(vec![choice as u8; [0, 1, 1, 5, 5, 9, 100][below(7) as usize]]);
                    assert_eq!(hash.set(key.clone(), value.clone()).unwrap(), found.is_err());
                    model.insert(at, Cell { key, value });
                    continue;
                }
                assert_eq!(hash.remove(&key).unwrap(), found.is_ok());
                let end = if choice == 0 { model.len().min(at + below(80) as usize) } else { at };
                hash.remove_ranks(at as u64..end as u64).unwrap();
                model.drain(at..end);
            }
            assert_eq!(hash.cells(0..u64::MAX).unwrap(), model);
        });
        assert_eq!(head.user_bytes(), model.iter().map(Cell::size).sum::<usize>() as u64);
    }
    assert!(model.is_empty() && stored.pages.is_empty());
}

#[test]
fn changes_at_random_places_share_their_pages() {
    let ((mut stored, mut head), mut reads) = (hash_of(3_000), 0);
    for number in 0..3_000 {
        let change = Change { key: &field(number * 1_117 % 3_000), former: Some(1), value: Some(b"new") };
        head.apply(&&stored, ELEMENTS, Edit::Change(change), &mut Vec::new()).unwrap();
        head = stored.store(head, Vec::new());
        reads += stored.reads.take();
    }
    assert!(head.tables[ELEMENTS].height == 2 && reads < 1_500, "{reads} reads");
}
