//! The view that a storage thread publishes for the reads of its shard.
//!
//! A view has a price: the next batch copies each node of the write buffer that it changes. So a
//! view that no read has used for a while is withdrawn, and the next read asks for a new one.
//! Rounds of tasks need none while their effects are applied, so a view that only they use pauses.
//! The search for findings reads each second, so its reads keep no view.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use drey_core::machine::view::StateView;

/// How long views are published after the last read.
const UNUSED_MAX: Duration = Duration::from_secs(1);
/// How long views are published without a pause after the last read.
const UNREAD_MAX: Duration = Duration::from_millis(100);

/// The place of a shard's view. Its lock is only held to copy or replace a pointer.
#[derive(Default)]
pub(crate) struct Published(Mutex<Option<Current>>);

struct Current {
    latest: Arc<Latest>,
    used_at: Instant,
    /// When something other than a round has used it, or anything has waited for it.
    read_at: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum User {
    Read,
    Round,
    Findings,
}

/// The times of a [`Current`] that is withdrawn during one job.
pub(crate) struct Paused {
    used_at: Instant,
    read_at: Instant,
}

/// The latest view, or the last one before a withdrawal. A read that waits holds this, so that it
/// keeps no old state in memory.
pub(crate) struct Latest(Mutex<Arc<StateView>>);

impl Latest {
    pub(crate) fn view(&self) -> Arc<StateView> {
        Arc::clone(&locked(&self.0))
    }
}

impl Published {
    /// Returns the view, unless it is withdrawn.
    pub(crate) fn use_latest(&self, user: User) -> Option<Arc<Latest>> {
        let mut current = locked(&self.0);
        let current = current.as_mut()?;
        if user != User::Findings {
            current.used_at = Instant::now();
        }
        if user == User::Read {
            current.read_at = current.used_at;
        }
        Some(Arc::clone(&current.latest))
    }

    pub(crate) fn exists(&self) -> bool {
        locked(&self.0).is_some()
    }

    /// Publishes a view, because a read asks for one.
    pub(crate) fn publish(&self, view: StateView) -> Arc<Latest> {
        let now = Instant::now();
        self.resume(Paused { used_at: now, read_at: now }, view)
    }

    /// Withdraws the view if only rounds use it.
    pub(crate) fn pause(&self) -> Option<Paused> {
        let paused =
            locked(&self.0).take_if(|current| current.is_used() && current.used_at > current.read_at + UNREAD_MAX);
        paused.map(|Current { used_at, read_at, .. }| Paused { used_at, read_at })
    }

    pub(crate) fn resume(&self, Paused { used_at, read_at }: Paused, view: StateView) -> Arc<Latest> {
        let latest = Arc::new(Latest(Mutex::new(Arc::new(view))));
        let _former = locked(&self.0).replace(Current { latest: Arc::clone(&latest), used_at, read_at });
        latest
    }

    /// Replaces an outdated view if reads use it, and withdraws it otherwise.
    pub(crate) fn renew(&self, view: impl FnOnce() -> Option<StateView>) {
        let used = locked(&self.0).as_ref().filter(|current| current.is_used()).map(|used| Arc::clone(&used.latest));
        match used.and_then(|latest| Some((latest, Arc::new(view()?)))) {
            Some((latest, view)) => {
                let _former = std::mem::replace(&mut *locked(&latest.0), view);
            }
            None => self.withdraw(),
        }
    }

    /// Withdraws the view, so that the engine can free all that it keeps.
    pub(crate) fn withdraw(&self) {
        let _former = locked(&self.0).take();
    }
}

impl Current {
    fn is_used(&self) -> bool {
        self.used_at.elapsed() < UNUSED_MAX
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
