//! The thread by which the system group's leader saves manifests.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use drey_core::Term;
use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::shipping::{Message, ObjectError, Progress, Published, Publisher, Writer};
use drey_node::backup::LedGroup;
use drey_node::node::instruments::members;

use super::fences::Fences;
use super::job::{IDLE, Job, RETRY, RETRY_MAX};
use super::origin;
use crate::locked;

/// How long after its interval a manifest waits for a group that has not shipped.
const STRAGGLERS_WITHIN: Duration = Duration::from_secs(1);
/// The time that the leaders have to follow a flush, before a manifest saves how far they are.
const FLUSHED_WITHIN: Duration = Duration::from_millis(250);

struct ManifestState {
    term: Term,
    publisher: Publisher,
    due: Instant,
    /// The pause after the last step, if that has to be repeated.
    retry: Option<Duration>,
    flushes: u64,
}

impl Job {
    pub(super) fn save_manifests(&self) {
        let mut state: Option<ManifestState> = None;
        let mut is_marked = false;
        let mut fences = Fences::default();
        while !self.has_stopped() {
            fences.look_when_due(self);
            if let Err(error) = fences.write_own(self) {
                self.report(SYSTEM_GROUP, |progress| &mut progress.log_problem, Some(&error));
                *locked(&self.manifest_error) = Some(error);
                thread::sleep(RETRY);
                continue;
            }
            let led = locked(&self.led).iter().copied().find(|led| led.group == SYSTEM_GROUP);
            state.take_if(|state| led.is_none_or(|led| led.term != state.term));
            if let Some(led) = led {
                self.save_when_due(led, state.get_or_insert_with(|| ManifestState::new(led.term)));
            }
            if !is_marked && self.owns_fork() {
                is_marked = self.node.data_directory().is_none_or(|data| origin::mark(data).is_ok());
            }
            thread::sleep(IDLE);
        }
    }

    fn save_when_due(&self, led: LedGroup, state: &mut ManifestState) {
        let interval_ms = self.destination.interval_ms;
        let flushes = self.node.shipped().flushes.load(Ordering::Relaxed);
        if std::mem::replace(&mut state.flushes, flushes) != flushes {
            state.due = state.due.min(Instant::now() + FLUSHED_WITHIN);
        }
        let before = self.published().unwrap_or_default();
        let complete_ms = |group| {
            let progress = self.node.backup_progress(group);
            if progress.place == self.destination.hash() { progress.complete_ms() } else { None }
        };
        let heard_ms = all_groups(self.node.groups()).map(complete_ms).min().flatten();
        // The last write of a busy group is a little earlier than the moment at which all ship.
        let round = |time_ms: u64| time_ms.saturating_add(interval_ms / 4) / interval_ms;
        let have_all_shipped = heard_ms.map(round) > before.complete_ms.map(round);
        if Instant::now() < state.due && !(have_all_shipped && state.retry.is_none()) {
            return;
        }
        let saved = self.save(led, &mut state.publisher);
        state.retry = match &saved {
            // If the manifest has not taken what was heard, the next one would not either.
            Ok(Some(published)) if published.complete_ms < heard_ms => Some(Duration::from_millis(interval_ms)),
            Ok(Some(_)) => None,
            Ok(None) => Some(RETRY / 2),
            Err(_) => Some(state.retry.map_or(RETRY, |retry| RETRY_MAX.min(2 * retry))),
        };
        state.due = Instant::now() + state.retry.unwrap_or(Duration::from_millis(interval_ms) + STRAGGLERS_WITHIN);
        let error = saved.as_ref().err();
        let had_error = std::mem::replace(&mut *locked(&self.manifest_error), error.cloned()).is_some();
        if had_error || error.is_some() {
            self.report(SYSTEM_GROUP, |progress| &mut progress.log_problem, error);
        }
        if let (Ok(Some(published)), false) = (saved, self.has_stopped()) {
            if let (Some(rival), None) = (&published.rival, &before.rival) {
                tracing::warn!(rival, "the continuous backup has a second writer");
            }
            locked(&self.node.shipped().published).clone_from(&published);
            self.node.tell_about_backup(&Message::Published(published));
        }
    }

    fn save(&self, led: LedGroup, publisher: &mut Publisher) -> Result<Option<Published>, ObjectError> {
        let node = &self.node;
        let members = members(node);
        let own = members.get(node.node_id()).map(|own| (&own.name, node.current_address()));
        let others =
            members.iter().filter(|other| other.id != node.node_id()).map(|it| (&it.name, it.address.as_str()));
        let names: Vec<String> =
            own.into_iter().chain(others).map(|(name, address)| format!("{name} at {address}")).collect();
        let tail_of = |group, after| node.read_barrier(group).and_then(|()| node.applied_tail(group, Some(after), 0));
        let groups: Vec<Progress> = all_groups(node.groups()).map(|it| node.backup_progress(it).clone()).collect();
        self.with_shipper(led, |shipper| {
            publisher.publish(&Writer {
                leader: shipper.leader,
                term: led.term,
                members: &names,
                tail_of: &tail_of,
                root: self.root()?,
                destination: &self.destination,
                groups: &groups,
                mono_ms: drey_node::runtime::now().mono_ms,
                is_copy: !self.owns_fork() && node.data_directory().is_some_and(origin::is_copy),
                is_last: members.iter().count() == 1 && node.shipped().is_stopping.load(Ordering::Relaxed),
                is_upgraded: members.format() >= FORMAT_WITH_FORKS,
            })
        })
    }
}

impl ManifestState {
    fn new(term: Term) -> ManifestState {
        ManifestState { term, publisher: Publisher::default(), due: Instant::now(), retry: None, flushes: 0 }
    }
}
