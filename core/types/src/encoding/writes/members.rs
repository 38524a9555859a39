//! The bytes and the limits of a change of the members, and of its reply.
//!
//! ```text
//! command  as `system::write` describes
//! reply    member u64 | members, as `system::members` describes
//! ```

use std::sync::Arc;

use bytes::BufMut;

use crate::codec::{Cursor, DecodeError};
use crate::encoding::writes::command_writer::CommandWriter;
use crate::operation::Reply;
use crate::system::{Members, SystemWrite};
use crate::types::NodeId;

pub fn encode(write: &SystemWrite, out: &mut CommandWriter) {
    out.encoded(write.encoded_len(), |out| write.encode(out));
}

pub fn encode_reply(id: NodeId, members: &Members, out: &mut Vec<u8>) {
    out.put_u64_le(id.0);
    out.put_slice(&members.encode());
}

pub fn decode_reply(input: &mut Cursor) -> Result<Reply, DecodeError> {
    let id = NodeId(input.u64()?);
    Ok(Reply::Members { id, members: Arc::new(Members::take(input)?) })
}
