//! The copies that bring members up to date, in JSON and in words.

use drey_client::proto::{CopyStatus, StatusResponse};
use schemars::JsonSchema;
use serde::Serialize;

use super::backup::BackupView;
use super::findings::FindingView;
use super::regions::RegionView;
use crate::text::duration;
use crate::text::numbers::format_bytes;

/// The status of a node or of a cluster, with the copies that are under way, the backup, the findings, and the regions.
#[derive(JsonSchema, Serialize)]
#[schemars(inline)]
#[non_exhaustive]
pub struct WithCopies<'a, T> {
    #[serde(flatten)]
    pub view: T,
    pub copies: Vec<CopyView<'a>>,
    /// Missing if the cluster does not back itself up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupView<'a>>,
    pub findings: Vec<FindingView<'a>>,
    /// Missing if no member has a region.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    pub regions: Vec<RegionView<'a>>,
}

/// A copy of a group for a member that is new or far behind.
#[derive(JsonSchema, Serialize)]
#[non_exhaustive]
pub struct CopyView<'a> {
    pub group: u32,
    /// The leader.
    pub from: &'a str,
    /// The member that gets the copy.
    pub to: &'a str,
    /// `waiting`, `snapshot`, `installing` or `catching_up`.
    pub stage: &'a str,
    /// The part of the snapshot that has arrived.
    pub snapshot_bytes: u64,
    /// The later writes that the member still lacks. Only the leader knows them.
    pub backlog_bytes: Option<u64>,
    pub elapsed_ms: u64,
}

impl<'a, T> WithCopies<'a, T> {
    /// Adds the copies of this status to a view.
    pub fn of(view: T, status: &'a StatusResponse) -> WithCopies<'a, T> {
        let name = |id| status.members.iter().find(|member| member.id == id).map_or("unknown", |member| &member.name);
        let copy = |copy: &'a CopyStatus| CopyView {
            group: copy.group,
            from: name(copy.from),
            to: name(copy.to),
            stage: &copy.stage,
            snapshot_bytes: copy.snapshot_bytes,
            backlog_bytes: copy.backlog_bytes,
            elapsed_ms: copy.elapsed_ms,
        };
        let backup = status.backup.as_ref().map(BackupView::from);
        let findings = status.findings.iter().map(FindingView::from).collect();
        WithCopies {
            view,
            copies: status.copies.iter().map(copy).collect(),
            backup,
            findings,
            regions: RegionView::all_of(status, []),
        }
    }
}

impl CopyView<'_> {
    /// The heads of the columns of [`CopyView::row`].
    pub const COLUMNS: [&'static str; 7] = ["COPY OF GROUP", "FROM", "TO", "STAGE", "SNAPSHOT", "BACKLOG", "TIME"];

    /// Returns its row in a table.
    pub fn row(&self) -> Vec<String> {
        vec![
            self.group.to_string(),
            self.from.to_owned(),
            self.to.to_owned(),
            self.stage.replace('_', " "),
            format_bytes(self.snapshot_bytes),
            self.backlog_bytes.map_or("-".to_owned(), format_bytes),
            duration::format(self.elapsed_ms),
        ]
    }
}
