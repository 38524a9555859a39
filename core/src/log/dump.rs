//! Prints a segment as lines of text, for people: everything in it, in the order of its bytes. What
//! cannot be read is reported at its position, and reading continues behind it. Only recovery
//! decides what the contents mean together.

use drey_machine::entry::EntryCommands;
use drey_machine::pieces::Piece;
use drey_types::{ClusterId, GroupId, NodeId};

use super::batch::{BatchHeader, BatchKind, Batches, NoBatch};
use super::record::BadRecord;
use super::segment::{NoHeader, SegmentHeader, checksum_seed};
use super::{BLOCK_BYTES, HardState, LogEntry, Record, SEGMENT_BYTES_MAX, SegmentId};
use crate::raft::{Configuration, describe_change};
use crate::storage_jobs::SnapshotMeta;

/// The type of Raft's entries for commands. All other types change the configuration.
const COMMANDS: u8 = 0;

/// A line about a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DumpLine {
    /// The position of the batch that the line is about, in bytes. None: it is about the whole
    /// segment.
    pub offset: Option<u64>,
    /// The group that the line is about, if it is about one.
    pub group: Option<GroupId>,
    /// The text.
    pub text: String,
}

/// Passes all lines about a complete segment to `tell`. `cluster` and `node` are the expected
/// owner. If the segment's header names another one, the checksums are verified for that one.
pub fn dump(segment: SegmentId, bytes: &[u8], cluster: ClusterId, node: NodeId, tell: &mut dyn FnMut(DumpLine)) {
    let mut emit = |offset, group, text| tell(DumpLine { offset, group, text });
    let (mut owner, mut segment_bytes) = ((cluster, node), SEGMENT_BYTES_MAX);
    match SegmentHeader::decode(bytes) {
        Ok(header) => {
            (owner, segment_bytes) = ((header.cluster, header.node), header.segment_bytes);
            let SegmentHeader { cluster, node, .. } = header;
            let is_here = if header.segment == segment { String::new() } else { format!(", as {}", header.segment) };
            let size = if header.segment_bytes == bytes.len() as u64 {
                format!("{} bytes", bytes.len())
            } else {
                format!("{} bytes, of which there are {}", header.segment_bytes, bytes.len())
            };
            emit(None, None, format!("cluster {cluster}, node {node}{is_here}, {size}"));
        }
        Err(NoHeader::Version(version)) => {
            return emit(None, None, format!("unknown format version {version}"));
        }
        Err(NoHeader::Invalid) => emit(None, None, "its header is damaged, or was never written".to_owned()),
    }
    let batches = Batches::new(checksum_seed(owner.0, owner.1, segment), segment, bytes, segment_bytes);
    let mut unread = None;
    let mut offset = BLOCK_BYTES as u64;
    while offset < batches.bytes() {
        let header = match batches.header(offset) {
            Ok(header) => header,
            Err(why) => {
                unread.get_or_insert((offset, why));
                offset += BLOCK_BYTES as u64;
                continue;
            }
        };
        if let Some(unread) = unread.take() {
            emit_unread(unread, offset, &mut emit);
        }
        emit_batch(&batches, &header, &mut emit);
        offset += header.padded_bytes() as u64;
    }
    if let Some(unread) = unread {
        emit_unread(unread, batches.bytes(), &mut emit);
    }
}

type Emit<'a> = dyn FnMut(Option<u64>, Option<GroupId>, String) + 'a;

fn emit_unread((from, why): (u64, NoBatch), to: u64, emit: &mut Emit<'_>) {
    let why = match why {
        NoBatch::Invalid => "never written, damaged, or of an earlier use of the file".to_owned(),
        NoBatch::Version(version) => format!("the first has the unknown format version {version}"),
    };
    emit(Some(from), None, format!("no batch begins in these {} bytes: {why}", to - from));
}

