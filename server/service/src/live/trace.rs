//! Joins the operations of one request, such as the pages of `KEYS`, so that it appears as its client sent it.
//! An operation of a call without a trace appears by itself.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use drey_core::Error;

use super::Subject;
use super::calls::{Commands, Ended};
use crate::Call;

/// What the operations of the current request have done so far.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    first: RefCell<Option<Subject>>,
    waited: Cell<Duration>,
    in_cluster: Cell<Duration>,
    error_code: Cell<Option<&'static str>>,
}

/// An operation as a command of its own.
struct Alone;

impl Commands for Alone {}

impl Call {
    /// Begins a request. The operations of this call, and of the parts that it creates from now on, belong to it.
    pub fn begin_request(&self) -> Instant {
        let trace = self.trace.get_or_init(Rc::default);
        trace.first.take();
        trace.waited.take();
        trace.in_cluster.take();
        trace.error_code.take();
        Instant::now()
    }

    /// Records the request that began at this time, and returns its duration.
    pub fn end_request(&self, began: Instant, commands: &dyn Commands, has_failed: bool) -> Duration {
        let (took, Some(trace)) = (began.elapsed(), self.trace.get()) else { return began.elapsed() };
        let code = if has_failed { trace.error_code.get().unwrap_or("error") } else { "ok" };
        let (subject, waited, in_cluster) = (trace.first.take(), trace.waited.get(), trace.in_cluster.get());
        self.record(&Ended { commands, subject: subject.as_ref(), took, waited, in_cluster, code });
        took
    }

    /// Notes that an operation goes to the shards now, after it may have waited.
    pub(crate) fn note_sending(&self) {
        self.sent_at.set(Some(Instant::now()));
    }

    /// Records an operation, or adds it to its request.
    pub(crate) fn end_operation(&self, subject: Subject, took: Duration, error: Option<&Error>) {
        let in_cluster = self.sent_at.take().map_or(took, |sent_at| sent_at.elapsed().min(took));
        let waited = took - in_cluster;
        let Some(trace) = self.trace.get() else {
            let code = error.map_or("ok", Error::code);
            return self.record(&Ended { commands: &Alone, subject: Some(&subject), took, waited, in_cluster, code });
        };
        trace.waited.set(trace.waited.get() + waited);
        trace.in_cluster.set(trace.in_cluster.get() + in_cluster);
        trace.error_code.set(error.map(Error::code));
        trace.first.borrow_mut().get_or_insert(subject);
    }
}
