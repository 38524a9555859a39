//! Receipts: the replies to the tasks of a round, which sessions keep with the round's effects.
//!
//! In an entry, they stand in front of the round's transaction:
//! ```text
//! format u8 = 2 | count u16 | count x (write id 3 x u64 | has reply u8 | length u32 | reply) | command
//! ```

use bytes::{BufMut, Bytes};

use crate::codec::{Codec, Cursor, DecodeError};
use crate::error::Error;
use crate::machine::applier::Applier;
use crate::machine::apply::Answer;
use crate::machine::reply;
use crate::machine::sessions::Lookup;
use crate::mutation::{Mutation, is_on};
use crate::operation::typed::{Command, Reply};
use crate::operation::{OpResult, WriteId};

/// A command without receipts begins with 1.
const FORMAT: u8 = 2;
/// The length of a receipt without its reply.
pub(crate) const RECEIPT_HEADER_BYTES: usize = 3 * 8 + 1 + 4;

const REPLY_LOST: &str = "the commands were applied, but their reply was too large to survive a change of the leader";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub id: WriteId,
    /// None if it is too large to be kept.
    pub reply: Option<Bytes>,
}

pub(crate) fn encoded_len(receipts: &[Receipt]) -> usize {
    let bytes = |receipt: &Receipt| RECEIPT_HEADER_BYTES + receipt.reply.as_ref().map_or(0, Bytes::len);
    if receipts.is_empty() { 0 } else { 3 + receipts.iter().map(bytes).sum::<usize>() }
}

pub(super) fn encode(receipts: &[Receipt], out: &mut Vec<u8>) {
    out.put_u8(FORMAT);
    out.put_u16_le(u16::try_from(receipts.len()).expect("as many as a round has tasks"));
    for Receipt { id, reply } in receipts {
        put_id(*id, out);
        out.put_u8(reply.is_some().into());
        let reply = reply.as_deref().unwrap_or_default();
        out.put_u32_le(reply.len() as u32);
        out.put_slice(reply);
    }
}

/// Returns the receipts in front of a command, and the bytes of that command.
pub(super) fn split_off(bytes: Bytes) -> Result<(Vec<Receipt>, Bytes), DecodeError> {
    if bytes.first() != Some(&FORMAT) {
        return Ok((Vec::new(), bytes));
    }
    let (mut input, mut receipts) = (Cursor::new(bytes.slice(1..)), Vec::new());
    for _ in 0..input.u16()? {
        let (id, has_reply, reply) = (take_id(&mut input)?, input.bool()?, Bytes::take(&mut input, 0)?);
        receipts.push(Receipt { id, reply: has_reply.then_some(reply) });
    }
    Ok((receipts, input.into_rest()))
}

pub(crate) fn put_id(WriteId { session, sequence, first_unacked }: WriteId, out: &mut Vec<u8>) {
    [session, sequence, first_unacked].into_iter().for_each(|number| out.put_u64_le(number));
}

pub(crate) fn take_id(input: &mut Cursor) -> Result<WriteId, DecodeError> {
    let id = WriteId { session: input.u64()?, sequence: input.u64()?, first_unacked: input.u64()? };
    let is_valid = !id.is_keyed() && (1..=id.sequence).contains(&id.first_unacked);
    if is_valid { Ok(id) } else { Err(DecodeError("an id that belongs to no session")) }
}

impl Applier<'_> {
    /// Applies the transaction of a round, and keeps its receipts. If an id is not new, the
    /// transaction fails, and has a result with the position of each such receipt.
    pub(super) fn apply_round(&mut self, command: &Command, receipts: &[Receipt]) -> Answer {
        let entry = self.applied_entry();
        let mut results = Vec::new();
        for (position, Receipt { id, .. }) in receipts.iter().enumerate() {
            if !matches!(self.machine.sessions.look_up(*id, entry, &mut self.writes), Lookup::New) {
                results.push(OpResult { affected: position as u64, ..OpResult::default() });
            }
        }
        if !results.is_empty() {
            return Ok(Ok(Reply::Txn { succeeded: false, version: self.machine.version(), results }));
        }
        let answer = self.apply_command(command)?;
        if !matches!(answer, Ok(Reply::Txn { succeeded: true, .. })) || is_on(Mutation::ReceiptsNotKept) {
            return Ok(answer);
        }
        for Receipt { id, reply } in receipts {
            // Only a faulty peer uses an id twice.
            if !self.machine.sessions.has_reply(*id) {
                let kept = reply.clone().map(Reply::Task).ok_or_else(|| Error::DataLoss(REPLY_LOST.into()));
                let mut bytes = Vec::new();
                reply::encode(&kept, &mut bytes);
                self.machine.sessions.keep_reply(*id, bytes.into(), entry, &mut self.writes);
            }
        }
        Ok(answer)
    }
}
