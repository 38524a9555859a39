//! The steps of drey's own work end at a size, and not only at a number of keys.

use drey_types::format::FORMAT_WITH_STEP_BYTES;
use drey_types::limits::STEP_BYTES_MAX;

use super::*;

const VALUE_BYTES: usize = 1 << 20;
const KEYS: usize = 20;

fn with_large_values() -> StorageWorker<MemoryStore> {
    let mut worker = worker(MemoryStore::new());
    worker.apply_next(&[create("b")]);
    for number in 0..KEYS {
        let mut command = put_for("b", &number.to_string(), 10);
        if let Write::Put { value, .. } = &mut command.write {
            *value = vec![7; VALUE_BYTES].into();
        }
        worker.apply_next(&[command]);
    }
    worker
}

fn stored_values(worker: &StorageWorker<MemoryStore>) -> usize {
    worker.store().pairs().iter().filter(|(_, record)| record.len() > VALUE_BYTES).count()
}

#[test]
fn an_entry_lets_few_large_values_expire_unless_its_format_is_older() {
    for (format, left) in
        [(FORMAT_WITH_STEP_BYTES, KEYS - STEP_BYTES_MAX / VALUE_BYTES), (FORMAT_WITH_STEP_BYTES - 1, 0)]
    {
        let mut worker = with_large_values();
        let stamp = |worker: &mut StorageWorker<MemoryStore>| {
            let next = worker.group(GROUP).unwrap().applied().0 + 1;
            worker.perform(StorageJob::Apply { group: GROUP, entries: vec![stamped_in(format, next, 100, &[])] });
            stored_values(worker)
        };
        assert_eq!(stamp(&mut worker), left);
        stamp(&mut worker);
        assert_eq!(stamp(&mut worker), 0);
    }
}

#[test]
fn a_step_of_the_purge_reads_few_large_values() {
    let mut worker = with_large_values();
    worker.apply_next(&[drop_bucket("b")]);
    worker.perform(StorageJob::Purge { group: GROUP, limit: 512 });
    assert_eq!(stored_values(&worker), KEYS - STEP_BYTES_MAX / VALUE_BYTES);
    worker.purge_all();
    assert_eq!(stored_values(&worker), 0);
}
