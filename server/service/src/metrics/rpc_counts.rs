//! Counts the calls of etcd's API by their method and their outcome. Each thread has its own counts, so that no
//! call waits for the lock of another.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use drey_node::metrics::{Durations, Histogram};
use tonic::Code;

/// The number of gRPC's codes.
const CODES: usize = 17;

#[derive(Default)]
struct Counts {
    is_stream: bool,
    started: u64,
    handled: [u64; CODES],
    durations: Histogram,
    received_bytes: u64,
    sent_bytes: u64,
}

type ByMethod = Mutex<BTreeMap<&'static str, Counts>>;

static THREADS: Mutex<Vec<Arc<ByMethod>>> = Mutex::new(Vec::new());

thread_local! {
    static OWN: Arc<ByMethod> = {
        let own = Arc::<ByMethod>::default();
        locked(&THREADS).push(Arc::clone(&own));
        own
    };
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn change(method: &'static str, change: impl FnOnce(&mut Counts)) {
    // The calls of a thread that ends may outlive its counts.
    let _ = OWN.try_with(|own| change(locked(own).entry(method).or_default()));
}

/// A call in progress. It counts as handled when it is dropped, and as cancelled unless it has an outcome.
#[derive(Debug)]
pub struct RpcCount {
    method: &'static str,
    /// Its outcome.
    pub code: Code,
    /// The duration of a unary call.
    pub took: Option<Duration>,
    /// The size of its responses.
    pub sent_bytes: usize,
}

impl RpcCount {
    /// Counts a call of a method such as `KV/Range`. A stream has no request.
    pub fn begin(method: &'static str, request_bytes: Option<usize>) -> RpcCount {
        change(method, |counts| {
            counts.is_stream = request_bytes.is_none();
            counts.started += 1;
            counts.received_bytes += request_bytes.unwrap_or_default() as u64;
        });
        RpcCount { method, code: Code::Cancelled, took: None, sent_bytes: 0 }
    }
}

impl Drop for RpcCount {
    fn drop(&mut self) {
        change(self.method, |counts| {
            counts.handled[self.code as usize] += 1;
            counts.sent_bytes += self.sent_bytes as u64;
            self.took.into_iter().for_each(|took| counts.durations.record(took));
        });
    }
}

/// The calls of one method on all threads.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) is_stream: bool,
    pub(super) started: u64,
    /// By the number of the code.
    pub(super) handled: BTreeMap<usize, u64>,
    pub(super) durations: Durations,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
}

pub(super) fn totals() -> BTreeMap<&'static str, Totals> {
    let mut all: BTreeMap<&str, Totals> = BTreeMap::new();
    for thread in locked(&THREADS).iter() {
        for (method, counts) in locked(thread).iter() {
            let sum = all.entry(method).or_default();
            sum.is_stream = counts.is_stream;
            sum.started += counts.started;
            sum.received_bytes += counts.received_bytes;
            sum.sent_bytes += counts.sent_bytes;
            sum.durations = [std::mem::take(&mut sum.durations), counts.durations.durations()].into_iter().sum();
            // Without `OK`, the difference to the started calls would be missing while a first stream is open.
            for (code, count) in counts.handled.into_iter().enumerate().filter(|(code, count)| *code == 0 || *count > 0)
            {
                *sum.handled.entry(code).or_default() += count;
            }
        }
    }
    all
}
