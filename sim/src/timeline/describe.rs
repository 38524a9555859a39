//! Short descriptions of what nodes and clients do.

use bytes::Bytes;
use drey_core::codec::Variants;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Condition, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::SYSTEM_GROUP;
use drey_core::raft::MessageKind;
use drey_core::storage_jobs::{StorageDone, StorageJob};
use drey_core::system::SystemWrite;
use drey_core::wire::{Body, Envelope};
use drey_core::{Error, Event as Reported, GroupId, Input, Output};

use super::{Event, EventKind, Topic};

/// Longer keys and values are abbreviated.
const WORD_CHARS_MAX: usize = 24;

/// Returns bytes as text if they are short and printable. Otherwise, returns the number at their
/// beginning or their length.
fn word(bytes: &[u8]) -> String {
    let is_text = |bytes: &[u8]| bytes.iter().all(|byte| byte.is_ascii_graphic());
    if bytes.len() <= WORD_CHARS_MAX && is_text(bytes) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    match bytes.first_chunk() {
        // The values of the keyspace begin with their numbers.
        Some(number) => format!("#{}", u32::from_le_bytes(*number)),
        None => format!("{} bytes", bytes.len()),
    }
}

fn name(key: &Key) -> String {
    word(key.as_bytes())
}

fn condition(condition: &Option<Condition>) -> String {
    match condition {
        None => String::new(),
        Some(Condition::VersionIs(version)) => format!(" if v{version}"),
        Some(Condition::ValueIs(value)) => format!(" if ={}", word(value)),
        Some(Condition::Exists(exists)) => format!(" if {}", if *exists { "there" } else { "absent" }),
    }
}

fn time_to_live(ttl_ms: &Option<u64>) -> String {
    ttl_ms.map_or(String::new(), |ttl_ms| format!(" for {ttl_ms} ms"))
}

fn range(range: &KeyRange) -> String {
    let bound = |bound: &Option<Bytes>| bound.as_ref().map_or(String::new(), |bytes| word(bytes));
    format!("{}..{}", bound(&range.start), bound(&range.end))
}

fn step(op: &BatchOp) -> String {
    match op {
        BatchOp::Put { key, value, ttl_ms } => format!("{}={}{}", name(key), word(value), time_to_live(ttl_ms)),
        BatchOp::Delete { key } => format!("delete {}", name(key)),
        BatchOp::Get { key } => format!("get {}", name(key)),
        BatchOp::Increment { key, by } => format!("{}+={by}", name(key)),
        BatchOp::Append { key, value } => format!("{}..={}", name(key), word(value)),
        BatchOp::Replace { key, value } => format!("replace {}={}", name(key), word(value)),
        BatchOp::Expire { key, ttl_ms } => format!("expire {}{}", name(key), time_to_live(ttl_ms)),
        BatchOp::DeleteRange { range: bounds, .. } => format!("delete {}", range(bounds)),
    }
}

fn steps(ops: &[BatchOp]) -> String {
    ops.iter().map(step).collect::<Vec<_>>().join(", ")
}

