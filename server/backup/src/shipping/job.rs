//! The threads that ship to one place, and when they take each step. A few share the logs of all groups. One more
//! ships bases and removes old objects, so that neither delays a segment.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use drey_core::internal::shipping::{Base, GroupFolder, ObjectError, PROGRESS_NAME, Progress, SavedProgress, Shipper};
use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::printable::printable;
use drey_core::system::BackupSetting;
use drey_core::{GroupId, Term};
use drey_io::NodeHandle;
use drey_io::internal::{LedGroup, MemoryPlan};

use super::leader::LedReplica;
use crate::directory::Directory;
use crate::envelope::Envelopes;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::now_ms;
use crate::place::Place;
use crate::probe::folder_of;

const LOG_THREADS: u32 = 4;
/// How often a group's new entries are shipped, and the progress is saved.
const SHIP_EVERY: Duration = Duration::from_secs(4);
/// With so much to ship, a node does not wait for that time. Its log holds far more.
const URGENT_BYTES: u64 = 4 << 20;
/// But a group that has less still does.
const URGENT_GROUP_BYTES: u64 = 64 << 10;
/// After such a pause, the machine may have been set back to an earlier state.
const PAUSE_MS_MAX: u64 = 15_000;
/// The pause of a thread without work.
const IDLE: Duration = Duration::from_millis(100);
/// The pause after a segment has failed, and after the first base that has.
const RETRY: Duration = Duration::from_secs(1);
const BASE_RETRY_MAX: Duration = Duration::from_secs(120);
/// The limits of the time between two lists of a group's objects.
const SURVEY_EVERY_MS: (u64, u64) = (2_000, 3_600_000);
/// The limits of the size of objects. Each thread holds up to three.
const OBJECT_BYTES: (u64, u64) = (1 << 20, 8 << 20);
const OBJECTS_IN_MEMORY_BUDGET: u64 = 256;
const PROBLEM_CHARS_MAX: usize = 400;

type View = Mutex<Option<Base>>;

pub(super) struct Job {
    pub node: NodeHandle,
    pub setting: BackupSetting,
    /// The setting may be unusable for this node.
    objects: Result<Envelopes, ObjectError>,
    led: Mutex<Vec<LedGroup>>,
    view: Mutex<Weak<View>>,
    has_stopped: AtomicBool,
}

/// When a thread last shipped the log of a group.
struct LogState {
    term: Term,
    due: Instant,
    /// The wall time of the last step that has succeeded.
    shipped_ms: u64,
    has_failed: bool,
    had_base: bool,
    /// What the system group's leader has saved.
    saved: Option<SavedProgress>,
}