fn emit_batch(batches: &Batches<'_>, header: &BatchHeader, emit: &mut Emit<'_>) {
    let at = Some(header.offset);
    let what = match header.kind {
        BatchKind::Records => format!("{}, {} bytes", counted(header.records as usize, "record"), header.payload_bytes),
        BatchKind::Attest => "confirms the batches before it".to_owned(),
        BatchKind::Seal => "seals the chain".to_owned(),
    };
    let carried = if header.earlier_epochs_carried { "; earlier epochs are carried over" } else { "" };
    emit(
        at,
        None,
        format!(
            "batch {}: {what}; synced through {}; segments from {} to {} are needed{carried}",
            header.sequence, header.synced_through, header.oldest, header.newest
        ),
    );
    let Some(payload) = batches.payload(header) else {
        return emit(at, None, "its records are damaged or incomplete".to_owned());
    };
    match Record::decode_all(payload, header.records) {
        Ok(records) => records.iter().for_each(|record| emit_record(at, record, emit)),
        Err(BadRecord::UnknownKind(kind)) => {
            emit(at, None, format!("a record has the unknown kind {kind}"));
        }
        Err(BadRecord::Malformed) => emit(at, None, "its checksum is correct, but its records are invalid".to_owned()),
    }
}

fn emit_record(at: Option<u64>, record: &Record, emit: &mut Emit<'_>) {
    let group = Some(record.group());
    let mut emit = |text| emit(at, group, text);
    match record {
        Record::HardState(_, state) => emit(hard_state(state)),
        Record::Append(_, entries) => entries.iter().for_each(|entry| emit_entry("entry", entry, &mut emit)),
        Record::Carried(_, entries) => entries.iter().for_each(|entry| emit_entry("carried entry", entry, &mut emit)),
        Record::Truncated(_, index, term) => emit(format!("truncated up to entry {index} of term {term}")),
        Record::SnapshotIntent(_, meta) => emit(format!("starts to install a snapshot of {}", snapshot(meta))),
        Record::SnapshotDone(_, meta) => emit(format!("installed a snapshot of {}", snapshot(meta))),
        Record::Checkpoint(_, checkpoint) => {
            let (index, term) = checkpoint.truncated;
            let intent = checkpoint
                .intent
                .as_ref()
                .map_or(String::new(), |meta| format!("; a snapshot of {} is being installed", snapshot(meta)));
            emit(format!(
                "checkpoint: {}; truncated up to entry {index} of term {term}; the last entry is {}{intent}",
                hard_state(&checkpoint.hard_state),
                checkpoint.last
            ));
        }
    }
}

fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

fn hard_state(state: &HardState) -> String {
    let vote = state.vote.map_or("no vote".to_owned(), |node| format!("a vote for node {node}"));
    let lost = state.lost.map(|(index, _)| format!(", has lost entries up to {index}")).unwrap_or_default();
    format!("term {}, {vote}, committed up to {}{lost}", state.term, state.commit)
}

fn snapshot(meta: &SnapshotMeta) -> String {
    let members = Configuration::decode(&meta.configuration).map_or_else(str::to_owned, |members| members.to_string());
    format!("entry {} of term {}, {members}", meta.index, meta.term)
}