/// Describes a write.
pub fn command(command: &Command) -> String {
    match &command.write {
        Write::CreateBucket { .. } => format!("create bucket {}", command.bucket),
        Write::DropBucket { .. } => format!("drop bucket {}", command.bucket),
        Write::SkipVersions { last } => format!("skip versions up to v{last}"),
        Write::RenameBucket { to, .. } => format!("rename bucket {} to {to}", command.bucket),
        Write::Put { key, value, ttl_ms, condition: only_if, .. } => {
            format!("put {}={}{}{}", name(key), word(value), time_to_live(ttl_ms), condition(only_if))
        }
        Write::Delete { key, condition: only_if, .. } => format!("delete {}{}", name(key), condition(only_if)),
        Write::Expire { key, ttl_ms, condition: only_if } => {
            format!("expire {}{}{}", name(key), time_to_live(ttl_ms), condition(only_if))
        }
        Write::DeleteRange { range: bounds, in_steps, .. } => {
            format!("delete {}{}", range(bounds), if *in_steps { " in steps" } else { "" })
        }
        Write::Txn { compare, success, failure } => {
            format!("txn of {} compares: {}; else {}", compare.len(), steps(success), steps(failure))
        }
        Write::OpenSession => "open session".to_owned(),
        Write::Batch { ops } => format!("batch {}", steps(ops)),
        Write::System(SystemWrite::Join { name, .. }) => format!("join {name}"),
        Write::System(SystemWrite::GiveVote { member, .. }) => format!("give n{member} a vote"),
        Write::System(SystemWrite::Move { member, address }) => format!("n{member} is at {address}"),
        Write::System(SystemWrite::Leave { member }) => format!("leave n{member}"),
        Write::System(SystemWrite::RaiseFormat { format, .. }) => format!("raise to format {format}"),
        Write::System(SystemWrite::CreateIdentity { identity, .. }) => format!("create identity {}", identity.name),
        Write::System(SystemWrite::RevokeIdentity { name }) => format!("revoke identity {name}"),
        Write::System(SystemWrite::Left { member, group }) => format!("left n{member} g{group}"),
        write => format!("{} in {}", write.variant_name(), command.bucket),
    }
}

/// Describes a request.
pub fn operation(operation: &Operation) -> String {
    match operation {
        Operation::Write(write) => command(write),
        Operation::Read(_, mode, read) => {
            let is_choice = !matches!(read, ReadOp::ScanNext { .. } | ReadOp::ScanEnd { .. });
            let local = if *mode == ReadMode::Local && is_choice { "local " } else { "" };
            format!("{local}{}", read_op(read))
        }
        Operation::Transfer(_, to) => format!("transfer to n{to}"),
        Operation::Status => "status".to_owned(),
        Operation::PauseWrites(paused) => format!("pause writes: {paused}"),
    }
}

fn read_op(read: &ReadOp) -> String {
    match read {
        ReadOp::Get { key, .. } => format!("get {}", name(key)),
        ReadOp::GetMany { keys, .. } => {
            let keys: Vec<_> = keys.iter().map(name).collect();
            format!("get {}", keys.join(", "))
        }
        ReadOp::Scan { .. } => "scan".to_owned(),
        ReadOp::ScanNext { .. } => "next page".to_owned(),
        ReadOp::ScanEnd { .. } => "end scan".to_owned(),
        ReadOp::ListBuckets { .. } => "list buckets".to_owned(),
        ReadOp::DescribeBucket { bucket } => format!("describe {bucket}"),
        ReadOp::Members => "members".to_owned(),
        ReadOp::Changes { read, .. } => format!("changes from {}", read.from.unwrap_or_default()),
        ReadOp::ChangesEnd => "end of a watch".to_owned(),
        read => read.variant_name().to_owned(),
    }
}

fn entry(entry: &Option<drey_core::operation::Entry>) -> String {
    entry.as_ref().map_or("absent".to_owned(), |entry| format!("{} v{}", word(&entry.value), entry.version))
}

