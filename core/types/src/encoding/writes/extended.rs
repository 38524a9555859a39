//! The bytes of the writes since format 13.
//!
//! ```text
//! command  length u32 | the number of the write u8 | its fields, as `codec` describes
//! ```

use bytes::Bytes;

use crate::codec::{Codec, Cursor, DecodeError, Tagged, tagged};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::operation::Write;

pub const EDITS: u8 = 6;
pub const LOAD: u8 = 7;

tagged! {
    Write {
        0: CreateWithHistory { default_ttl_ms, max_bytes, if_not_exists, created_ms, keep_ms },
        1: SetHistory { keep_ms },
        2: Compact { to },
        3: Replay { part, steps, is_copy },
        4: Transaction(transaction),
        5: Keyspace(write),
        EDITS: Edits(edits),
        LOAD: Load { parts, is_restore },
        8: SetFunctions { former, functions },
        9: Protect { is_protected },
        10: SetBackup { setting },
        11: ChangeBackup(change),
        12: Replicate { token, step },
        13: LoggedRound(round),
        14: ChangeAccess(change),
        15: SetLimits(change),
        16: Evict { step, bytes },
        17: ChangeRegions(change),
    }
}

pub fn encode(write: &Write, out: &mut CommandWriter) {
    let len = write.tagged_len();
    assert!(len > 0, "the write `{}` has no number", write.name());
    out.bytes(&u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
    if out.is_of_portion() {
        return write.put_tagged_parts(&mut |len, encode| out.encoded(len, encode));
    }
    out.encoded(len, |out| {
        out.reserve(len);
        write.put_tagged(out);
    });
}

pub fn decode(input: &mut Cursor) -> Result<Write, DecodeError> {
    Write::from_tagged(Bytes::take(input, 0)?)
}
