//! The continuous backup of a cluster, in JSON and in words.

use drey_client::proto::BackupStatus;
use schemars::JsonSchema;
use serde::Serialize;

use crate::text::duration;

/// The continuous backup of a cluster. Times are in milliseconds since 1970.
#[derive(JsonSchema, Serialize)]
#[non_exhaustive]
pub struct BackupView<'a> {
    /// A URL or a directory.
    pub place: &'a str,
    /// How far back a restore can reach, once the backup is so old.
    pub keep_ms: u64,
    /// The public keys that it is encrypted to.
    pub encrypt_to: &'a [String],
    /// The earliest time to which all buckets can be restored.
    pub earliest_ms: Option<u64>,
    /// The latest one.
    pub latest_ms: Option<u64>,
    /// The last periods between them to which some bucket cannot be restored.
    pub gaps: Vec<GapView>,
    /// The backup has all writes that are older than this.
    pub age_ms: u64,
    /// The age is above two intervals and 22 seconds, which is 30 seconds by default.
    pub is_late: bool,
    /// What fails, or why the backup is late.
    pub problem: Option<&'a str>,
    /// How often new writes are shipped.
    pub interval_ms: u64,
    /// The fork of the backup that the cluster writes.
    pub fork: u32,
    /// Another cluster with the same id has written to the same place recently.
    pub has_second_writer: bool,
    /// When `drey backup verify` last succeeded.
    pub verified_ms: Option<u64>,
    /// Why it has failed since.
    pub verification_failure: Option<&'a str>,
    /// What a restore of the latest state would lack of buckets that are importing.
    pub omissions: &'a [String],
}

/// A period that a backup lacks.
#[derive(JsonSchema, Serialize)]
#[non_exhaustive]
pub struct GapView {
    pub from_ms: u64,
    pub until_ms: u64,
}

impl<'a> From<&'a BackupStatus> for BackupView<'a> {
    fn from(status: &'a BackupStatus) -> BackupView<'a> {
        BackupView {
            place: &status.place,
            keep_ms: status.keep_ms,
            encrypt_to: &status.encrypt_to,
            earliest_ms: status.earliest_ms,
            latest_ms: status.latest_ms,
            gaps: status.gaps.iter().map(|gap| GapView { from_ms: gap.from_ms, until_ms: gap.until_ms }).collect(),
            age_ms: status.age_ms,
            is_late: status.is_late,
            omissions: &status.omissions,
            problem: Some(status.problem.as_str()).filter(|problem| !problem.is_empty()),
            interval_ms: status.interval_ms,
            fork: status.fork,
            has_second_writer: status.has_second_writer,
            verified_ms: status.verified_ms,
            verification_failure: Some(status.verification_failure.as_str()).filter(|failure| !failure.is_empty()),
        }
    }
}

impl BackupView<'_> {
    /// Says how far behind the backup is, and why.
    pub fn describe(&self) -> String {
        let age = duration::format(self.age_ms.next_multiple_of(1_000).max(1_000));
        let state = match (self.latest_ms, self.is_late) {
            (None, false) => "has just begun".to_owned(),
            (None, true) => format!("is LATE: it was set up {age} ago, and the nodes know of no full backup"),
            (Some(_), false) => format!("has all writes up to {age} ago"),
            (Some(_), true) => format!("is LATE: it has the writes only up to {age} ago"),
        };
        self.problem.map_or(state.clone(), |problem| format!("{state}; {problem}"))
    }
}
