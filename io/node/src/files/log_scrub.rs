//! Verifies the log of a running node from time to time. Otherwise damage would only be found at
//! the next start, when other members may be damaged as well.
//!
//! The last segment of each chain is skipped: it is still written, so its end is unknown.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use drey_core::log::{BLOCK_BYTES, SegmentId, read_back};
use drey_core::{ClusterId, NodeId};

use super::log_reader;
use crate::error::StartError;

/// The first pass starts this long after the node, or earlier if the interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(600);
/// How much to read of the next segment: its header, and at least one batch of the usual size.
const BEGINNING_BYTES: u64 = 64 * BLOCK_BYTES as u64;

/// The verification of one node's log. Each pass reads all segments.
pub(crate) struct LogScrub {
    directory: PathBuf,
    owner: (ClusterId, NodeId),
    next_pass: Instant,
    /// The segments that this pass has not read yet, each with its successor.
    left: Vec<(SegmentId, SegmentId)>,
}

/// A damaged segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DamagedSegment {
    pub segment: SegmentId,
    /// The end of its intact part.
    pub offset: u64,
}

impl LogScrub {
    pub(crate) fn new(directory: &Path, owner: (ClusterId, NodeId), interval: Duration) -> LogScrub {
        let next_pass = Instant::now() + interval.min(FIRST_AFTER);
        LogScrub { directory: directory.to_owned(), owner, next_pass, left: Vec::new() }
    }

    /// Verifies one segment, if one is due. With an interval of zero, does nothing.
    pub(crate) fn step(&mut self, interval: Duration) -> Result<Option<DamagedSegment>, StartError> {
        if interval.is_zero() {
            return Ok(None);
        }
        if self.left.is_empty() && Instant::now() >= self.next_pass {
            self.next_pass = Instant::now() + interval;
            let segments = log_reader::segments(&self.directory)?;
            let pairs = segments.windows(2).map(|pair| (pair[0].0, pair[1].0));
            self.left = pairs.filter(|(one, next)| SegmentId { number: one.number + 1, ..*one } == *next).collect();
        }
        let Some((segment, next)) = self.left.pop() else { return Ok(None) };
        let damaged = self.read(segment, next).map_err(|source| StartError::Io {
            operation: format!("read {}", self.directory.join(segment.to_string()).display()),
            source,
        })?;
        // A segment that was released in the meantime may be reused for other entries.
        Ok(damaged.filter(|_| self.directory.join(segment.to_string()).exists()))
    }

    fn read(&self, segment: SegmentId, next: SegmentId) -> io::Result<Option<DamagedSegment>> {
        let (cluster, node) = self.owner;
        let (Some(beginning), Some(whole)) = (self.bytes(next, BEGINNING_BYTES)?, self.bytes(segment, u64::MAX)?)
        else {
            return Ok(None);
        };
        let Some(first_of_next) = read_back(cluster, node, next, &beginning).sequence else { return Ok(None) };
        let found = read_back(cluster, node, segment, &whole);
        let last = found.sequence.map_or(0, |sequence| *sequence.end());
        Ok((last + 1 != *first_of_next.start()).then_some(DamagedSegment { segment, offset: found.end }))
    }

    /// Returns the first bytes of a segment, or `None` if it was released.
    fn bytes(&self, segment: SegmentId, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
        let file = match File::open(self.directory.join(segment.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = Vec::new();
        file.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use futures_lite::future::block_on;

    use super::*;
    use crate::{Config, Node};

    #[test]
    fn a_changed_bit_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::new(directory.path()).shards(1);
        config.log.segment_bytes = 256 << 10;
        let node = Node::start_blocking(config).unwrap();
        for number in 0..60 {
            block_on(node.bucket("default").put(format!("k{number}"), vec![7; 10 << 10])).unwrap();
        }
        // Otherwise, the node may release segments at any time.
        node.close_blocking().unwrap();
        let log = directory.path().join("log");
        let identity = crate::files::identity::Identity::of(directory.path()).unwrap().unwrap();
        let interval = Duration::from_nanos(1);
        let mut scrub = LogScrub::new(&log, (identity.cluster(), NodeId(identity.node)), interval);
        let pass = |scrub: &mut LogScrub| {
            let mut found: Vec<_> = scrub.step(interval).unwrap().into_iter().collect();
            let count = scrub.left.len();
            (0..count).for_each(|_| found.extend(scrub.step(interval).unwrap()));
            (count + 1, found)
        };
        let (read, found) = pass(&mut scrub);
        assert!(read >= 2 && found.is_empty(), "{read} segments, {found:?}");

        let (segment, path) = log_reader::segments(&log).unwrap().swap_remove(0);
        let mut bytes = fs::read(&path).unwrap();
        bytes[100 << 10] ^= 1;
        fs::write(&path, bytes).unwrap();
        let (_, found) = pass(&mut scrub);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].segment == segment && found[0].offset <= 100 << 10, "{found:?}");
    }
}
