//! Runs many seeds on several threads. Each run uses one thread, and runs share nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};

/// Runs each seed, and passes each result to `take` as soon as it is ready. Stops when `take`
/// returns false.
pub fn each<T: Send>(
    seeds: impl IntoIterator<Item = u64, IntoIter: Send>,
    threads: usize,
    run: impl Fn(u64) -> T + Sync,
    mut take: impl FnMut(u64, T) -> bool,
) {
    let (seeds, stop) = (Mutex::new(seeds.into_iter()), AtomicBool::new(false));
    let next = || seeds.lock().ok()?.next().filter(|_| !stop.load(Ordering::Relaxed));
    let (sender, results) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            let (next, run, sender) = (&next, &run, sender.clone());
            scope.spawn(move || std::iter::from_fn(next).try_for_each(|seed| sender.send((seed, run(seed))).ok()));
        }
        drop(sender);
        for (seed, result) in results {
            if !take(seed, result) {
                stop.store(true, Ordering::Relaxed);
            }
        }
    });
}

/// Returns the number of cores.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| cores.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_runs_once() {
        let mut seen = Vec::new();
        each(
            3..40,
            4,
            |seed| seed * 2,
            |seed, double| {
                assert_eq!(double, 2 * seed);
                seen.push(seed);
                true
            },
        );
        seen.sort_unstable();
        assert_eq!(seen, (3..40).collect::<Vec<_>>());
    }

    #[test]
    fn runs_stop_when_take_returns_false() {
        let mut taken = 0;
        each(
            0..1_000_000,
            2,
            |seed| seed,
            |_, _| {
                taken += 1;
                taken < 10
            },
        );
        assert!((10..1_000_000).contains(&taken), "{taken}");
    }
}