/// Describes a reply.
pub fn answer(answer: &Result<Reply, Error>) -> String {
    let reply = match answer {
        Ok(reply) => reply,
        Err(error) => return error.code().to_owned(),
    };
    match reply {
        Reply::Put { applied: true, version, .. } => format!("ok v{version}"),
        Reply::Put { version, .. } => format!("not applied, v{version}"),
        Reply::Delete { applied: true, existed, .. } => if *existed { "ok" } else { "ok, was absent" }.to_owned(),
        Reply::Delete { .. } => "not applied".to_owned(),
        Reply::Batch { version, .. } | Reply::Txn { version, .. } => format!("ok v{version}"),
        Reply::Expire { applied: false, .. } => "not applied".to_owned(),
        Reply::Expire { existed, .. } => if *existed { "ok" } else { "absent" }.to_owned(),
        Reply::DeleteRange { deleted: None, .. } => "emptied".to_owned(),
        Reply::DeleteRange { deleted: Some(deleted), more, .. } => {
            format!("{deleted} deleted{}", if *more { ", there are more" } else { "" })
        }
        Reply::SessionOpened { session } => format!("session {session}"),
        Reply::Members { members, .. } => format!("members {}", members.iter().count()),
        Reply::Entry(found) => entry(found),
        Reply::TooLarge { bytes, .. } => format!("{bytes} bytes, too many"),
        Reply::Entries(found) => found.iter().map(entry).collect::<Vec<_>>().join(", "),
        Reply::Page(page) => format!("{} entries", page.entries.len()),
        Reply::Changes(found) => format!("{} changes before v{}", found.changes.len(), found.next),
        Reply::ChangesForgotten { first } => format!("forgotten before v{first}"),
        Reply::ChangesAwaited { next } => format!("waits for v{next}"),
        Reply::Buckets(buckets) => format!("{} buckets", buckets.len()),
        Reply::Created { .. } | Reply::Dropped { .. } | Reply::Status(_) | Reply::Done => "ok".to_owned(),
        Reply::Task(reply) => word(reply),
        reply => reply.variant_name().to_owned(),
    }
}

/// Returns the topic and a description of a message.
pub fn envelope(envelope: &Envelope) -> (Topic, String) {
    let text = match &envelope.body {
        Body::Raft(message) => {
            let topic = match message.kind() {
                MessageKind::Heartbeat | MessageKind::HeartbeatResponse => Topic::Heartbeat,
                MessageKind::RequestPreVote
                | MessageKind::RequestPreVoteResponse
                | MessageKind::RequestVote
                | MessageKind::RequestVoteResponse
                | MessageKind::TimeoutNow => Topic::Vote,
                _ => Topic::Message,
            };
            return (topic, message.to_string());
        }
        Body::Forward { command: write, .. } => format!("Forward {}", command(write)),
        Body::Read { op, .. } => format!("Read {}", read_op(op)),
        Body::ForwardReply { reply, .. } => format!("ForwardReply {}", answer(reply)),
        Body::Transfer { to } => format!("Transfer to n{to}"),
        Body::Members(_) => "Members".to_owned(),
        Body::SnapshotChunk { chunk, last, .. } => {
            format!("SnapshotChunk {chunk}{}", if *last { ", the last" } else { "" })
        }
        Body::SnapshotAck { chunk, accepted, .. } => {
            format!("SnapshotAck {chunk}{}", if *accepted { "" } else { " no" })
        }
        Body::ClockRequest { .. } => "ClockRequest".to_owned(),
        Body::DiskSpace(level) => format!("DiskSpace {level}"),
        Body::Scrub { index, .. } => format!("Scrub at {index}"),
        Body::Scrubbed { index, hash, .. } => format!("Scrubbed at {index}: {hash:016x}"),
        Body::Differs { .. } => "Differs".to_owned(),
        Body::ClockReport { .. } => "ClockReport".to_owned(),
    };
    (Topic::Message, text)
}

/// Returns the event of an input, if it is interesting. Requests and messages have events of their
/// own.
pub fn input(host: usize, input: &Input) -> Option<Event> {
    Some(match input {
        Input::PeerUp(peer, _) => Event::new(host, Topic::Link, format!("sees n{peer}")),
        Input::PeerDown(peer) => Event::new(host, Topic::Link, format!("sees n{peer} no more")),
        Input::PeerGone(peer) => Event::new(host, Topic::Link, format!("hears n{peer} is gone")),
        Input::HandOver => Event::new(host, Topic::Fault, "told to hand over"),
        Input::DiskSpace(space) => Event::new(host, Topic::Fault, format!("{} MiB are free", space.free_bytes >> 20)),
        Input::LogSynced(ticket) => Event::new(host, Topic::Log, format!("synced {}", ticket.0)),
        Input::LogFailed(ticket, _) => Event::new(host, Topic::Log, format!("sync {} failed", ticket.0)),
        Input::Storage(done) => return storage_done(host, done),
        Input::Settings(_) => Event::new(host, Topic::Fault, "gets other settings"),
        Input::Request(..) | Input::Message(..) | Input::Members(_) | Input::SegmentReady(_) | Input::Tick => {
            return None;
        }
    })
}

