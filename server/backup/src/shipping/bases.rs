//! The thread that ships bases and removes old objects.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use drey_core::shipping::{Manifest, ObjectError};
use drey_core::{GroupId, Term};
use drey_node::backup::LedGroup;

use super::job::{IDLE, Job, RETRY};
use crate::locked;

const BASE_RETRY_MAX: Duration = Duration::from_secs(120);
/// The limits of the time between two lists of a group's objects.
const SURVEY_EVERY_MS: (u64, u64) = (2_000, 3_600_000);

/// When the thread for bases looks at a group again.
struct BaseState {
    term: Term,
    base_due: Instant,
    survey_due: Instant,
    retry: Duration,
}

impl BaseState {
    fn new(term: Term) -> BaseState {
        BaseState { term, base_due: Instant::now(), survey_due: Instant::now(), retry: RETRY }
    }
}

impl Job {
    pub(super) fn ship_bases(&self) {
        let mut states: BTreeMap<GroupId, BaseState> = BTreeMap::new();
        while !self.has_stopped() {
            let all = locked(&self.led).clone();
            states.retain(|group, state| all.iter().any(|led| (led.group, led.term) == (*group, state.term)));
            for led in &all {
                self.ship_base(*led, states.entry(led.group).or_insert_with(|| BaseState::new(led.term)));
            }
            // A list can take a minute, and a base is more urgent.
            let has_begun = |led: &&LedGroup| self.node.backup_progress(led.group).shipped().is_some();
            let next = all.iter().filter(has_begun).min_by_key(|led| states[&led.group].survey_due);
            match next.and_then(|led| Some((*led, states.get_mut(&led.group)?))) {
                Some((led, state)) if state.survey_due <= Instant::now() => self.survey(led, state),
                _ => thread::sleep(IDLE),
            }
        }
    }

    fn ship_base(&self, led: LedGroup, state: &mut BaseState) {
        // A view keeps old data on the disk, so none is opened for a store that takes nothing.
        if Instant::now() < state.base_due || self.node.backup_progress(led.group).log_problem.is_some() {
            return;
        }
        let is_first = !self.node.backup_progress(led.group).has_base();
        match self.with_shipper(led, |shipper| if shipper.is_base_due() { shipper.ship_base() } else { Ok(false) }) {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(group = led.group.0, "shipped a full backup of the group");
                *state = BaseState::new(led.term);
                if is_first {
                    // The groups would have no time in common until the end of the interval.
                    super::flush::ask(&self.node);
                }
            }
            Err(error) => {
                self.report(led.group, |progress| &mut progress.base_problem, Some(&error));
                state.base_due = Instant::now() + state.retry;
                state.retry = BASE_RETRY_MAX.min(2 * state.retry);
            }
        }
    }

    fn survey(&self, led: LedGroup, state: &mut BaseState) {
        let surveyed = self.with_shipper(led, |shipper| {
            let published = self.published().unwrap_or_default();
            // If one of the two clocks is far ahead, the other one still keeps the backup. So does a cluster that no
            // longer saves manifests, because another writer has taken its place.
            let manifest = self.objects()?.path(&Manifest::name(published.sequence));
            let store_ms = match self.root()?.store.modified_ms(&manifest) {
                Err(ObjectError::Missing(_)) => 0,
                modified_ms => modified_ms?,
            };
            let keep_ms = self.destination.setting.keep_ms.max(published.needed_ms);
            shipper.survey(shipper.leader.now_ms().min(store_ms), keep_ms)
        });
        let every_ms = (self.destination.setting.keep_ms / 4).clamp(SURVEY_EVERY_MS.0, SURVEY_EVERY_MS.1);
        let every_ms = if surveyed == Ok(true) { every_ms } else { SURVEY_EVERY_MS.0.max(every_ms / 360) };
        state.survey_due = Instant::now() + Duration::from_millis(every_ms);
        // The problem of a base that has failed stays until one succeeds.
        if state.retry == RETRY {
            self.report(led.group, |progress| &mut progress.base_problem, surveyed.as_ref().err());
        }
    }
}
