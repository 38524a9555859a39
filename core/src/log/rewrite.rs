//! Writes a new log as a single file, for a node that is stopped. The file replaces all earlier
//! ones at once, or not at all.

use std::collections::BTreeMap;

use drey_types::{ClusterId, GroupId, NodeId, Ticket};

use super::{BLOCK_BYTES, GroupLog, LogConfig, LogOutput, LogWriter, SEGMENT_BYTES_MIN, SegmentId};

/// Returns the file's name and content. `epoch` must be [`super::RecoveredLog::next_epoch`]. The
/// caller gives the file this name only when all of it is on disk.
pub fn rewrite(
    cluster: ClusterId,
    node: NodeId,
    epoch: u32,
    groups: &BTreeMap<GroupId, GroupLog>,
) -> (SegmentId, Vec<u8>) {
    let records: Vec<_> = groups.iter().flat_map(|(group, log)| log.checkpoint_records(*group)).collect();
    let needed: usize = records.iter().map(super::Record::encoded_bytes).sum();
    let segment_bytes = (needed.next_multiple_of(BLOCK_BYTES) as u64 + SEGMENT_BYTES_MIN) * 2;
    let config = LogConfig { cluster, node, shards: 1, segment_bytes };
    let segment = SegmentId { epoch, shard: 0, number: 0 };
    let mut file = vec![0; segment_bytes as usize];
    config.header(segment).encode_into(&mut file[..BLOCK_BYTES]);
    let mut writer = LogWriter::new(config, epoch, segment.shard);
    records.into_iter().for_each(|record| writer.push(record));
    writer.earlier_epochs_carried();
    let (mut last, mut out) = (0, Vec::new());
    loop {
        writer.turn(&mut next_ticket(&mut last), &mut out);
        for output in out.drain(..) {
            match output {
                // The next segment is never needed.
                LogOutput::PrepareSegment(next) if next == segment => {
                    writer.segment_ready(next).expect("it was asked for");
                }
                LogOutput::Write(ticket, write) => {
                    write.encode_into(&mut file[write.offset as usize..][..write.len()]);
                    writer.synced(ticket).expect("it is the only write");
                }
                LogOutput::ReleaseEarlierEpochs => return (segment, file),
                _ => {}
            }
        }
    }
}

fn next_ticket(last: &mut u64) -> impl FnMut() -> Ticket {
    || {
        *last += 1;
        Ticket(*last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{HardState, LogScan};
    use drey_types::{LogIndex, Term};

    #[test]
    fn a_rewritten_log_replaces_all_earlier_files() {
        let (cluster, node) = (ClusterId(5), NodeId(6));
        let of = |groups: u32, index: u64| -> BTreeMap<GroupId, GroupLog> {
            let hard_state = HardState { term: Term(3), vote: Some(node), commit: LogIndex(index), lost: None };
            let truncated = (LogIndex(index), Term(2));
            let log = GroupLog { hard_state, truncated, ..GroupLog::default() };
            (0..groups).map(|group| (GroupId(group), log.clone())).collect()
        };
        for groups in [1, 17, drey_types::limits::GROUPS_MAX + 1] {
            let mut scan = LogScan::new(cluster, node);
            for (epoch, index) in [(1, 10), (2, 20)] {
                let (segment, file) = rewrite(cluster, node, epoch, &of(groups, index));
                scan.segment(segment, &file).expect("it is whole");
            }
            let found = scan.finish().expect("it is whole");
            assert_eq!(found.groups, of(groups, 20));
            assert_eq!(found.next_epoch, 3);
        }
    }
}
