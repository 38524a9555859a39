//! Describes what a cluster does, in lines of text.

use std::collections::BTreeMap;

use drey_core::operation::{BucketInfo, Change, ChangeKind, Entry, OpResult, Reply};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::wire::{Body, Envelope};
use drey_core::{Error, Event, GroupId, NodeId, RequestId, Term};

use super::histories::{history_text, outcome_text};
use super::node::WALL_MS;

/// The lines since the last call of `take`, and what they show.
#[derive(Default)]
pub(crate) struct Trace {
    lines: Vec<String>,
    /// Whether to show each message that is sent.
    pub messages: bool,
    /// Whether to show each write to a log.
    pub log: bool,
    /// Whether to show each job that applies entries.
    pub store: bool,
    /// Whether to show only replies.
    pub answers_only: bool,
    /// Whether to show nothing at all.
    pub mute: bool,
    /// Whether to hide replies.
    pub hide_answers: bool,
    /// Whether to count replies instead of showing them.
    pub count_answers: bool,
    answers: BTreeMap<String, usize>,
    /// Whether to name the group in each line.
    pub name_groups: bool,
    /// Whether to show the system group too.
    pub system_group: bool,
}

impl Trace {
    pub(crate) fn line(&mut self, line: String) {
        if !self.mute {
            self.lines.push(line);
        }
    }

    /// Returns the lines; `ok` if there are none.
    pub(crate) fn take(&mut self) -> String {
        if self.lines.is_empty() {
            return "ok\n".into();
        }
        std::mem::take(&mut self.lines).into_iter().map(|line| line + "\n").collect()
    }

    /// Returns how often each reply came while replies were counted.
    pub(crate) fn take_answers(&mut self) -> BTreeMap<String, usize> {
        std::mem::take(&mut self.answers)
    }

    pub(crate) fn shows(&self, group: GroupId) -> bool {
        group.0 != 0 || self.system_group
    }

    fn of(&self, group: GroupId) -> String {
        if self.name_groups { format!(" (group {group})") } else { String::new() }
    }

    pub(crate) fn note(&mut self, id: u64, note: String) {
        if self.log {
            self.line(format!("{id} {note}"));
        }
    }

    pub(crate) fn message(&mut self, id: u64, to: u64, envelope: &Envelope) {
        if !self.messages || !self.shows(envelope.group) {
            return;
        }
        let what = match &envelope.body {
            Body::Raft(message) => format!("{message:?}"),
            Body::Forward { .. } => format!("Forward {id}->{to}"),
            Body::Read { .. } => format!("Read {id}->{to}"),
            Body::ForwardReply { reply, .. } => format!("ForwardReply {id}->{to} {}", answer(reply)),
            Body::Members(members) => format!("Members {id}->{to} {members}"),
            Body::Transfer { .. } => format!("Transfer {id}->{to}"),
            Body::SnapshotChunk { meta, chunk, last, .. } => {
                let last = if *last { ", the last" } else { "" };
                format!("SnapshotChunk {id}->{to} of {}: chunk {chunk}{last}", meta.index)
            }
            Body::Scrub { index, .. } => format!("Scrub {id}->{to} behind entry {index}"),
            Body::Scrubbed { index, .. } => format!("Scrubbed {id}->{to} behind entry {index}"),
            Body::Differs { .. } => format!("Differs {id}->{to}"),
            Body::DiskSpace(level) => format!("DiskSpace {id}->{to} {level}"),
            Body::SnapshotAck { chunk, accepted, .. } => format!("SnapshotAck {id}->{to} chunk {chunk} {accepted}"),
            Body::ClockRequest { round } => format!("ClockRequest {id}->{to} {}", clock_round(*round)),
            Body::ClockReport { round, told } => {
                let clock = match (told.counted, told.logged.clock_ms) {
                    (Some(counted), _) => format!("the clock shows {}", time(counted.clock_ms)),
                    (None, 0) => "the clock has not begun".into(),
                    (None, ms) => format!("the clock shows {} or later", time(ms)),
                };
                format!(
                    "ClockReport {id}->{to} {}: {clock}, the wall clock {}",
                    clock_round(*round),
                    time(told.wall_ms)
                )
            }
        };
        self.line(format!("{what}{}", self.of(envelope.group)));
    }

    pub(crate) fn answer(&mut self, id: u64, request: RequestId, reply: &Result<Reply, Error>) {
        if self.count_answers {
            let first_words: String = answer(reply).split([',', '(']).next().unwrap_or_default().into();
            *self.answers.entry(first_words).or_default() += 1;
        } else if !self.hide_answers {
            self.line(format!("{id} answers r{request}: {}", answer(reply)));
        }
    }

