//! Finds the last request in a file of etcd's write-ahead log. After a crash, the database may lack it.
//!
//! ```text
//! frame: size u56 | 0x80 and the size of the padding, or 0, u8 | Record | padding
//! ```
//! Zeros fill the rest of a file.

use std::io::{ErrorKind, Read};

use bytes::Bytes;
use prost::Message;

use crate::Result;

const ENTRY: i64 = 2;
/// No request of etcd is so large: the frame is torn.
const RECORD_BYTES_MAX: u64 = 1 << 28;

#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

#[derive(Message)]
struct Entry {
    /// 0 for all but a change of the members.
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    data: Bytes,
}

/// Returns the index of the last request, given that of the files before. The file ends at a torn frame.
pub fn last_request(mut file: impl Read, mut last: u64) -> Result<u64> {
    loop {
        let mut head = [0; 8];
        match file.read_exact(&mut head) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(last),
            read => read?,
        }
        let padding = u64::from(head[7] & 0x07);
        let size = u64::from_le_bytes(head) << 8 >> 8;
        let mut frame = Vec::new();
        if size == 0
            || size > RECORD_BYTES_MAX
            || file.by_ref().take(size + padding).read_to_end(&mut frame)? < size as usize
        {
            return Ok(last);
        }
        frame.truncate(size as usize);
        let Ok(record) = Record::decode(Bytes::from(frame)) else { return Ok(last) };
        if record.kind == ENTRY
            && let Ok(entry) = Entry::decode(record.data)
        {
            // An entry replaces all from its index on.
            let is_request = entry.kind == 0 && !entry.data.is_empty();
            last = if is_request { entry.index } else { last.min(entry.index.saturating_sub(1)) };
        }
    }
}