fn storage_done(host: usize, done: &StorageDone) -> Option<Event> {
    let (topic, group, text) = match done {
        StorageDone::Applied { group, index, .. } => (Topic::Apply, Some(*group), format!("applied {index}")),
        StorageDone::Persisting => (Topic::Store, None, "still persisting".to_owned()),
        StorageDone::Persisted { .. } => (Topic::Store, None, "persisted".to_owned()),
        StorageDone::SnapshotOpened { group, meta, .. } => {
            (Topic::Store, Some(*group), format!("snapshot of {}", meta.index))
        }
        StorageDone::SnapshotStaged { group, chunk, refused, .. } => {
            let refused = if refused.is_some() { " refused" } else { "" };
            (Topic::Store, Some(*group), format!("chunk {chunk} staged{refused}"))
        }
        StorageDone::SnapshotForgotten { group } => {
            (Topic::Store, Some(*group), "a staged snapshot forgotten".to_owned())
        }
        StorageDone::SnapshotInstalled { group, meta, .. } => {
            (Topic::Apply, Some(*group), format!("installed {}", meta.index))
        }
        StorageDone::Scrubbed { group, index, .. } => (Topic::Store, Some(*group), format!("scrubbed at {index}")),
        StorageDone::Failed(error) => (Topic::Store, None, format!("store failed: {error}")),
        StorageDone::Read { .. }
        | StorageDone::Purged { .. }
        | StorageDone::DivergentDataKept { .. }
        | StorageDone::SnapshotChunk { .. }
        | StorageDone::SnapshotClosed => return None,
    };
    Some(Event::new(host, topic, text).in_group(group))
}

/// Returns the event of an output, if it is interesting. Messages and replies have events of their
/// own.
pub fn output(host: usize, output: &Output) -> Option<Event> {
    Some(match output {
        Output::WriteLog(ticket, write) => {
            Event::new(host, Topic::Log, format!("writes {}: {} bytes", ticket.0, write.len()))
        }
        Output::Storage(StorageJob::Apply { group, entries, .. }) => {
            let (first, last) = (entries.first()?.index, entries.last()?.index);
            let text = if first == last { format!("committed {first}") } else { format!("committed {first}..{last}") };
            Event::new(host, Topic::Commit, text).in_group(*group)
        }
        Output::Report(event) => return reported(host, event),
        _ => return None,
    })
}

