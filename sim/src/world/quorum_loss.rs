//! Disks or stores that a majority of the members loses at the same time.

use drey_core::log::GroupLog;

use super::{Power, World};
use crate::faults::Fault;

impl World {
    /// Deletes the members on the hosts `lost`, and makes the stopped `survivor` the only member.
    pub fn continue_alone(&mut self, survivor: usize, lost: &[usize]) -> Result<(), String> {
        self.recover(survivor, lost, false)
    }

    /// Like [`World::continue_alone`]. With `fences`, this is a forced promotion of the survivor's region.
    pub(crate) fn recover(&mut self, survivor: usize, lost: &[usize], fences: bool) -> Result<(), String> {
        lost.iter().for_each(|&host| self.retire(host, Power::Spare));
        let mut node = self.nodes[survivor - 1].borrow_mut();
        node.recover_alone(fences)?;
        self.epoch += 1;
        let mut shared = self.shared.borrow_mut();
        shared.cluster_checker.begin_epoch();
        shared.judges.dismiss();
        shared.record_fault(
            survivor,
            Fault::QuorumLost,
            format_args!("node {} is left of {}", node.id(), lost.len() + 1),
        );
        Ok(())
    }

    /// Deletes the stores of the members on these hosts. A member keeps its store if
    /// `survivor_host` could not follow its log. All nodes are stopped.
    pub fn lose_stores(&mut self, lost_hosts: &[usize], survivor_host: usize) -> Result<(), String> {
        let kept = self.nodes[survivor_host - 1].borrow().logs()?;
        for &host in lost_hosts {
            let mut node = self.nodes[host - 1].borrow_mut();
            let is_followed =
                node.logs()?.iter().all(|(group, log)| kept.get(group).is_some_and(|kept| can_follow(kept, log)));
            if is_followed {
                node.lose_store()?;
                self.shared.borrow_mut().record_fault(host, Fault::StoreLost, format_args!("node {}", node.id()));
            }
        }
        Ok(())
    }
}

/// Returns whether a member with the log `kept` can get all further entries from another log. It
/// needs the last entry that the other log no longer contains, and not another one in its place.
fn can_follow(kept: &GroupLog, log: &GroupLog) -> bool {
    let (index, term) = log.truncated;
    kept.truncated.0 >= index || kept.entries.iter().any(|entry| (entry.index, entry.term) == (index, term))
}
