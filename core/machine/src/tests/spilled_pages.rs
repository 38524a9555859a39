//! The pages that an entry edits need not fit into memory, and spilling them changes no stored byte.

use drey_types::collection::{Element, Kind, Part};
use drey_types::format::FORMAT_WITH_FORKS;
use proptest::prelude::*;

use super::memory::assert_bounded;
use super::spills::check_spills;
use super::*;

/// Adds fields to one hash.
fn load(elements: Vec<Element>) -> Command {
    let parts = vec![Part::new(key("hash"), Kind::Hash, elements)];
    extended("default", Write::Load { parts: parts.into(), is_restore: true })
}

#[test]
fn small_edits_beside_large_elements_do_not_take_their_memory() {
    let mut replica = Replica::new();
    for number in 0..256 {
        let document = vec![format!("{number:03}").into(), vec![7; 64 << 10].into()];
        replica.run_at(1_000, &[load(vec![document])]).remove(0).unwrap();
    }
    let locks = load((0..256).map(|number| vec![format!("{number:03}:lock").into(), "1".into()]).collect());
    assert_bounded(&replica, &[replica.followed(1, FORMAT_WITH_BOUNDS, 1_000, &[locks])], "a load");
}

#[test]
fn an_import_that_would_rewrite_too_many_large_pages_is_refused() {
    let mut replica = Replica::of_format(FORMAT_WITH_FORKS);
    for number in 0..130 {
        let document = vec![format!("{number:03}").into(), vec![7; 1 << 20].into()];
        replica.run_at(1_000, &[load(vec![document])]).remove(0).unwrap();
    }
    let mut import = |count| {
        let locks = (0..count).map(|number| vec![format!("{number:03}:lock").into(), "1".into()]).collect();
        let parts = vec![Part { position: 1, ..Part::new(key("hash"), Kind::Hash, locks) }];
        replica.run_at(1_000, &[extended("default", Write::Load { parts: parts.into(), is_restore: false })]).remove(0)
    };
    assert!(import(130).unwrap_err().to_string().contains("load them in steps"));
    import(65).unwrap();
}

/// Returns how many entries it takes to remove 64 fields, each of which has a page of 64 KiB.
fn entries_of_sweep(format: u16) -> usize {
    let mut replica = Replica::of_format(format);
    replica.run_at(1_000, &[load(vec![vec!["kept".into(), "1".into()]])]).remove(0).unwrap();
    for number in 0..64 {
        let field = vec![format!("{number:02}").into(), vec![7; 64 << 10].into(), "1000".into()];
        replica.run_at(1_000, &[load(vec![field])]).remove(0).unwrap();
    }
    let is_last = |second: u64| {
        replica.run_at(1_000 * second, &[]);
        replica.machine.clock().next_due_ms.is_none()
    };
    1 + (5..100).position(is_last).unwrap()
}

#[test]
fn large_pages_count_against_a_sweep_unless_its_entry_is_older() {
    assert_eq!(entries_of_sweep(FORMAT_WITH_BOUNDS), 4);
    assert_eq!(entries_of_sweep(FORMAT_WITH_FORKS), 5);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Long fields make a high tree, from which the sweeps remove whole subtrees.
    #[test]
    fn loads_and_sweeps_store_the_same_pages(
        loads in prop::collection::vec(prop::collection::vec((0..150_u32, 0..600_usize, 1..4_u32), 1..40), 2..5),
        pending_bytes_max in 0..8_000_usize,
    ) {
        let field = |(number, bytes, ttl_s): (u32, usize, u32)| -> Element {
            vec![format!("{number:0200}").into(), vec![7; bytes].into(), format!("{ttl_s}000").into()]
        };
        let commands = loads.into_iter().map(|fields| vec![load(fields.into_iter().map(field).collect())]);
        let entry = |(index, commands): (u64, Vec<Command>)| {
            built(EntryBuilder::new().in_cluster_of(FORMAT_WITH_BOUNDS), index, 1_000 * index, &commands)
        };
        let entries: Vec<_> = (1..).zip(commands.chain(vec![Vec::new(); 2])).map(entry).collect();
        check_spills(&entries, pending_bytes_max);
    }
}