    pub(crate) fn event(&mut self, id: u64, event: &Event) {
        let (group, line) = match event {
            Event::BecameLeader(group, term) => (*group, format!("{id} leads in term {term}")),
            Event::BecameFollower(group, term, Some(leader)) => {
                (*group, format!("{id} follows {leader} in term {term}"))
            }
            Event::BecameFollower(group, term, None) => (*group, format!("{id} knows no leader in term {term}")),
            Event::MembershipChanged(group, voters, learners) => {
                let learners = if learners.is_empty() { String::new() } else { format!(", {} learn", ids(learners)) };
                (*group, format!("{id} has {} vote{learners}", ids(voters)))
            }
            Event::MessageRejected(from, group, why) => (*group, format!("{id} refuses a message from {from}: {why}")),
            Event::JoinTimedOut(member) => (SYSTEM_GROUP, format!("{id} waits for {member} no longer")),
            Event::FormatRaised(format) => (SYSTEM_GROUP, format!("{id} raises the cluster to format {format}")),
            Event::LogDiskStalled => return self.line(format!("{id}: the disk hangs")),
            Event::LogDiskRecovered(waited_ms) => {
                return self.line(format!("{id}: the disk goes on after {waited_ms} ms"));
            }
            Event::DiskSpaceChanged(room, level) => {
                return self.line(format!("{id}: {} MiB are free, which is {level}", room.free_bytes >> 20));
            }
            Event::RolledBack(group, leader, index) => (
                *group,
                format!("{id} hears from {leader} that it had entries up to {index}: its disk was rolled back"),
            ),
            Event::Diverged { group, leader, common, committed } => {
                let common = common.map_or("an earlier entry than it has".into(), |index| format!("entry {index}"));
                (*group, format!("{id} had committed up to {committed}, and agrees with {leader} up to {common}"))
            }
            Event::DivergentDataKept(group, sum) => {
                let left_out = if sum.left_out > 0 { format!(", not {}", sum.left_out) } else { String::new() };
                (*group, format!("{id} keeps {} keys for its operator{left_out}", sum.keys))
            }
            Event::FullResync(group) => (*group, format!("{id} fetches its state anew")),
            Event::ReplicasDiffer { group, index, replicas, majority } => {
                let known = if *majority { "a majority agrees" } else { "no majority agrees" };
                (*group, format!("{id} finds that {} differ behind entry {index}, {known}", ids(replicas)))
            }
            Event::Damaged(why) => return self.line(format!("{id} is damaged: {why}")),
            Event::Failed(why) => return self.line(format!("{id} stops serving: {why}")),
            Event::SnapshotStarted(group, to, index) => {
                (*group, format!("{id} sends {to} a snapshot of entry {index}"))
            }
            Event::SnapshotResumed(group, to, index) => {
                (*group, format!("{id} goes on sending {to} the snapshot of entry {index}"))
            }
            Event::SnapshotSent(..) => return,
            Event::SnapshotInstalled(group, index) => (*group, format!("{id} installed a snapshot of entry {index}")),
            Event::ClockJumped { group, from_ms, to_ms } => {
                (*group, format!("{id} moved the group's clock from {} to {}", time(*from_ms), time(*to_ms)))
            }
            Event::LogTruncated(group, index) => (*group, format!("{id} truncated its log up to entry {index}")),
        };
        if self.shows(group) && !self.answers_only {
            self.line(line + &self.of(group));
        }
    }
}

/// Formats a clock's time, counted from the beginning of the test.
pub(crate) fn time(ms: u64) -> String {
    match ms.checked_sub(WALL_MS) {
        Some(since) => format!("{}.{:03} s", since / 1000, since % 1000),
        None => format!("-{}.{:03} s", (WALL_MS - ms) / 1000, (WALL_MS - ms) % 1000),
    }
}

