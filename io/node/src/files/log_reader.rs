//! Reads the log of a node from its files.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use drey_core::NodeId;
use drey_core::log::{LogScan, RecoveredLog, SegmentId};

use super::identity::Identity;
use crate::error::StartError;

/// Returns the segments in a directory, in order.
pub(crate) fn segments(directory: &Path) -> Result<Vec<(SegmentId, PathBuf)>, StartError> {
    let failed = |source| StartError::Io { operation: format!("list {}", directory.display()), source };
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        // Other files do no harm. If one was a segment, the scan finds the gap.
        let segment = path.file_name().and_then(|name| SegmentId::parse(name.to_str()?));
        segments.extend(segment.map(|segment| (segment, path)));
    }
    segments.sort();
    Ok(segments)
}

/// Reads a whole segment into `bytes`, and reuses its memory.
pub(crate) fn read(path: &Path, bytes: &mut Vec<u8>) -> Result<(), StartError> {
    bytes.clear();
    let mut read = || File::open(path)?.read_to_end(bytes);
    let done: io::Result<usize> = read();
    done.map(drop).map_err(|source| StartError::Io { operation: format!("read {}", path.display()), source })
}

/// Reads all segments. This writes nothing: the result says how to end the unfinished chains.
pub(crate) fn scan(identity: &Identity, segments: &[(SegmentId, PathBuf)]) -> Result<RecoveredLog, StartError> {
    let mut scan = LogScan::new(identity.cluster(), NodeId(identity.node));
    let mut bytes = Vec::new();
    for (segment, path) in segments {
        read(path, &mut bytes)?;
        scan.segment(*segment, &bytes).map_err(StartError::Damaged)?;
    }
    scan.finish().map_err(StartError::Damaged)
}