fn emit_entry(what: &str, entry: &LogEntry, emit: &mut dyn FnMut(String)) {
    let LogEntry { index, term, kind, data, .. } = entry;
    let head = format!("{what} {index} of term {term}");
    if *kind != COMMANDS {
        return emit(format!("{head}: {}", describe_change(*kind, data)));
    }
    let mut commands = match EntryCommands::new(data.clone()) {
        Ok(_) if data.is_empty() => return emit(format!("{head}: a new leader starts")),
        Ok(commands) => commands,
        Err(error) => return emit(format!("{head}: {error}")),
    };
    let clock = commands.stamp.clock_ms;
    match (commands.remaining(), &commands.piece) {
        (_, Some(Piece { offset, is_last, bytes })) => {
            let which = if *is_last { "the last" } else { "a" };
            emit(format!("{head}: {which} piece of a large write, {} bytes from {offset} on", bytes.len()));
        }
        (0, None) => emit(format!("{head}: the clock shows {clock} ms")),
        (count, None) => emit(format!("{head}: {}, the clock shows {clock} ms", counted(count, "command"))),
    }
    while let Some(command) = commands.next_command() {
        emit(command.map_or_else(|error| format!("  {error}"), |command| format!("  {command}")));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::log::LogOutput;
    use crate::log::{LogConfig, LogWriter};
    use drey_machine::entry::{EntryBuilder, Stamp};
    use drey_types::name::BucketName;
    use drey_types::operation::{Command, Write};
    use drey_types::{LogIndex, Term, Ticket};

    const CLUSTER: ClusterId = ClusterId(5);
    const NODE: NodeId = NodeId(6);
    const SEGMENT: SegmentId = SegmentId { epoch: 1, shard: 0, number: 0 };
    const GROUP: GroupId = GroupId(3);

    /// Returns the first segment of a shard that has written these batches.
    fn written(batches: &[&[Record]]) -> Vec<u8> {
        let config = LogConfig { cluster: CLUSTER, node: NODE, shards: 1, segment_bytes: 8 * BLOCK_BYTES as u64 };
        let mut bytes = vec![0; 8 * BLOCK_BYTES];
        config.header(SEGMENT).encode_into(&mut bytes[..BLOCK_BYTES]);
        let mut log = LogWriter::new(config, 1, 0);
        let mut tickets = 0;
        let mut turn = |log: &mut LogWriter| {
            let mut out = Vec::new();
            let next = &mut || {
                tickets += 1;
                Ticket(tickets)
            };
            log.turn(next, &mut out);
            out
        };
        turn(&mut log);
        log.segment_ready(SEGMENT).expect("it was asked for");
        for records in batches {
            records.iter().for_each(|record| log.push(record.clone()));
            for output in turn(&mut log) {
                if let LogOutput::Write(ticket, write) = output {
                    let at = write.offset as usize;
                    write.encode_into(&mut bytes[at..at + write.len()]);
                    log.synced(ticket).expect("it is under way");
                }
            }
        }
        bytes
    }

    fn lines(bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        dump(SEGMENT, bytes, CLUSTER, NODE, &mut |line| {
            let at = line.offset.map_or(String::new(), |offset| offset.to_string());
            let group = line.group.map_or(String::new(), |group| format!("g{group} "));
            lines.push(format!("{at} {group}{}", line.text));
        });
        lines
    }

    fn append(index: u64, data: Vec<u8>) -> Record {
        let (index, term) = (LogIndex(index), Term(2));
        Record::Append(GROUP, vec![LogEntry { index, term, kind: 0, data: data.into(), context: Bytes::new() }])
    }

    fn commands() -> Vec<u8> {
        let mut entry = EntryBuilder::new();
        entry.push(&Command {
            bucket: BucketName::DEFAULT,
            id: None,
            write: Write::DropBucket { created_version: None },
        });
        entry.finish(0, Stamp { clock_ms: 50, ..Stamp::default() })
    }

    #[test]
    fn everything_written_is_printed_and_damage_is_named() {
        let hard_state = HardState { term: Term(2), vote: Some(NodeId(1)), commit: LogIndex(4), lost: None };
        let mut bytes = written(&[
            &[Record::HardState(GROUP, hard_state), append(5, Vec::new())],
            &[append(6, commands())],
            &[Record::Truncated(GROUP, LogIndex(5), Term(2))],
        ]);
        let batch = |number, what| {
            let before = number - 1;
            format!(
                "{} batch {number}: {what}; synced through {before}; segments from 0 to 0 are needed",
                number * 4096
            )
        };
        let name = "00000000000000000000000000000005";
        let whole = vec![
            format!(" cluster {name}, node 6, 32768 bytes"),
            batch(1, "2 records, 71 bytes"),
            "4096 g3 term 2, a vote for node 1, committed up to 4".to_owned(),
            "4096 g3 entry 5 of term 2: a new leader starts".to_owned(),
            batch(2, "1 record, 90 bytes"),
            "8192 g3 entry 6 of term 2: 1 command, the clock shows 50 ms".to_owned(),
            "8192 g3   drop bucket default".to_owned(),
            batch(3, "1 record, 25 bytes"),
            "12288 g3 truncated up to entry 5 of term 2".to_owned(),
            "16384 no batch begins in these 16384 bytes: never written, damaged, or of an earlier use of the file"
                .to_owned(),
        ];
        assert_eq!(lines(&bytes), whole);
        // Flips a bit in the second batch's records, then one in its header.
        bytes[2 * BLOCK_BYTES + 130] ^= 1;
        let damaged = lines(&bytes);
        assert_eq!(damaged[5], "8192 its records are damaged or incomplete");
        assert_eq!(damaged[6..], whole[7..]);
        bytes[2 * BLOCK_BYTES] ^= 1;
        let damaged = lines(&bytes);
        assert_eq!(
            damaged[4],
            "8192 no batch begins in these 4096 bytes: never written, damaged, or of an earlier use of the file"
        );
        assert_eq!(damaged[5..], whole[7..]);
        bytes[0] ^= 1;
        assert_eq!(lines(&bytes)[0], " its header is damaged, or was never written");
        assert_eq!(lines(&bytes)[1..4], whole[1..4], "the batches are verified for the expected owner");
    }
}
