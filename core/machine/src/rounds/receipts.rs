//! Receipts: the replies to the tasks of a round, which sessions keep with the round's effects.
//!
//! In an entry, they stand in front of the round's transaction:
//! ```text
//! format u8 = 2 | count u16 | count x (write id 3 x u64 | has reply u8 | length u32 | reply) | command
//! ```
//! From format 17 on, a [`Link`] can precede them: `3 u8 | number u64 | predecessor u64`, where 0 is none.
//! So can the bucket's default time to live, behind the link: `4 u8 | milliseconds u64`, where 0 is none.

use bytes::{BufMut, Bytes};
use drey_types::codec::{Codec, Cursor, DecodeError};
use drey_types::encoding::fields::{put_id, take_id};
use drey_types::encoding::reply;
use drey_types::error::Error;
use drey_types::mutation::{Mutation, is_on};
use drey_types::operation::{Command, OpResult, Reply, WriteId};

use crate::applier::Applier;
use crate::apply::Answer;
use crate::rounds::links::Link;
use crate::sessions::Lookup;

/// A command without receipts begins with 1.
const FORMAT: u8 = 2;
const LINK: u8 = 3;
const LINK_BYTES: usize = 1 + 2 * 8;
const DEFAULT_TTL: u8 = 4;
const DEFAULT_TTL_BYTES: usize = 1 + 8;
/// The length of a receipt without its reply.
pub const RECEIPT_HEADER_BYTES: usize = 3 * 8 + 1 + 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub id: WriteId,
    /// None if it is too large to be kept.
    pub reply: Option<Bytes>,
}

/// What a round has in front of its write.
#[derive(Clone, Debug, Default)]
pub struct Receipts {
    pub list: Vec<Receipt>,
    pub link: Option<Link>,
    /// The bucket's default that its writes rely on, with 0 for none. The round fails if the bucket has been
    /// replaced by one with another default, which comparisons of missing keys would not notice.
    pub default_ttl_ms: Option<u64>,
}

/// Those of a write that is no round.
pub const NO_RECEIPTS: &Receipts = &Receipts { list: Vec::new(), link: None, default_ttl_ms: None };

impl Receipts {
    pub fn is_empty(&self) -> bool {
        self.list.is_empty() && self.link.is_none() && self.default_ttl_ms.is_none()
    }

    pub fn encoded_len(&self) -> usize {
        let bytes = |receipt: &Receipt| RECEIPT_HEADER_BYTES + receipt.reply.as_ref().map_or(0, Bytes::len);
        let of_list = if self.list.is_empty() { 0 } else { 3 + self.list.iter().map(bytes).sum::<usize>() };
        of_list + self.link.map_or(0, |_| LINK_BYTES) + self.default_ttl_ms.map_or(0, |_| DEFAULT_TTL_BYTES)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        if let Some(Link { number, predecessor }) = self.link {
            out.put_u8(LINK);
            out.put_u64_le(number);
            out.put_u64_le(predecessor.unwrap_or_default());
        }
        if let Some(default_ttl_ms) = self.default_ttl_ms {
            out.put_u8(DEFAULT_TTL);
            out.put_u64_le(default_ttl_ms);
        }
        if !self.list.is_empty() {
            out.put_u8(FORMAT);
            out.put_u16_le(u16::try_from(self.list.len()).expect("as many as a round has tasks"));
        }
        for Receipt { id, reply } in &self.list {
            put_id(*id, out);
            out.put_u8(reply.is_some().into());
            let reply = reply.as_deref().unwrap_or_default();
            out.put_u32_le(reply.len() as u32);
            out.put_slice(reply);
        }
    }

    /// Returns the receipts in front of a command, and the bytes of that command.
    pub(crate) fn split_off(mut bytes: Bytes, has_format_17: bool) -> Result<(Receipts, Bytes), DecodeError> {
        let mut receipts = Receipts::default();
        if has_format_17 && bytes.first() == Some(&LINK) {
            let mut input = Cursor::new(bytes.slice(1..));
            let (number, predecessor) = (input.u64()?, input.u64()?);
            receipts.link = Some(Link { number, predecessor: (predecessor > 0).then_some(predecessor) });
            bytes = input.into_rest();
        }
        if has_format_17 && bytes.first() == Some(&DEFAULT_TTL) {
            let mut input = Cursor::new(bytes.slice(1..));
            receipts.default_ttl_ms = Some(input.u64()?);
            bytes = input.into_rest();
        }
        if bytes.first() != Some(&FORMAT) {
            return Ok((receipts, bytes));
        }
        let mut input = Cursor::new(bytes.slice(1..));
        for _ in 0..input.u16()? {
            let (id, has_reply, reply) = (take_id(&mut input)?, input.bool()?, Bytes::take(&mut input, 0)?);
            receipts.list.push(Receipt { id, reply: has_reply.then_some(reply) });
        }
        Ok((receipts, input.into_rest()))
    }
}

impl Applier<'_> {
    /// Applies the transaction of a round, and keeps its receipts. If an id is not new, the
    /// transaction fails, and has a result with the position of each such receipt.
    pub(crate) fn apply_round(&mut self, command: &mut Command, receipts: &Receipts) -> Answer {
        let (entry, Receipts { list: receipts, link, default_ttl_ms }) = (self.applied_entry(), receipts);
        let mut results = Vec::new();
        for (position, Receipt { id, .. }) in receipts.iter().enumerate() {
            if !matches!(self.machine.sessions.look_up(*id, entry, &mut self.writes), Lookup::New) {
                results.push(OpResult { affected: position as u64, ..OpResult::default() });
            }
        }
        let is_replaced = default_ttl_ms.is_some_and(|assumed| {
            self.machine.bucket(&command.bucket).is_ok_and(|bucket| bucket.default_ttl_ms.unwrap_or(0) != assumed)
        });
        if !results.is_empty() || is_replaced || !self.follow_predecessor(*link, &mut command.write)? {
            return Ok(Ok(Reply::Txn { succeeded: false, version: self.machine.version(), results }));
        }
        let answer = self.apply_and_note_round(command, *link)?;
        let Ok(Reply::Txn { succeeded: true, version, .. }) = answer else { return Ok(answer) };
        link.iter().for_each(|link| self.note_success(link.number, version));
        receipts.iter().for_each(|receipt| self.keep_receipt(receipt.id, receipt.reply.as_ref()));
        Ok(answer)
    }

    /// Keeps the reply to a task whose id is new.
    pub(crate) fn keep_receipt(&mut self, id: WriteId, reply: Option<&Bytes>) {
        // Only a faulty peer uses an id twice.
        if !self.machine.sessions.has_reply(id) && !is_on(Mutation::ReceiptsNotKept) {
            let mut bytes = Vec::new();
            reply::encode(&reply.cloned().map(Reply::Task).ok_or_else(Error::receipt_lost), &mut bytes);
            let entry = self.applied_entry();
            self.machine.sessions.keep_reply(id, bytes.into(), entry, &mut self.writes);
        }
    }
}