/// When the thread for bases looks at a group again.
struct BaseState {
    term: Term,
    base_due: Instant,
    survey_due: Instant,
    retry: Duration,
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Job {
    pub(super) fn start(node: &NodeHandle, setting: BackupSetting) -> Result<Arc<Job>, ObjectError> {
        let place = Place::parse(&setting.place).map_err(ObjectError::Failed);
        // The cluster's id may still come, so the caller tries again.
        let folder = match place {
            Ok(place) => Ok(folder_of(node, &place)?),
            Err(error) => Err(error),
        };
        let job = Arc::new(Job {
            node: node.clone(),
            objects: folder.and_then(|folder| open(node, folder, &setting)),
            setting,
            led: Mutex::default(),
            view: Mutex::default(),
            has_stopped: AtomicBool::new(false),
        });
        for number in 0..=LOG_THREADS {
            let own = Arc::clone(&job);
            let work = move || if number == LOG_THREADS { own.ship_bases() } else { own.ship_logs(number) };
            if let Err(error) = thread::Builder::new().name(format!("drey-ship-{number}")).spawn(work) {
                job.stop();
                return Err(ObjectError::Failed(format!("cannot start a thread: {error}")));
            }
        }
        Ok(job)
    }

    /// Each thread ends after its current request.
    pub(super) fn stop(&self) {
        let view = locked(&self.view);
        self.has_stopped.store(true, Ordering::Relaxed);
        view.upgrade().map(|view| locked(&view).take());
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped.load(Ordering::Relaxed)
    }

    pub(super) fn keep_view(&self, base: Base) -> Option<Arc<View>> {
        let (mut kept, view) = (locked(&self.view), Arc::new(Mutex::new(Some(base))));
        *kept = Arc::downgrade(&view);
        (!self.has_stopped()).then_some(view)
    }

    /// Finds the groups that this node leads now, and returns their progress.
    pub(super) fn follow_leaders(&self) -> Vec<Progress> {
        let place = self.setting.place_hash();
        let led = self.node.hold_for_backup(Some(place));
        let take_over = |led: &LedGroup| {
            let mut progress = self.node.backup_progress(led.group);
            if progress.place != place {
                *progress = Progress::new(led.group, place);
            }
            progress.term = led.term;
            progress.clone()
        };
        let progress = led.iter().map(take_over).collect();
        *locked(&self.led) = led;
        progress
    }

    fn with_shipper<T>(
        &self,
        led: LedGroup,
        step: impl FnOnce(&Shipper<'_>) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let object_bytes = MemoryPlan::current().budget() / OBJECTS_IN_MEMORY_BUDGET;
        step(&Shipper {
            leader: &LedReplica { job: self, led },
            objects: self.objects.as_ref().map_err(ObjectError::clone)?,
            folder: GroupFolder { group: led.group, groups: self.node.groups() },
            setting: &self.setting,
            progress: self.node.shared_backup_progress(led.group),
            object_bytes: object_bytes.clamp(OBJECT_BYTES.0, OBJECT_BYTES.1) as usize,
        })
    }

    fn ship_logs(&self, number: u32) {
        let mut states: BTreeMap<GroupId, LogState> = BTreeMap::new();
        while !self.has_stopped() {
            let all = locked(&self.led).clone();
            let is_urgent = all.iter().map(|led| led.unshipped_bytes).sum::<u64>() >= URGENT_BYTES;
            states.retain(|group, state| all.iter().any(|led| (led.group, led.term) == (*group, state.term)));
            let mut has_more = false;
            for led in all.into_iter().filter(|led| led.group.0 % LOG_THREADS == number) {
                let state = states.entry(led.group).or_insert_with(|| LogState::new(led.term));
                let has_base = self.node.backup_progress(led.group).has_base();
                let is_early = (is_urgent && led.unshipped_bytes >= URGENT_GROUP_BYTES) || has_base != state.had_base;
                if Instant::now() >= state.due || (is_early && !state.has_failed) {
                    state.had_base = has_base;
                    has_more |= self.ship_log(led, state);
                }
            }
            if !has_more {
                thread::sleep(IDLE);
            }
        }
    }

    /// Returns whether more entries wait.
    fn ship_log(&self, led: LedGroup, state: &mut LogState) -> bool {
        let began = Instant::now();
        let shipped = self.with_shipper(led, |shipper| {
            if now_ms().abs_diff(state.shipped_ms) > PAUSE_MS_MAX {
                shipper.catch_up()?;
            }
            // This comes first, so that the backup of an idle cluster is late, too, while the store fails.
            if led.group == SYSTEM_GROUP {
                self.save_progress(shipper, &mut state.saved)?;
            }
            shipper.ship_log()
        });
        locked(&self.led).iter_mut().filter(|it| it.group == led.group).for_each(|it| it.unshipped_bytes = 0);
        state.has_failed = shipped.is_err();
        state.due = match shipped {
            Ok(true) => began,
            Ok(false) => began + SHIP_EVERY,
            Err(_) => Instant::now() + RETRY,
        };
        if shipped.is_ok() {
            state.shipped_ms = now_ms();
        }
        self.report(led.group, |progress| &mut progress.log_problem, shipped.as_ref().err());
        shipped.unwrap_or(false)
    }

    fn save_progress(&self, shipper: &Shipper<'_>, saved: &mut Option<SavedProgress>) -> Result<(), ObjectError> {
        if shipper.leader.confirm().is_none() {
            return Ok(());
        }
        let saved = match saved {
            Some(saved) => saved,
            None => saved.insert(SavedProgress::read_or_default(shipper.objects)?),
        };
        let heard = all_groups(self.node.groups()).map(|group| self.node.backup_progress(group).clone());
        heard.filter(|progress| progress.place == self.setting.place_hash()).for_each(|it| saved.update(it));
        saved.written_ms = now_ms();
        saved.write(shipper.objects)
    }

    fn ship_bases(&self) {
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
        match self.with_shipper(led, |shipper| if shipper.is_base_due() { shipper.ship_base() } else { Ok(false) }) {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!(group = led.group.0, "shipped a whole copy of the group to the backup");
                *state = BaseState::new(led.term);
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
            // If one of the two clocks is far ahead, the other one still keeps the backup.
            let store_ms = match self.objects.as_ref().map_err(ObjectError::clone)?.store.modified_ms(PROGRESS_NAME) {
                Err(ObjectError::Missing(_)) => 0,
                modified_ms => modified_ms?,
            };
            shipper.survey(now_ms().min(store_ms))
        });
        let every_ms = (self.setting.keep_ms / 4).clamp(SURVEY_EVERY_MS.0, SURVEY_EVERY_MS.1);
        let every_ms = if surveyed == Ok(true) { every_ms } else { SURVEY_EVERY_MS.0.max(every_ms / 360) };
        state.survey_due = Instant::now() + Duration::from_millis(every_ms);
        // The problem of a base that has failed stays until one succeeds.
        if state.retry == RETRY {
            self.report(led.group, |progress| &mut progress.base_problem, surveyed.as_ref().err());
        }
    }

    /// Notes a problem or its end, and logs the change.
    fn report(&self, group: GroupId, slot: fn(&mut Progress) -> &mut Option<String>, error: Option<&ObjectError>) {
        let members = drey_io::internal::members(&self.node);
        let name = members.get(self.node.node_id()).map_or("this node", |own| &own.name);
        let problem = error.map(|error| format!("{name}: {}", printable(&error.to_string(), PROBLEM_CHARS_MAX)));
        if self.has_stopped()
            || std::mem::replace(slot(&mut self.node.backup_progress(group)), problem.clone()) == problem
        {
            return;
        }
        match error {
            Some(error) => tracing::warn!(group = group.0, %error, "the continuous backup fails"),
            None => tracing::info!(group = group.0, "the continuous backup works again"),
        }
    }
}

fn open(node: &NodeHandle, folder: Place, setting: &BackupSetting) -> Result<Envelopes, ObjectError> {
    let store = match (folder, node.data_directory()) {
        // The node gives up its groups at its reserve.
        (Place::Directory(path), Some(data)) => Arc::new(Directory::new(path).sparing(data, 2 * node.reserve_bytes())),
        (folder, _) => folder.open()?,
    };
    let public = PublicKeys::parse(&setting.recipients).map_err(ObjectError::Failed)?;
    Ok(Envelopes { store, public, private: PrivateKeys::default() })
}

impl LogState {
    fn new(term: Term) -> LogState {
        LogState { term, due: Instant::now(), shipped_ms: 0, has_failed: false, had_base: false, saved: None }
    }
}

impl BaseState {
    fn new(term: Term) -> BaseState {
        BaseState { term, base_due: Instant::now(), survey_due: Instant::now(), retry: RETRY }
    }
}
