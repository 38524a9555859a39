//! What the threads that ship to one destination share. A few ship the logs of the groups with buckets. The system
//! group, the bases and the manifests have one each, so that none of them delays another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::placement::SYSTEM_GROUP;
use drey_core::printable::printable;
use drey_core::shipping::{
    Base, ForkCause, GroupFolder, InFork, Message, ObjectError, Origin, Progress, Published, Shipper,
};
use drey_core::system::Destination;
use drey_core::system::{BackupChange, BackupSetting};
use drey_core::{GroupId, Term};
use drey_node::NodeHandle;
use drey_node::backup::LedGroup;
use drey_node::memory::MemoryPlan;
use drey_node::node::instruments::members;

use super::leader::LedReplica;
use super::logs::LOG_THREADS;
use crate::directory::Directory;
use crate::envelope::Envelopes;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::place::Place;
use crate::probe::folder_of;
use crate::{locked, now_ms};

/// The pause of a thread without work.
pub(super) const IDLE: Duration = Duration::from_millis(100);
/// The pause after the first failure of a step.
pub(super) const RETRY: Duration = Duration::from_secs(1);
/// The longest pause after a segment or a manifest has failed.
pub(super) const RETRY_MAX: Duration = Duration::from_secs(4);
/// The limits of the size of objects. Each thread holds up to three.
const OBJECT_BYTES: (u64, u64) = (1 << 20, 8 << 20);
const OBJECTS_IN_MEMORY_BUDGET: u64 = 256;
const PROBLEM_CHARS_MAX: usize = 400;

type View = Mutex<Option<Base>>;

pub(super) struct Job {
    pub node: NodeHandle,
    pub destination: Destination,
    /// The setting may be unusable for this node.
    objects: Result<Envelopes, ObjectError>,
    pub led: Mutex<Vec<LedGroup>>,
    /// Why the last manifest was not saved.
    pub manifest_error: Mutex<Option<ObjectError>>,
    /// The fork that this node has reserved for the cluster.
    next_fork: Mutex<Option<u32>>,
    view: Mutex<Weak<View>>,
    has_stopped: AtomicBool,
}

impl Job {
    pub(super) fn start(node: &NodeHandle, destination: Destination) -> Result<Arc<Job>, ObjectError> {
        let place = Place::parse(&destination.setting.place).map_err(ObjectError::Failed);
        // The cluster's id may still come, so the caller tries again.
        let folder = match place {
            Ok(place) => Ok(folder_of(node, &place)?),
            Err(error) => Err(error),
        };
        let job = Arc::new(Job {
            node: node.clone(),
            objects: folder.and_then(|folder| open(node, folder, &destination.setting)),
            destination,
            led: Mutex::default(),
            manifest_error: Mutex::default(),
            next_fork: Mutex::default(),
            view: Mutex::default(),
            has_stopped: AtomicBool::new(false),
        });
        for number in 0..LOG_THREADS + 2 {
            let own = Arc::clone(&job);
            let work = move || match number {
                ..LOG_THREADS => own.ship_logs(number),
                LOG_THREADS => own.ship_bases(),
                _ => own.save_manifests(),
            };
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
        let place = self.destination.hash();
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

    /// Tells the other members about the groups that this node leads.
    pub(super) fn tell(&self, led: &[Progress]) {
        if !led.is_empty() {
            self.node.tell_about_backup(&Message::Progress(led.to_vec()));
        }
        // The system group's leader may have restarted while the destination is down, so all members repeat the
        // last manifest. Without a term, it replaces nothing that a member knows.
        if let Some(mut published) = self.published() {
            if led.iter().all(|progress| progress.group != SYSTEM_GROUP) {
                published.term = Term(0);
            }
            self.node.tell_about_backup(&Message::Published(published));
        }
    }

    pub(super) fn published(&self) -> Option<Published> {
        crate::status::published(&self.node, &self.destination)
    }

    /// Returns whether the system group's leader has found the fork to be this cluster's own. No group ships before.
    pub(super) fn owns_fork(&self) -> bool {
        // A leader of an older version announces no manifests.
        let has_begun = self.node.backup_progress(SYSTEM_GROUP).wanted().map(|wanted| wanted.place);
        has_begun == Some(self.destination.hash()) || self.published().is_some()
    }

    pub(super) fn root(&self) -> Result<&Envelopes, ObjectError> {
        self.objects.as_ref().map_err(ObjectError::clone)
    }

    pub(super) fn objects(&self) -> Result<InFork<'_>, ObjectError> {
        Ok(InFork { root: self.root()?, fork: self.destination.fork })
    }

    pub(super) fn with_shipper<T>(
        &self,
        led: LedGroup,
        step: impl FnOnce(&Shipper<'_>) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let outcome = step(&Shipper {
            leader: &LedReplica { job: self, led },
            objects: &self.objects()?,
            folder: GroupFolder { group: led.group, groups: self.node.groups() },
            destination: &self.destination,
            progress: self.node.shared_backup_progress(led.group),
            object_bytes: object_bytes(),
        });
        if let Err(ObjectError::MustFork(cause)) = outcome {
            self.fork(cause)?;
        }
        outcome
    }

    /// Moves the cluster to a new fork, which ends this job.
    fn fork(&self, cause: ForkCause) -> Result<(), ObjectError> {
        let failed = |why: &str| ObjectError::Failed(format!("{}, but {why}", ObjectError::MustFork(cause)));
        if members(&self.node).format() < FORMAT_WITH_FORKS {
            return Err(failed("not all members are upgraded"));
        }
        let from = self.destination.fork;
        let mut reserved = locked(&self.next_fork);
        let to = match *reserved {
            Some(to) => to,
            None => *reserved.insert(Origin::reserve(self.root()?, &self.destination, cause, now_ms())?),
        };
        self.node.change_backup(BackupChange::Fork { from, to }).map_err(|error| failed(&error.to_string()))?;
        tracing::warn!(from, to, %cause, "the backup continues in a new fork, and leaves the earlier objects as they are");
        Ok(())
    }

    /// Notes a problem or its end, and logs the change.
    pub(super) fn report(
        &self,
        group: GroupId,
        slot: fn(&mut Progress) -> &mut Option<String>,
        error: Option<&ObjectError>,
    ) {
        // The fork has its own line in the log, and is no failure.
        let error = error.filter(|error| !matches!(error, ObjectError::MustFork(_)));
        let members = members(&self.node);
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
    Ok(Envelopes { store, public, private: PrivateKeys::default(), downloads: None })
}

pub(super) fn object_bytes() -> usize {
    (MemoryPlan::current().budget() / OBJECTS_IN_MEMORY_BUDGET).clamp(OBJECT_BYTES.0, OBJECT_BYTES.1) as usize
}
