//! The bytes of a block in the [spool](crate::copies): a record of the log, and its CRC-32C.

use drey_types::GroupId;

use super::{LogEntry, Record};

const CHECKSUM_BYTES: usize = 4;

/// Consecutive committed entries of a group. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpoolBlock(Record);

impl SpoolBlock {
    pub(crate) fn new(group: GroupId, entries: Vec<LogEntry>) -> SpoolBlock {
        assert!(!entries.is_empty(), "a block has entries");
        SpoolBlock(Record::Carried(group, entries))
    }

    pub(crate) fn entries(&self) -> &[LogEntry] {
        self.0.entries()
    }

    /// Returns the bytes to write.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.0.encoded_bytes() + CHECKSUM_BYTES];
        let (record, checksum) = bytes.split_at_mut(self.0.encoded_bytes());
        self.0.encode(&mut &mut *record);
        checksum.copy_from_slice(&crc32c::crc32c(record).to_le_bytes());
        bytes
    }

    /// Returns the block that these bytes encode, unless they are damaged.
    pub fn decode(bytes: &[u8]) -> Option<SpoolBlock> {
        let (record, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        if crc32c::crc32c(record).to_le_bytes() != *checksum {
            return None;
        }
        match Record::decode_all(record, 1).ok()?.pop()? {
            record @ Record::Carried(..) => Some(SpoolBlock(record)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use drey_types::{LogIndex, Term};

    #[test]
    fn a_block_is_read_back_unless_it_is_damaged() {
        let entry =
            |index| LogEntry { index: LogIndex(index), term: Term(3), kind: 0, data: "ab".into(), context: "c".into() };
        let block = SpoolBlock::new(GroupId(2), vec![entry(7), entry(8)]);
        let bytes = block.encode();
        assert_eq!(SpoolBlock::decode(&bytes), Some(block));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!((SpoolBlock::decode(&damaged), SpoolBlock::decode(&bytes[..at])), (None, None), "{at}");
        }
    }
}
