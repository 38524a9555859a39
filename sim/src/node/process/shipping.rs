//! What a process gives to the [continuous backup](crate::backups).

use drey_core::format::FORMAT;
use drey_core::machine::Machine;
use drey_core::machine::entry::Position;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Write};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::shipping::{Base, Leader, Progress, Tail};
use drey_core::system::Destination;
use drey_core::{GroupId, LogIndex, Term};

use super::Process;
use crate::world::shared::Shared;

pub(crate) struct LedReplica<'a> {
    pub process: &'a Process,
    pub group: GroupId,
    pub term: Term,
    pub now_ms: u64,
    /// No running node leads in a higher term. A real node learns that from a read.
    pub has_majority: bool,
}

impl Process {
    pub(crate) fn can_ship(&self, now_ms: u64) -> bool {
        // A real backup begins with a change of the members, which are in no store before the first one.
        let worker = self.shards[self.shard_of(SYSTEM_GROUP)].worker();
        let system = worker.group(SYSTEM_GROUP);
        let is_raised = system.and_then(Machine::members).is_some_and(|members| members.format() == FORMAT);
        is_raised && !self.is_dead() && now_ms >= self.paused_until_ms
    }

    pub(crate) fn backup_destination(&self) -> Option<Destination> {
        self.shards[self.shard_of(SYSTEM_GROUP)].worker().group(SYSTEM_GROUP)?.members()?.backup_destination()
    }

    pub(crate) fn write_for_backup(&mut self, write: Write, shared: &mut Shared) {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        self.submit(command, self.clock.read(shared.now_ms).mono_ms, shared);
    }

    pub(crate) fn applied_tail(&self, group: GroupId, after: Position, bytes_max: usize) -> Option<Tail> {
        self.shards[self.shard_of(group)].shard.applied_tail(group, Some(after), bytes_max)
    }

    pub(crate) fn hold_for_backup(&mut self, shipped: impl Fn(&Progress) -> LogIndex) {
        let of_group = |group: GroupId| Some(shipped(&self.backup.progress(group)));
        self.shards.iter_mut().for_each(|running| running.shard.hold_for_backup(of_group));
    }

    pub(crate) fn release_for_backup(&mut self) {
        self.shards.iter_mut().for_each(|running| running.shard.hold_for_backup(|_| None));
    }

    /// Leaves out a group whose state a fault has changed.
    pub(crate) fn groups_to_ship(&self, shared: &Shared) -> Vec<(GroupId, Term)> {
        let led = self.shards.iter().flat_map(|running| running.shard.groups_to_ship());
        led.map(|(group, term, _)| (group, term))
            .filter(|(group, _)| !shared.corrupted.is_wrong(*group, self.node))
            .collect()
    }

    pub(crate) fn state_for_backups(&self, group: GroupId) -> (Position, u64) {
        let worker = &self.shards[self.shard_of(group)].worker();
        let machine = worker.group(group).expect("its shard has the group");
        (machine.position(), machine.hash_for_backups(worker.store()).expect("only jobs fail"))
    }
}

impl Leader for LedReplica<'_> {
    fn now_ms(&self) -> u64 {
        let now = self.process.clock.read(self.now_ms);
        self.process.shards[self.process.shard_of(self.group)]
            .shard
            .agreed_wall_ms(self.group, now)
            .unwrap_or(now.wall_ms)
    }

    fn epoch(&self) -> u64 {
        self.process.config.epoch
    }

    fn confirm(&self) -> Option<()> {
        let (_, _, committed) = self.process.follows(self.group)?;
        let Tail::Truncated(applied) = self.tail(None, 0)? else { return None };
        (self.has_majority && applied.term == self.term && applied.index.0 == committed).then_some(())
    }

    fn tail(&self, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        self.process.shards[self.process.shard_of(self.group)].shard.tail(self.group, self.term, after, bytes_max)
    }

    fn base(&self) -> Option<Base> {
        self.process.shards[self.process.shard_of(self.group)].worker().base(self.group)
    }
}
