//! The payload of a log entry: a small header, and all commands that a group received in one turn.
//!
//! ```text
//! format u8 = 3 | epoch u64 | clock ms u64 | walls ahead ms i64 | counted since u64 | count u32 | count x (length u32 | command)
//! ```
//! The epoch is 0 until the cluster recovers from a lost quorum. The next three fields are the
//! leader's [`Stamp`] of the group's clock. An entry without commands is a bare stamp. Format 2 has
//! no `counted since`, as if it were 0. In format 1, the clock is 0, and the other two fields of
//! the stamp are missing.
//!
//! If a later format of the cluster ([`drey_types::format`]) brought one of the commands, the
//! entry has the number of that format instead of 3. So an older program notices that it cannot
//! read the entry. From format 12 on, a command can have receipts in front: see `machine::rounds::receipts`.
//!
//! From format 17 on, each entry has the cluster's format, whatever its commands are. It selects
//! the rules by which the entry is applied. The highest bit of `count` is then set if the entry ends
//! an outage: a time in which the group could take no writes. The next bit is set while a round of the group
//! has a fence, and the third if a command may take long to apply. With the fourth, the entry has one of the
//! `machine::pieces` in place of commands.

use bytes::Bytes;
use drey_types::LogIndex;
use drey_types::Term;
use drey_types::codec::codec;
use drey_types::codec::{Codec, Cursor, DecodeError};
use drey_types::encoding::writes::is_of_collections;
use drey_types::format::{FORMAT_MAX, FORMAT_WITH_BOUNDS, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_TASKS};
#[cfg(doc)]
use drey_types::limits::ENTRY_BYTES_MAX;
use drey_types::operation::Command;

use crate::pieces::Piece;
use crate::rounds::receipts::Receipts;

const FORMAT: u8 = 3;
const FORMAT_WITHOUT_TERM: u8 = 2;
const FORMAT_RAISED_FIRST: u8 = drey_types::format::FORMAT_RAISED_FIRST as u8;
const _: () = assert!(FORMAT < FORMAT_RAISED_FIRST && drey_types::format::FORMAT <= FORMAT_MAX);
const FORMAT_WITHOUT_STAMP: u8 = 1;
const EPOCH_AT: usize = 1;
const CLOCK_AT: usize = EPOCH_AT + 8;
const WALLS_AHEAD_AT: usize = CLOCK_AT + 8;
const COUNTED_SINCE_AT: usize = WALLS_AHEAD_AT + 8;
const COUNT_AT: usize = COUNTED_SINCE_AT + 8;
const ENDS_OUTAGE: u32 = 1 << 31;
const IS_FENCED: u32 = 1 << 30;
const IS_LONG: u32 = 1 << 29;
const IS_PIECE: u32 = 1 << 28;
const FLAGS: u32 = ENDS_OUTAGE | IS_FENCED | IS_LONG | IS_PIECE;
/// The length of an entry before its first command.
pub const ENTRY_HEADER_BYTES: usize = COUNT_AT + 4;
/// The length of the header of each command.
pub const COMMAND_HEADER_BYTES: usize = 4;

/// A leader's statement about the group's clock, which each entry has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stamp {
    /// The clock's time in milliseconds when the entry was proposed. 0: there is no stamp.
    pub clock_ms: u64,
    /// The maximum by which a correct wall clock was ahead of the group's clock when the leader
    /// last asked. Negative: the wall clock was behind.
    pub walls_ahead_ms: i64,
    /// The first term from which on each leader continued its predecessor's clock. Since then, only
    /// the time that the reports took is missing.
    pub counted_since: Term,
}

/// Builds an entry's payload, command by command. The caller must keep [`EntryBuilder::len`] within
/// [`ENTRY_BYTES_MAX`].
#[derive(Debug)]
pub struct EntryBuilder {
    bytes: Vec<u8>,
    count: u32,
    flags: u32,
}

