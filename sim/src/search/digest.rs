//! Summarizes the trace of a seed in one line, which two processes or two builds can compare.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::driver::DriverKind;
use crate::run::run;
use crate::search::pool;
use crate::trace::Text;

/// Returns the number of events of a seed and the hash of all of them.
pub fn of(seed: u64, driver: DriverKind) -> String {
    let report = run(seed, driver, Text::None);
    format!("{seed} {driver} {} {:016x}", report.events, report.hash)
}

/// Returns the lines of several seeds, ordered by seed.
pub fn of_all(seeds: Range<u64>, driver: DriverKind, threads: usize) -> Vec<String> {
    let mut digests = BTreeMap::new();
    pool::each(
        seeds,
        threads,
        |seed| of(seed, driver),
        |seed, digest| {
            digests.insert(seed, digest);
            true
        },
    );
    digests.into_values().collect()
}
