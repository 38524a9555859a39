//! Scans and local reads.

use super::*;
use crate::checkers::{local_reads, scans};

impl HistoryBuilder {
    fn view(self, at: (u64, u64), call: Call, found: [Found; 2], version: u64) -> HistoryBuilder {
        self.operation(at, call, Outcome::Scanned { found: found.to_vec(), version })
    }

    fn scan(self, at: (u64, u64), found: [Found; 2], version: u64) -> HistoryBuilder {
        self.view(at, Call::Scan, found, version)
    }

    fn scan_local(self, at: (u64, u64), found: [Found; 2], version: u64) -> HistoryBuilder {
        self.view(at, Call::ScanLocal, found, version)
    }

    fn local(self, at: (u64, u64), found: Found) -> HistoryBuilder {
        self.operation(at, Call::ReadLocal(vec![0]), Outcome::Read(vec![found]))
    }

    /// Changes the process that answered the last call.
    fn of(mut self, process: Option<u64>) -> HistoryBuilder {
        self.history.operations.last_mut().expect("there is one").process = process;
        self
    }

    fn invariant(&self) -> Option<&'static str> {
        let result = scans::check(&self.history).and_then(|()| local_reads::check(&self.history));
        result.err().map(|violation| violation.law)
    }
}

/// Returns a history that writes both keys with version 1, and key 0 again with version 2.
fn written() -> HistoryBuilder {
    let steps = vec![Step::Put(0, 10), Step::Put(1, 11)];
    batch((1, 2), HistoryBuilder::new(), steps, 1, vec![(1, None), (1, None)]).put((3, 4), 12, 2)
}

const OLD: [Found; 2] = [Some((10, 1)), Some((11, 1))];
const NEW: [Found; 2] = [Some((12, 2)), Some((11, 1))];

#[test]
fn a_scan_shows_the_state_of_its_version() {
    assert_eq!(written().scan((5, 6), NEW, 2).invariant(), None);
    assert_eq!(written().scan((5, 6), OLD, 2).invariant(), Some(scans::INVARIANT), "a write is missing");
    assert_eq!(written().scan((5, 6), OLD, 1).invariant(), Some(scans::INVARIANT), "too old");
    assert_eq!(written().scan((5, 6), NEW, 1).invariant(), Some(scans::INVARIANT), "newer than it says");
    assert_eq!(written().scan((5, 6), [NEW[0], None], 2).invariant(), Some(scans::INVARIANT), "a key is missing");
    assert_eq!(written().scan((3, 6), OLD, 1).invariant(), None, "beside the write");
    assert_eq!(
        written().scan((5, 6), NEW, 3).put((7, 8), 13, 3).invariant(),
        Some(scans::INVARIANT),
        "from behind its return"
    );
    assert_eq!(written().delete((5, 6), true, 3).scan((7, 8), [None, NEW[1]], 3).invariant(), None);
    assert_eq!(
        written().delete((5, 6), true, 3).scan((7, 8), NEW, 3).invariant(),
        Some(scans::INVARIANT),
        "it was deleted"
    );
    let delete = Call::Delete { slot: 0, guard: None };
    let maybe = written().operation((5, 6), delete, Outcome::Unknown);
    assert_eq!(maybe.scan((7, 8), [None, NEW[1]], 3).invariant(), None);
}

#[test]
fn a_local_scan_may_be_stale_but_shows_one_state() {
    assert_eq!(written().scan_local((5, 6), OLD, 1).invariant(), None);
    assert_eq!(written().scan_local((5, 6), [None, None], 0).invariant(), None);
    assert_eq!(written().scan_local((5, 6), [OLD[0], None], 1).invariant(), Some(scans::INVARIANT), "half of a batch");
    assert_eq!(written().scan_local((5, 6), OLD, 2).invariant(), Some(scans::INVARIANT));
    assert_eq!(written().scan_local((5, 6), NEW, 1).invariant(), Some(scans::INVARIANT));
}

#[test]
fn a_local_read_returns_only_written_values() {
    assert_eq!(written().local((5, 6), Some((10, 1))).invariant(), None);
    assert_eq!(written().local((5, 6), Some((99, 3))).invariant(), Some(local_reads::UNWRITTEN_VALUE));
    assert_eq!(
        written().local((5, 6), Some((13, 3))).put((7, 8), 13, 3).invariant(),
        Some(local_reads::UNWRITTEN_VALUE),
        "not yet"
    );
    let refused = written().operation((5, 6), Call::Put { slot: 0, value: 13, guard: None }, Outcome::Refused);
    assert_eq!(refused.local((7, 8), Some((13, 3))).invariant(), Some(local_reads::UNWRITTEN_VALUE));
    assert_eq!(written().put_unknown((5, 6), 13).local((7, 8), Some((13, 3))).invariant(), None);
    // The other checkers ignore local reads.
    written()
        .local((5, 6), None)
        .get((7, 8), Some((12, 2)))
        .operation((9, 10), Call::Read(vec![1]), Outcome::Read(vec![NEW[1]]))
        .passes();
}

#[test]
fn a_copy_goes_back_only_after_a_restart() {
    let (old, new) = (Some((10, 1)), Some((12, 2)));
    let newer = || written().local((5, 6), new);
    assert_eq!(newer().local((7, 8), new).invariant(), None);
    assert_eq!(newer().local((7, 8), old).invariant(), Some(local_reads::BACK));
    assert_eq!(newer().local((6, 8), old).invariant(), None, "beside it");
    assert_eq!(newer().local((7, 8), old).of(Some(2)).invariant(), None, "another process");
    assert_eq!(newer().local((7, 8), old).of(None).invariant(), None, "nobody knows which");
    let gone = || newer().local((7, 8), None);
    assert_eq!(gone().invariant(), None, "a delete of which nobody knows");
    assert_eq!(gone().local((9, 10), new).invariant(), Some(local_reads::BACK), "it was gone");
    assert_eq!(gone().put((9, 10), 13, 3).local((11, 12), Some((13, 3))).invariant(), None);
    let scanned = || written().scan_local((5, 6), NEW, 2);
    assert_eq!(scanned().scan_local((7, 8), OLD, 1).invariant(), Some(local_reads::BACK));
    assert_eq!(scanned().scan_local((7, 8), OLD, 1).of(Some(2)).invariant(), None);
}