/// Describes a reply in a few words.
fn answer(reply: &Result<Reply, Error>) -> String {
    match reply {
        Err(Error::NoLeader) => "no_leader".into(),
        Err(Error::OutcomeUnknown) => "outcome_unknown".into(),
        Err(Error::DeadlineExceeded) => "deadline_exceeded".into(),
        Err(error) => format!("{} ({error})", error.code()),
        Ok(Reply::Put { applied, version, previous }) => {
            let put = if *applied { "put, version" } else { "not put, the key's version is" };
            format!("{put} {version}{}", before(previous.as_ref()))
        }
        Ok(Reply::Delete { applied, existed, version, previous }) => {
            let deleted = match (applied, existed) {
                (true, true) => "deleted",
                (true, false) => "there was no such key",
                (false, _) => "not deleted",
            };
            format!("{deleted}, version {version}{}", before(previous.as_ref()))
        }
        Ok(Reply::Batch { version, results }) => {
            let results: Vec<String> = results.iter().map(result).collect();
            format!("batch of version {version}: {}", results.join(", "))
        }
        Ok(Reply::Expire { applied: false, version, .. }) => format!("time to live not set, version {version}"),
        Ok(Reply::Expire { existed: true, version, .. }) => format!("time to live set, version {version}"),
        Ok(Reply::Expire { existed: false, version, .. }) => format!("there was no such key, version {version}"),
        Ok(Reply::DeleteRange { deleted: None, version, .. }) => format!("bucket emptied, version {version}"),
        Ok(Reply::DeleteRange { deleted: Some(deleted), keys, more, version }) => {
            let keys: Vec<_> = keys.iter().map(|key| format!(" {}", String::from_utf8_lossy(key))).collect();
            let more = if *more { ", there are more" } else { "" };
            format!("{deleted} deleted{}{more}, version {version}", keys.concat())
        }
        Ok(Reply::Created { bucket, created: true }) => format!("created, version {}", bucket.created_version),
        Ok(Reply::Created { bucket, created: false }) => {
            format!("exists already, created by version {}", bucket.created_version)
        }
        Ok(Reply::Dropped { existed: true }) => "dropped".into(),
        Ok(Reply::Dropped { existed: false }) => "there was no such bucket".into(),
        Ok(Reply::Entry(None)) => "nothing".into(),
        Ok(Reply::Entry(Some(entry))) => text(entry),
        Ok(Reply::Entries(entries)) => {
            let entries: Vec<String> =
                entries.iter().map(|entry| entry.as_ref().map_or("nothing".into(), text)).collect();
            entries.join(", ")
        }
        Ok(Reply::Page(page)) => {
            let entries: Vec<String> = page.entries.iter().map(text).collect();
            format!("[{}]", entries.join(", "))
        }
        Ok(Reply::Buckets(buckets)) => buckets.iter().map(described).collect::<Vec<_>>().join(", "),
        Ok(Reply::Status(status)) => format!("{status:?}"),
        Ok(Reply::Txn { succeeded, version, results }) => {
            let results: Vec<String> = results.iter().map(result).collect();
            let branch = if *succeeded { "succeeded" } else { "failed" };
            format!("txn {branch}, version {version}: {}", results.join(", "))
        }
        Ok(Reply::SessionOpened { session }) => format!("session {session}"),
        Ok(Reply::Members { id: NodeId(0), members }) => format!("members {members}"),
        Ok(Reply::Members { id, members }) => format!("{id} of members {members}"),
        Ok(Reply::Done) => "done".into(),
        Ok(Reply::Changes(found)) => {
            let changes: Vec<String> = found.changes.iter().map(change).collect();
            format!("changes [{}], next {}", changes.join(", "), found.next)
        }
        Ok(Reply::ChangesForgotten { first }) => format!("changes before version {first} are forgotten"),
        Ok(Reply::ChangesAwaited { next }) => format!("no change before version {next}"),
        Ok(Reply::TooLarge { bytes, .. }) => format!("{bytes} bytes, too many"),
        Ok(Reply::Task(reply)) => super::programs::describe(reply),
        Ok(Reply::EntriesAt { version, entries }) => {
            format!("at version {version}: {}", answer(&Ok(Reply::Entries(entries.clone()))))
        }
        Ok(Reply::Histories(histories)) => {
            histories.iter().map(|history| history_text(history.as_ref())).collect::<Vec<_>>().join(", ")
        }
        Ok(Reply::Keyspace { header, outcome }) => format!("{}, version {}", outcome_text(outcome), header.version),
        Ok(reply) => format!("{reply:?}"),
    }
}

fn change(change: &Change) -> String {
    let what = match &change.kind {
        ChangeKind::Put(entry) => text(entry),
        ChangeKind::Delete(key) => format!("{} deleted", String::from_utf8_lossy(key)),
        ChangeKind::Expire(key) => format!("{} expired", String::from_utf8_lossy(key)),
        ChangeKind::Clear => "all deleted".into(),
        ChangeKind::Drop => "bucket dropped".into(),
    };
    let version = if matches!(change.kind, ChangeKind::Put(_)) {
        String::new()
    } else {
        format!(" (version {})", change.version)
    };
    format!("{what}{version}{}", before(change.previous.as_ref()))
}

fn ids(ids: &[NodeId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn before(previous: Option<&Entry>) -> String {
    previous.map_or(String::new(), |entry| format!(", before: {}", text(entry)))
}

fn text(entry: &Entry) -> String {
    let (key, value) = (String::from_utf8_lossy(&entry.key), String::from_utf8_lossy(&entry.value));
    let value = if value.len() > 16 { format!("({} bytes)", value.len()) } else { value.into_owned() };
    let left = entry.ttl_ms.map_or(String::new(), |ttl_ms| format!(", {ttl_ms} ms left"));
    format!("{key} = {value} (version {}{left})", entry.version)
}

fn result(result: &OpResult) -> String {
    match &result.entry {
        Some(entry) => format!("got {}", text(entry)),
        None => format!("{} affected", result.affected),
    }
}

fn described(bucket: &BucketInfo) -> String {
    format!("{} ({} keys, created by version {})", bucket.name, bucket.keys_estimate, bucket.created_version)
}

/// Describes the round of a request for a clock report, or of a report.
fn clock_round(round: Term) -> String {
    match round.0.cast_signed() {
        0 => "wants a survey".into(),
        ..0 => "in a survey".into(),
        term => format!("term {term}"),
    }
}
