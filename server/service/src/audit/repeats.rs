//! Merges the logins, denials and reads that differ only in their time and their port.
//!
//! The first of such lines is written at once, and a minute later a second one says how often it was repeated. Each
//! identity has its own allowance of different lines, and all unknown callers share one. Beyond the allowance, the lines
//! of one action count as alike whatever their address and their reason. So no caller can keep the lines of another out
//! of the log, and no event is uncounted.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, SocketAddr};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(60);
/// The different lines that an identity can cause in a minute, and those of all unknown callers together.
const LINES_OF_IDENTITY_MAX: usize = 1_000;
const LINES_OF_STRANGERS_MAX: usize = 100;
/// The memory for the lines of one minute. Further lines are written, and not merged.
const BYTES_MAX: usize = 8 << 20;
const LINE_OVERHEAD_BYTES: usize = 256;

/// Like the log, these belong to the process.
static REPEATS: LazyLock<Mutex<Repeats>> = LazyLock::new(Mutex::default);

/// What has happened.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    LoggedIn { protocol: &'static str },
    Denied { action: String, why: String },
    Read { bucket: String, action: &'static str, keys: String },
}

/// Whose allowance a line uses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Account {
    Identity(String),
    /// The failed logins under the name of an identity, which anybody can cause.
    AttemptsOn(String),
    Strangers,
}

/// All of a line that must be equal for a merge.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Line {
    identity: String,
    /// None stands for any address.
    address: Option<IpAddr>,
    event: Event,
}

struct Seen {
    first_at: Instant,
    repeats: u64,
    account: Account,
}

#[derive(Default)]
struct Repeats {
    seen: HashMap<Line, Seen>,
    lines_of: HashMap<Account, usize>,
    bytes: usize,
}

impl Line {
    fn bytes(&self) -> usize {
        let of_event = match &self.event {
            Event::LoggedIn { .. } => 0,
            Event::Denied { action, why } => action.len() + why.len(),
            Event::Read { bucket, keys, .. } => bucket.len() + keys.len(),
        };
        LINE_OVERHEAD_BYTES + 2 * self.identity.len() + of_event
    }

    /// Returns the line as it is compared beyond the allowance. A read is the evidence that the operator has asked for,
    /// so it is never merged with a different one.
    fn without_details(&self, account: &Account) -> Option<Line> {
        let event = match &self.event {
            Event::LoggedIn { .. } => self.event.clone(),
            Event::Denied { action, .. } => Event::Denied { action: action.clone(), why: "various".to_owned() },
            Event::Read { .. } => return None,
        };
        let identity = if let Account::Identity(name) = account { name } else { "anonymous" };
        Some(Line { identity: identity.to_owned(), address: None, event })
    }

    fn write(&self, from: &dyn std::fmt::Display, repeats: Option<u64>) {
        let identity = &self.identity;
        match &self.event {
            Event::LoggedIn { protocol } => {
                tracing::info!(target: "audit", identity, %from, protocol, repeats, "audit: logged in");
            }
            Event::Denied { action, why } => {
                tracing::warn!(target: "audit", identity, %from, action, %why, repeats, "audit: denied");
            }
            Event::Read { bucket, action, keys } => {
                tracing::info!(target: "audit", identity, %from, %bucket, action, keys, repeats, "audit: read");
            }
        }
    }
}

impl Repeats {
    /// Counts a line, and returns whether it must be written now.
    fn is_first(&mut self, line: &Line, account: Account, now: Instant) -> bool {
        if let Some(seen) = self.seen.get_mut(line) {
            seen.repeats += 1;
            return false;
        }
        let allowance = if let Account::Identity(_) = account { LINES_OF_IDENTITY_MAX } else { LINES_OF_STRANGERS_MAX };
        let is_within =
            self.lines_of.get(&account).is_none_or(|lines| *lines < allowance) && self.bytes < BYTES_MAX / 2;
        let Some(compared) = (if is_within { Some(line.clone()) } else { line.without_details(&account) }) else {
            return true;
        };
        match self.seen.entry(compared) {
            Entry::Occupied(mut seen) => {
                seen.get_mut().repeats += 1;
                return false;
            }
            Entry::Vacant(_) if self.bytes >= BYTES_MAX => {}
            Entry::Vacant(place) => {
                self.bytes += place.key().bytes();
                *self.lines_of.entry(account.clone()).or_default() += 1;
                place.insert(Seen { first_at: now, repeats: 0, account });
            }
        }
        true
    }

    /// Forgets the lines that are at least so old, and returns those that were repeated.
    fn take_older(&mut self, age: Duration, now: Instant) -> Vec<(Line, u64)> {
        let mut repeated = Vec::new();
        for (line, seen) in self.seen.extract_if(|_, seen| now.duration_since(seen.first_at) >= age) {
            self.bytes -= line.bytes();
            self.lines_of.entry(seen.account).and_modify(|lines| *lines -= 1);
            if seen.repeats > 0 {
                repeated.push((line, seen.repeats));
            }
        }
        self.lines_of.retain(|_, lines| *lines > 0);
        repeated
    }
}

fn locked() -> MutexGuard<'static, Repeats> {
    REPEATS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes a line, or counts it as the repetition of an earlier one.
pub(super) fn log(identity: String, account: Account, from: SocketAddr, event: Event) {
    let line = Line { identity, address: Some(from.ip()), event };
    // Without drey's own log, nothing would report the repetitions.
    if !crate::logging::is_started() || locked().is_first(&line, account, Instant::now()) {
        line.write(&from, None);
    }
}

/// Writes the counts of the lines whose minute is over, or of all lines if the process `is_ending`.
pub(crate) fn report_repeats(is_ending: bool) {
    let repeated = locked().take_older(if is_ending { Duration::ZERO } else { WINDOW }, Instant::now());
    for (line, repeats) in repeated {
        line.write(&line.address.map_or("various".to_owned(), |address| address.to_string()), Some(repeats));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(identity: &str, action: &str, key: usize) -> Line {
        let event = Event::Denied { action: action.to_owned(), why: format!("key {key}") };
        Line { identity: identity.to_owned(), address: Some([10, 0, 0, 1].into()), event }
    }

    #[test]
    fn a_busy_caller_uses_up_only_its_own_allowance_and_all_its_lines_are_counted() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let mut written = |account: &Account, action, count| {
            let name = if let Account::Identity(name) = account { name } else { "anonymous" };
            (0..count).filter(|key| repeats.is_first(&denial(name, action, *key), account.clone(), now)).count()
        };
        let [busy, other] = ["busy", "other"].map(|name| Account::Identity(name.to_owned()));
        assert_eq!(written(&busy, "get", 5_000), LINES_OF_IDENTITY_MAX + 1);
        assert_eq!(written(&Account::Strangers, "get", 5_000), LINES_OF_STRANGERS_MAX + 1);
        assert_eq!(written(&busy, "change the cluster", 1), 1);
        assert_eq!([written(&other, "get", 3), written(&other, "get", 3)], [3, 0]);
        assert_eq!(repeats.take_older(WINDOW, now + WINDOW / 2), []);
        let counted: u64 = repeats.take_older(WINDOW, now + WINDOW).iter().map(|(_, repeats)| repeats).sum();
        assert_eq!(counted as usize, 10_000 - LINES_OF_IDENTITY_MAX - LINES_OF_STRANGERS_MAX - 2 + 3);
        assert_eq!((repeats.bytes, repeats.lines_of.len()), (0, 0));
    }
}