impl Default for EntryBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl EntryBuilder {
    /// Returns an entry without commands.
    pub fn new() -> EntryBuilder {
        let mut bytes = vec![0; ENTRY_HEADER_BYTES];
        bytes[0] = FORMAT;
        EntryBuilder { bytes, count: 0, flags: 0 }
    }

    /// Returns whether the entry has room for a command.
    pub fn fits(&self, command: &Command) -> bool {
        self.len() + COMMAND_HEADER_BYTES + command.encoded_len() <= drey_types::limits::ENTRY_BYTES_MAX
    }

    /// Adds a command that has no receipts.
    pub fn push(&mut self, command: &Command) {
        self.push_with_receipts(command, super::rounds::receipts::NO_RECEIPTS);
    }

    pub fn of_piece(piece: &Piece) -> EntryBuilder {
        let mut entry = EntryBuilder::new().in_cluster_of(FORMAT_WITH_BOUNDS).with_flag(IS_PIECE);
        piece.put(&mut entry.bytes);
        if piece.is_last { entry.long() } else { entry }
    }

    pub fn push_with_receipts(&mut self, command: &Command, receipts: &Receipts) {
        put_command(command, receipts, &mut self.bytes);
        if !receipts.is_empty() {
            self.bytes[0] = self.bytes[0].max(FORMAT_WITH_TASKS as u8);
        }
        self.bytes[0] = self.bytes[0].max(command.format() as u8);
        self.count += 1;
    }

    /// Returns the length of the payload so far, including the header.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether there is no command yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the number of commands so far.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Returns this entry for a cluster with this format, by whose rules it is then applied.
    #[must_use]
    pub fn in_cluster_of(mut self, format: u16) -> EntryBuilder {
        if format >= FORMAT_WITH_BOUNDS {
            self.bytes[0] = self.bytes[0].max(format.min(FORMAT_MAX) as u8);
        }
        self
    }

    /// Returns this entry as the first after an outage, if its format can say so.
    pub fn ending_outage(self) -> EntryBuilder {
        self.with_flag(ENDS_OUTAGE)
    }

    /// Returns this entry as one that sweeps no hash, if its format can say so.
    pub fn fenced(self) -> EntryBuilder {
        self.with_flag(IS_FENCED)
    }

    /// Returns this entry as one that may take long to apply, if its format can say so.
    pub fn long(self) -> EntryBuilder {
        self.with_flag(IS_LONG)
    }

    fn with_flag(mut self, flag: u32) -> EntryBuilder {
        self.flags |= flag;
        self
    }

    /// Returns the payload with the cluster's epoch and the stamp of the group's clock.
    pub fn finish(mut self, epoch: u64, stamp: Stamp) -> Vec<u8> {
        self.bytes[EPOCH_AT..CLOCK_AT].copy_from_slice(&epoch.to_le_bytes());
        self.bytes[CLOCK_AT..WALLS_AHEAD_AT].copy_from_slice(&stamp.clock_ms.to_le_bytes());
        self.bytes[WALLS_AHEAD_AT..COUNTED_SINCE_AT].copy_from_slice(&stamp.walls_ahead_ms.to_le_bytes());
        self.bytes[COUNTED_SINCE_AT..COUNT_AT].copy_from_slice(&stamp.counted_since.0.to_le_bytes());
        let flags = if u16::from(self.bytes[0]) >= FORMAT_WITH_BOUNDS { self.flags } else { 0 };
        self.bytes[COUNT_AT..ENTRY_HEADER_BYTES].copy_from_slice(&(self.count | flags).to_le_bytes());
        // The log keeps the entry in memory, and allocators do not shrink a block that is half used.
        self.bytes.as_slice().to_vec()
    }
}

/// Appends a command with its length and its receipts.
pub fn put_command(command: &Command, receipts: &Receipts, out: &mut Vec<u8>) {
    let at = out.len();
    out.extend_from_slice(&[0; COMMAND_HEADER_BYTES]);
    receipts.encode(out);
    command.encode(out);
    let len = (out.len() - at - COMMAND_HEADER_BYTES) as u32;
    out[at..at + COMMAND_HEADER_BYTES].copy_from_slice(&len.to_le_bytes());
}

