//! The steps that the threads of a real node take for the backup.

use std::cell::RefCell;
use std::sync::{Mutex, MutexGuard};

use drey_core::placement::{SYSTEM_GROUP, all_groups};
use drey_core::shipping::{
    GroupFolder, InFork, Leader, ObjectError, Progress, Published, Publisher, Shipped, Shipper, Wanted, Writer,
};
use drey_core::system::Destination;
use drey_core::{GroupId, Term};

use super::Backups;
use crate::node::process::Process;

/// What a process remembers about the backup.
pub(crate) struct Memory {
    progress: Vec<Mutex<Progress>>,
    pub(super) published: RefCell<Published>,
    publisher: RefCell<Option<(Term, Destination, Publisher)>>,
}

/// The leader of a group.
pub(super) struct Member<'a> {
    pub leader: &'a dyn Leader,
    pub group: GroupId,
    pub term: Term,
    pub memory: &'a Memory,
    pub destination: &'a Destination,
    pub is_copy: bool,
    /// The second writer has none.
    pub process: Option<&'a Process>,
}

impl Memory {
    pub(crate) fn new(groups: u32) -> Memory {
        let progress = all_groups(groups).map(|group| Mutex::new(Progress::new(group, 0))).collect();
        Memory { progress, published: RefCell::default(), publisher: RefCell::default() }
    }

    pub(crate) fn progress(&self, group: GroupId) -> MutexGuard<'_, Progress> {
        self.progress[group.0 as usize].lock().expect("no step panics")
    }

    pub(super) fn all_progress(&self) -> Vec<Progress> {
        self.progress.iter().map(|progress| progress.lock().expect("no step panics").clone()).collect()
    }
}

impl Backups {
    /// Returns whether the member has saved a manifest.
    pub(super) fn publish(&mut self, member: &Member<'_>) -> Result<bool, ObjectError> {
        let Member { leader, term, memory, destination, is_copy, group, process } = *member;
        let is_first = memory.published.borrow().place != destination.hash();
        if group != SYSTEM_GROUP || !(is_first || self.rng.chance(self.pace)) {
            return Ok(false);
        }
        let mut known = memory.publisher.borrow_mut();
        known.take_if(|(known_term, known_destination, _)| (*known_term, &*known_destination) != (term, destination));
        let (.., publisher) = known.get_or_insert_with(|| (term, destination.clone(), Publisher::default()));
        let published = publisher.publish(&Writer {
            leader,
            term,
            members: &[if process.is_some() { "original" } else { "staging" }.to_owned()],
            tail_of: &|group, after| process?.applied_tail(group, after, 0),
            root: &self.store,
            destination,
            groups: &memory.all_progress(),
            mono_ms: self.now_ms,
            is_copy,
            is_last: false,
            is_upgraded: true,
        })?;
        Ok(published.map(|published| memory.published.replace(published)).is_some())
    }

    /// Takes some of a leader's steps. One that fails is taken again later. Returns the entries that it asks for.
    pub(super) fn ship(&mut self, member: &Member<'_>) -> Result<Option<Wanted>, ObjectError> {
        let Member { leader, group, term, memory, destination, .. } = *member;
        let published = memory.published.borrow().clone();
        if published.place != destination.hash() {
            return Ok(None);
        }
        if memory.progress(group).place != published.place {
            *memory.progress(group) = Progress::new(group, published.place);
        }
        let shipper = Shipper {
            leader,
            objects: &InFork { root: &self.store, fork: destination.fork },
            folder: GroupFolder { group, groups: self.groups },
            destination,
            progress: &memory.progress[group.0 as usize],
            object_bytes: self.object_bytes,
        };
        let is_new = memory.progress(group).term != term;
        if is_new {
            shipper.catch_up()?;
            memory.progress(group).term = term;
        }
        let mut shipped = if self.rng.chance(self.pace) { Shipped::Partly } else { Shipped::All };
        while shipped == Shipped::Partly {
            shipped = shipper.ship_log(self.rng.chance(300))?;
        }
        let has_new_base = shipper.is_base_due() && self.rng.chance(200) && shipper.ship_base()?;
        if is_new || has_new_base || self.rng.chance(30) {
            self.surveyed_ms = self.surveyed_ms.max(leader.now_ms());
            shipper.survey(leader.now_ms(), destination.setting.keep_ms.max(published.needed_ms))?;
        }
        Ok(if let Shipped::Lacking(wanted) = shipped { Some(wanted) } else { None })
    }
}
