//! A group that this node leads, as core's steps need it.

use drey_core::machine::entry::Position;
use drey_core::shipping::{Base, Leader, Tail};
use drey_core::store::StoreError;
use drey_node::backup::LedGroup;

use super::job::Job;

pub(super) struct LedReplica<'a> {
    pub job: &'a Job,
    pub led: LedGroup,
}

impl Leader for LedReplica<'_> {
    fn now_ms(&self) -> u64 {
        crate::now_ms().saturating_add_signed(self.led.walls_ahead_ms)
    }

    fn epoch(&self) -> u64 {
        self.job.node.epoch()
    }

    fn confirm(&self) -> Option<()> {
        self.job.node.read_barrier(self.led.group).and_then(|()| self.tail(None, 0)).map(drop)
    }

    fn tail(&self, after: Option<Position>, bytes_max: usize) -> Option<Tail> {
        if self.job.has_stopped() { None } else { self.job.node.log_tail(self.led, after, bytes_max) }
    }

    /// The job keeps the view, so that a node that stops can close its store while a put hangs.
    fn base(&self) -> Option<Base> {
        let base = self.job.node.open_base(self.led.group)?;
        let (position, view) = (base.position, self.job.keep_view(base)?);
        let next_part = move |bytes_max| match &mut *crate::locked(&view) {
            Some(base) => (base.next_part)(bytes_max),
            None => Err(StoreError::Failed("the backup has ended".to_owned())),
        };
        Some(Base { position, next_part: Box::new(next_part) })
    }
}
