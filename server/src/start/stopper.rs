//! Handles the signals of a node's process: SIGINT and SIGTERM stop the node, SIGHUP reloads its
//! configuration.

use std::io::{self, IsTerminal};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use drey_node::NodeHandle;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// How often `wait_until` checks its condition.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    node: Option<NodeHandle>,
    /// Whether `wait_until` is running. A signal ends its wait.
    is_waiting: bool,
    stop_requested: bool,
}

/// The state that the signal thread shares with the node's thread.
#[derive(Clone, Default)]
pub(super) struct Stopper(Arc<(Mutex<State>, Condvar)>);

impl Stopper {
    /// Starts the thread that handles signals. The first SIGINT or SIGTERM asks the node to stop.
    /// The second ends the process, and so does the first if there is nothing to stop. If the
    /// terminal that started the node was closed, SIGHUP stops the node, too.
    pub(super) fn start() -> io::Result<Stopper> {
        let mut signals = Signals::new(drey_process::unless_ignored([SIGHUP, SIGINT, SIGTERM]))?;
        let has_terminal = is_at_terminal();
        let stopper = Stopper::default();
        let requests = stopper.clone();
        std::thread::Builder::new().name("drey-signals".into()).spawn(move || {
            for signal in signals.forever() {
                if signal == SIGHUP && (!has_terminal || is_at_terminal()) {
                    super::reload::after_signal();
                } else if requests.request_stop() {
                    drey_service::logging::flush();
                    std::process::exit(128 + signal);
                }
            }
        })?;
        Ok(stopper)
    }

    /// Asks the node to stop. Returns whether the process should end at once: there is nothing to
    /// stop, or this is the second request.
    fn request_stop(&self) -> bool {
        let (state, changed) = &*self.0;
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(node) = state.node.clone().filter(|_| !state.stop_requested) {
            hand_over_and_stop(node);
        }
        changed.notify_all();
        let is_handled = state.node.is_some() || state.is_waiting;
        std::mem::replace(&mut state.stop_requested, true) || !is_handled
    }

    pub(super) fn is_stop_requested(&self) -> bool {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).stop_requested
    }

    /// Forgets the node, which has stopped.
    pub(super) fn clear_node(&self) {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).node = None;
    }

    /// Sets the node that the signals stop.
    pub(super) fn set_node(&self, node: NodeHandle) {
        let mut state = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.stop_requested {
            node.begin_stop();
        }
        state.node = Some(node);
    }

    /// Waits until the condition is true. Returns false if a signal to stop came first.
    pub(super) fn wait_until(&self, mut condition: impl FnMut() -> bool) -> bool {
        let (state, changed) = &*self.0;
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_waiting = true;
        while !state.stop_requested && !condition() {
            (state, _) = changed.wait_timeout(state, CHECK_INTERVAL).unwrap_or_else(PoisonError::into_inner);
        }
        state.is_waiting = false;
        !state.stop_requested
    }
}

/// Does not wait, so that a second signal can end the process meanwhile.
fn hand_over_and_stop(node: NodeHandle) {
    let stopping = node.clone();
    let stop = move || {
        drey_backup::flush_before_stop(&stopping);
        drey_redis::hand_over(&stopping);
        stopping.begin_stop();
    };
    if std::thread::Builder::new().name("drey-hand-over".into()).spawn(stop).is_err() {
        node.begin_stop();
    }
}

/// Returns whether the node has a terminal that is still open. After the terminal closes,
/// `is_terminal` returns false.
fn is_at_terminal() -> bool {
    io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_until_ends_when_the_condition_is_true_or_a_stop_is_requested() {
        let stopper = Stopper::default();
        assert!(stopper.wait_until(|| true));
        let signals = stopper.clone();
        let request = std::thread::spawn(move || {
            while !signals.0.0.lock().expect("the lock is not poisoned").is_waiting {
                std::thread::yield_now();
            }
            signals.request_stop()
        });
        assert!(!stopper.wait_until(|| false));
        assert!(!request.join().expect("the thread does not panic"), "the first request only stops the wait");
        assert!(stopper.request_stop(), "the second request ends the process");
        assert!(Stopper::default().request_stop(), "there is nothing to stop");
    }
}