fn reported(host: usize, event: &Reported) -> Option<Event> {
    let said = |topic, group: &GroupId, text: String| Event::new(host, topic, text).in_group(*group);
    Some(match event {
        Reported::BecameLeader(group, term) => {
            said(Topic::Leader, group, format!("leads t{term}")).with_kind(EventKind::BecameLeader)
        }
        Reported::BecameFollower(group, term, Some(leader)) => {
            said(Topic::Leader, group, format!("follows n{leader} t{term}")).with_kind(EventKind::BecameFollower)
        }
        Reported::BecameFollower(group, term, None) => {
            said(Topic::Leader, group, format!("no leader t{term}")).with_kind(EventKind::BecameFollower)
        }
        Reported::MembershipChanged(group, voters, learners) => {
            said(Topic::Members, group, format!("voters {}, learners {}", ids(voters), ids(learners)))
        }
        Reported::FormatRaised(format) => said(Topic::Members, &SYSTEM_GROUP, format!("raises the format to {format}")),
        Reported::JoinTimedOut(member) => said(Topic::Members, &SYSTEM_GROUP, format!("waits for n{member} no longer")),
        Reported::MessageRejected(from, group, why) => {
            said(Topic::Message, group, format!("refused n{from}'s message: {why}"))
        }
        Reported::LogDiskStalled => Event::new(host, Topic::Fault, "disk hangs"),
        Reported::LogDiskRecovered(after_ms) => {
            Event::new(host, Topic::Fault, format!("disk is back after {after_ms} ms"))
        }
        Reported::DiskSpaceChanged(_, level) => Event::new(host, Topic::Fault, format!("room is {level}")),
        Reported::Damaged(why) => Event::new(host, Topic::Process, format!("damaged: {why}")),
        Reported::ReplicasDiffer { group, index, replicas, .. } => {
            said(Topic::Process, group, format!("at {index} differ: {}", ids(replicas)))
        }
        Reported::RolledBack(group, leader, index) => {
            said(Topic::Process, group, format!("had entries up to {index}, says n{leader}: rolled back"))
        }
        Reported::Diverged { group, leader, common, committed } => {
            let common = common.map_or("?".to_owned(), |index| index.to_string());
            said(Topic::Process, group, format!("committed {committed}, has {common} in common with n{leader}"))
        }
        Reported::DivergentDataKept(group, sum) => said(Topic::Store, group, format!("set aside {} keys", sum.keys)),
        Reported::FullResync(group) => said(Topic::Process, group, "fetches its state anew".to_owned()),
        Reported::Failed(why) => Event::new(host, Topic::Process, format!("failed: {why}")),
        Reported::SnapshotStarted(group, to, index) => {
            said(Topic::Store, group, format!("sends snapshot {index} to n{to}"))
        }
        Reported::SnapshotResumed(group, to, index) => {
            said(Topic::Store, group, format!("goes on sending snapshot {index} to n{to}"))
        }
        Reported::SnapshotSent(group, to, index, bytes, _) => {
            said(Topic::Store, group, format!("has sent snapshot {index} to n{to}: {bytes} bytes"))
        }
        Reported::SnapshotInstalled(group, index) => said(Topic::Store, group, format!("has snapshot {index}")),
        Reported::LogTruncated(group, index) => said(Topic::Log, group, format!("truncated to {index}")),
        Reported::ClockJumped { group, from_ms, to_ms } => {
            said(Topic::Leader, group, format!("clock jumped {} ms", to_ms.saturating_sub(*from_ms)))
        }
    })
}

fn ids(nodes: &[drey_core::NodeId]) -> String {
    let nodes: Vec<_> = nodes.iter().map(|node| format!("n{node}")).collect();
    if nodes.is_empty() { "none".to_owned() } else { nodes.join(" ") }
}

/// Describes paths that are cut or healed: first those in both directions, then single ones.
pub fn paths(paths: &[(usize, usize)]) -> String {
    let both = |&&(from, to): &&(usize, usize)| from < to && paths.contains(&(to, from));
    let single = |&&(from, to): &&(usize, usize)| !paths.contains(&(to, from));
    let name =
        |host: usize| if host == crate::faults::network::CLIENTS { "clients".to_owned() } else { format!("h{host}") };
    let both = paths.iter().filter(both).map(|&(from, to)| format!("{}|{}", name(from), name(to)));
    let single = paths.iter().filter(single).map(|&(from, to)| format!("{}->{}", name(from), name(to)));
    both.chain(single).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_abbreviated() {
        assert_eq!(word(b"value"), "value");
        assert_eq!(word(&[7, 0, 0, 0, 200, 201]), "#7");
        assert_eq!(word(&[1, 2]), "2 bytes");
        assert_eq!(word(b""), "");
    }

    #[test]
    fn symmetric_cuts_are_described_once() {
        assert_eq!(paths(&[(1, 2), (2, 1), (3, 1)]), "h1|h2 h3->h1");
        assert_eq!(paths(&[(0, 2), (2, 0)]), "clients|h2");
    }
}