/// Appends what [`put_command`] has before a command. All of it has `bytes`.
pub fn put_command_head(bytes: usize, receipts: &Receipts, out: &mut Vec<u8>) {
    out.extend_from_slice(&((bytes - COMMAND_HEADER_BYTES) as u32).to_le_bytes());
    receipts.encode(out);
}

/// Returns the cluster's format that a reader of this payload must know. 0: every program can read
/// it.
pub fn format_of(payload: &[u8]) -> u16 {
    payload.first().copied().filter(|format| *format > FORMAT).unwrap_or_default().into()
}

/// Returns whether the leader has said that an entry may take long to apply.
pub fn is_long(payload: &[u8]) -> bool {
    has_flag(payload, IS_LONG)
}

pub fn is_piece(payload: &[u8]) -> bool {
    has_flag(payload, IS_PIECE)
}

fn has_flag(payload: &[u8], flag: u32) -> bool {
    let count = payload.get(COUNT_AT..).and_then(<[u8]>::first_chunk).map_or(0, |count| u32::from_le_bytes(*count));
    format_of(payload) >= FORMAT_WITH_BOUNDS && count & flag != 0
}

/// Returns the stamp of an entry's payload without reading the commands. None if it has no stamp.
pub fn stamp_of(payload: &[u8]) -> Option<Stamp> {
    let number = |at: usize| payload.get(at..at + 8)?.try_into().map(u64::from_le_bytes).ok();
    let counted_since = match *payload.first()? {
        FORMAT | FORMAT_RAISED_FIRST.. => Term(number(COUNTED_SINCE_AT)?),
        FORMAT_WITHOUT_TERM => Term(0),
        _ => return None,
    };
    let (clock_ms, walls_ahead_ms) = (number(CLOCK_AT)?, number(WALLS_AHEAD_AT)?.cast_signed());
    (clock_ms > 0).then_some(Stamp { clock_ms, walls_ahead_ms, counted_since })
}

/// An iterator over the commands of an entry's payload. It yields exactly as many items as the
/// header says, so that each command has its reply. A damaged command does not affect those behind
/// it.
#[derive(Clone)]
pub struct EntryCommands {
    /// The leader's epoch. See [`drey_types::Version::of_next_epoch`].
    pub epoch: u64,
    /// The leader's stamp of the group's clock.
    pub stamp: Stamp,
    /// Whether the entry is the first after an outage.
    pub ends_outage: bool,
    pub is_fenced: bool,
    pub piece: Option<Piece>,
    /// Those of the last command.
    pub receipts: Receipts,
    format: u8,
    input: Cursor,
    remaining: u32,
}

impl Iterator for EntryCommands {
    type Item = Result<Command, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_command()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining(), Some(self.remaining()))
    }
}

impl EntryCommands {
    /// Reads the header. A leader's first entry has an empty payload, without commands.
    pub fn new(payload: Bytes) -> Result<EntryCommands, DecodeError> {
        let (mut input, receipts) = (Cursor::new(payload), Receipts::default());
        if input.remaining() == 0 {
            return Ok(EntryCommands {
                epoch: 0,
                stamp: Stamp::default(),
                ends_outage: false,
                is_fenced: false,
                piece: None,
                receipts,
                format: FORMAT,
                input,
                remaining: 0,
            });
        }
        let format = input.u8()?;
        if !matches!(format, FORMAT_WITHOUT_STAMP..=FORMAT | FORMAT_RAISED_FIRST..) {
            return Err(DecodeError::UnknownFormat("unknown format of an entry"));
        }
        let (epoch, clock_ms) = (input.u64()?, input.u64()?);
        let walls_ahead_ms = if format > FORMAT_WITHOUT_STAMP { input.u64()?.cast_signed() } else { 0 };
        let counted_since = Term(if format > FORMAT_WITHOUT_TERM { input.u64()? } else { 0 });
        let (stamp, count) = (Stamp { clock_ms, walls_ahead_ms, counted_since }, input.u32()?);
        let flags = if u16::from(format) >= FORMAT_WITH_BOUNDS { count & FLAGS } else { 0 };
        let (ends_outage, is_fenced, remaining) = (flags & ENDS_OUTAGE != 0, flags & IS_FENCED != 0, count - flags);
        let piece = (flags & IS_PIECE != 0).then(|| Piece::take(&mut input, 0)).transpose()?;
        if remaining as usize > input.remaining() / COMMAND_HEADER_BYTES || (piece.is_some() && remaining > 0) {
            return Err(DecodeError::Malformed("an entry with a bad count of commands"));
        }
        if remaining == 0 && input.remaining() > 0 {
            return Err(DecodeError::Malformed("an entry with bytes behind its end"));
        }
        Ok(EntryCommands { epoch, stamp, ends_outage, is_fenced, piece, receipts, format, input, remaining })
    }

