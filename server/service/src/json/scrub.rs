//! Summarizes the scrubbing of a node, which compares the replicas of the groups that it leads.

use drey_client::proto::StatusResponse;
use schemars::JsonSchema;
use serde::Serialize;

use crate::text::duration;
use crate::text::numbers::format_bytes;

/// The scrubbing status in JSON.
#[derive(Debug, Default, PartialEq, Eq, JsonSchema, Serialize)]
pub struct ScrubView {
    /// Groups that this node leads.
    groups: usize,
    /// Groups that were compared completely since it became their leader.
    compared: usize,
    /// The oldest complete scrub.
    oldest_ms_ago: Option<u64>,
    /// The group that is compared now, the bytes read so far, and the bytes of the last pass.
    group: Option<u32>,
    bytes: u64,
    previous_bytes: u64,
    differences: u64,
    skipped: u64,
}

impl ScrubView {
    pub fn of(status: &StatusResponse) -> ScrubView {
        let led = status.groups.iter().filter(|group| group.leader == status.node);
        let mut view = ScrubView::default();
        for (id, scrub) in led.filter_map(|group| Some((group.id, group.scrub.as_ref()?))) {
            view.groups += 1;
            view.compared += usize::from(scrub.passes > 0);
            view.oldest_ms_ago = view.oldest_ms_ago.max(scrub.finished_ms_ago);
            view.differences += scrub.differences;
            view.skipped += scrub.skipped;
            // One group is enough to show progress.
            if scrub.running && view.group.is_none() {
                (view.group, view.bytes, view.previous_bytes) = (Some(id), scrub.bytes, scrub.previous_bytes);
            }
        }
        view
    }

    pub fn describe(&self) -> String {
        let mut words = format!("compared the replicas of {} of {} groups", self.compared, self.groups);
        if let Some(ms) = self.oldest_ms_ago {
            words += &format!(", the oldest {} ago", duration::format(ms));
        }
        if let Some(group) = self.group {
            words += &format!("; now group {group}: {}", format_bytes(self.bytes));
            if self.previous_bytes > 0 {
                words += &format!(" of about {}", format_bytes(self.previous_bytes));
            }
        }
        if self.skipped > 0 {
            words += &format!("; replicas without an answer: {}", self.skipped);
        }
        if self.differences > 0 {
            words += &format!("; DIFFERENCES: {}, see this node's log", self.differences);
        }
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_client::proto::{GroupStatus, Scrub};

    #[test]
    fn the_groups_of_a_leader_are_summarized() {
        let group = |id, leader, scrub| GroupStatus { id, leader, scrub, ..GroupStatus::default() };
        let whole =
            Scrub { passes: 2, bytes: 100, previous_bytes: 100, finished_ms_ago: Some(61_000), ..Scrub::default() };
        let under_way = Scrub { running: true, bytes: 2 << 20, previous_bytes: 8 << 20, ..whole };
        let mut status = StatusResponse { node: 1, ..StatusResponse::default() };
        assert_eq!(ScrubView::of(&status).describe(), "compared the replicas of 0 of 0 groups");
        status.groups = vec![group(1, 1, Some(whole)), group(2, 3, None), group(3, 1, Some(Scrub::default()))];
        assert_eq!(ScrubView::of(&status).describe(), "compared the replicas of 1 of 2 groups, the oldest 1m 1s ago");
        status.groups = vec![group(1, 1, Some(Scrub { differences: 1, skipped: 1, ..under_way }))];
        assert_eq!(
            ScrubView::of(&status).describe(),
            "compared the replicas of 1 of 1 groups, the oldest 1m 1s ago; now group 1: 2.0 MiB of about 8.0 MiB; \
             replicas without an answer: 1; DIFFERENCES: 1, see this node's log"
        );
    }
}
