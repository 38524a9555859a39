//! The latest denials of a node, for `ACL LOG`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use drey_node::runtime;
use drey_service::programs::Denial;

use crate::value::Value;

const ENTRIES_MAX: usize = 128;
/// Equal denials share an entry, unless they are this far apart.
const GROUPED_MS_MAX: u64 = 60_000;

#[derive(Default)]
pub(crate) struct Log(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    newest_first: VecDeque<Entry>,
    next_id: u64,
}

struct Entry {
    id: u64,
    denial: Denial,
    context: &'static str,
    from: SocketAddr,
    count: u64,
    created_ms: u64,
    updated_ms: u64,
}

impl Log {
    /// `context` is `toplevel`, `multi` or `lua`.
    pub(crate) fn add(&self, denial: Denial, context: &'static str, from: SocketAddr) {
        let now_ms = runtime::now().wall_ms;
        let Entries { newest_first, next_id } = &mut *self.entries();
        let is_same =
            |it: &Entry| it.denial == denial && it.context == context && it.updated_ms + GROUPED_MS_MAX > now_ms;
        let entry = match newest_first.iter().position(is_same).and_then(|at| newest_first.remove(at)) {
            Some(same) => Entry { from, count: same.count + 1, updated_ms: now_ms, ..same },
            None => Entry { id: *next_id, denial, context, from, count: 1, created_ms: now_ms, updated_ms: now_ms },
        };
        *next_id += u64::from(entry.count == 1);
        newest_first.push_front(entry);
        newest_first.truncate(ENTRIES_MAX);
    }

    pub(crate) fn clear(&self) {
        self.entries().newest_first.clear();
    }

    pub(crate) fn newest(&self, count: usize) -> Value {
        Value::Array(self.entries().newest_first.iter().take(count).map(Entry::describe).collect())
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn describe(&self) -> Value {
        let number = |number: u64| Value::Integer(number.cast_signed());
        Value::fields([
            ("count", number(self.count)),
            ("reason", Value::text(self.denial.reason.clone())),
            ("context", Value::text(self.context)),
            ("object", Value::text(self.denial.object.clone())),
            ("username", Value::text(self.denial.user.clone())),
            (
                "age-seconds",
                Value::Double((runtime::now().wall_ms.saturating_sub(self.updated_ms) as f64 / 1_000.0).to_string()),
            ),
            ("client-info", Value::text(format!("addr={}", self.from))),
            ("entry-id", number(self.id)),
            ("timestamp-created", number(self.created_ms)),
            ("timestamp-last-updated", number(self.updated_ms)),
        ])
    }
}