    /// Makes the command that an entry's piece has completed its only one. `command` has its length in front.
    pub fn complete(&mut self, command: Bytes) {
        (self.input, self.remaining) = (Cursor::new(command), 1);
    }

    /// Returns whether the entry has neither a command nor a piece of one.
    pub fn is_bare(&self) -> bool {
        self.remaining == 0 && self.piece.is_none()
    }

    /// Returns whether a command changes collections, and waits for no predecessor. It decodes none.
    pub fn can_be_prepared(mut self) -> bool {
        u16::from(self.format) >= FORMAT_WITH_COLLECTIONS
            && (0..self.remaining).any(|_| {
                self.command_bytes().is_ok_and(|bytes| is_of_collections(&bytes))
                    && self.receipts.link.is_none_or(|link| link.predecessor.is_none())
            })
    }

    /// Returns whether all commands pass a test. It decodes only those whose bytes pass another one.
    pub fn all(mut self, is_wanted: impl Fn(&[u8]) -> bool, test: impl Fn(&Command) -> bool) -> bool {
        let passes = |bytes: Bytes| is_wanted(&bytes) && Command::decode(bytes).is_ok_and(|command| test(&command));
        self.piece.is_none()
            && (0..self.remaining).all(|_| self.command_bytes().is_ok_and(passes))
            && self.input.remaining() == 0
    }

    /// Returns how many commands are left.
    pub fn remaining(&self) -> usize {
        self.remaining as usize
    }

    pub fn next_command(&mut self) -> Option<Result<Command, DecodeError>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let command = self.command_bytes().and_then(Command::decode);
        if self.remaining == 0 && self.input.remaining() > 0 {
            return Some(Err(DecodeError::Malformed("an entry with bytes behind its end")));
        }
        Some(command)
    }

    /// Returns the commands of a payload that can be read.
    pub fn readable(payload: Bytes) -> impl Iterator<Item = Command> {
        let mut commands = EntryCommands::new(payload).ok();
        std::iter::from_fn(move || commands.as_mut()?.next_command()).flatten()
    }

    fn command_bytes(&mut self) -> Result<Bytes, DecodeError> {
        let framed = self.input.u32().and_then(|len| self.input.take(len as usize));
        if framed.is_err() {
            // Behind a bad length, the beginning of the next command is unknown. All remaining
            // commands become errors, so that none is found by chance.
            self.input = Cursor::new(Bytes::new());
        }
        let mut bytes = framed?;
        if u16::from(self.format) >= FORMAT_WITH_TASKS {
            (self.receipts, bytes) = Receipts::split_off(bytes, u16::from(self.format) >= FORMAT_WITH_BOUNDS)?;
        }
        Ok(bytes)
    }
}

/// A place in a group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The index of an entry.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The wall time of the last entry with a stamp, up to this one. 0: there is none.
    pub time_ms: u64,
}

codec! { struct Position { index, term, time_ms } }

/// Returns the wall time of a stamp. It is never too early, so a restore has no write from after its time.
pub fn wall_time_ms(stamp: Stamp) -> u64 {
    stamp.clock_ms.saturating_add_signed(stamp.walls_ahead_ms)
}
