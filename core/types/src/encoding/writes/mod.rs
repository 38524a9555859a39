//! The bytes of a command, and the checks that need no state. Each write has a file with its fields and its reply.
//!
//! A command in the log and between nodes:
//! ```text
//! format u8 = 1 | kind u8 | flags u8 | name length u8 | name | [session u64 | sequence u64 | first unacked u64] | by kind
//! ```
//! Numbers are little-endian. A part in brackets is there when its flag is set. An unknown flag is
//! refused, so that an old node never applies half of a new command.
//!
//! The reply to a write is one of those that [`super::reply`] describes:
//! ```text
//! format u8 = 1 | kind u8 | by kind
//! ```
//!
//! `OpenSession` has no fields, and its reply is the session as a u64.
//!
//! The writes since format 13 share one kind, and a new write joins them: see `extended`.

pub mod batch;
pub mod batch_op;
pub mod bucket;
pub mod collections;
pub mod command_writer;
pub mod condition;
pub mod delete;
pub mod delete_range;
pub mod expire;
pub mod extended;
pub mod extent;
pub mod format;
pub mod functions;
pub mod imports;
pub mod keyspace;
pub mod limits;
pub mod members;
pub mod portions;
pub mod put;
pub mod rename_bucket;
pub mod skip_versions;
pub mod transaction;
pub mod txn;

use std::ops::Range;

use bytes::{BufMut, Bytes};

use crate::codec::{Cursor, DecodeError, known_flags};
use crate::encoding::fields::take_bucket;
use crate::encoding::writes::command_writer::{Bookmark, CommandWriter, Flags, HAS_ID, HAS_KEYED_ID};
use crate::error::Error;
use crate::operation::keyspace::KeyspaceWrite;
use crate::operation::{Command, Reply, Write, WriteId};
use crate::system::SystemWrite;

pub const FORMAT: u8 = 1;

pub const KIND_AT: usize = 1;

pub const FLAGS_AT: usize = 2;

pub const CREATE_BUCKET: u8 = 0;

pub const DROP_BUCKET: u8 = 1;

pub const PUT: u8 = 2;

pub const DELETE: u8 = 3;

pub const BATCH: u8 = 4;

pub const OPEN_SESSION: u8 = 5;

pub const TXN: u8 = 6;

pub const EXPIRE: u8 = 7;

pub const DELETE_RANGE: u8 = 8;

pub const RENAME_BUCKET: u8 = 9;

pub const SKIP_VERSIONS: u8 = 10;

pub const EXTENDED: u8 = 11;

pub const SYSTEM: u8 = 16;

// `machine::reply` uses the numbers from 8 to 12, 254 and 255.
pub const REPLY_PUT: u8 = 0;

pub const REPLY_DELETE: u8 = 1;

pub const REPLY_BATCH: u8 = 2;

pub const REPLY_CREATED: u8 = 3;

pub const REPLY_DROPPED: u8 = 4;

pub const REPLY_SESSION_OPENED: u8 = 5;

pub const REPLY_TXN: u8 = 6;

pub const REPLY_EXPIRE: u8 = 7;

pub const REPLY_DELETE_RANGE: u8 = 13;

/// The condition of an expire did not hold.
pub const REPLY_NOT_EXPIRED: u8 = 14;

pub const REPLY_MEMBERS: u8 = 16;

/// A batch or a transaction with keys in its results.
pub const REPLY_BATCH_WITH_KEYS: u8 = 17;

pub const REPLY_TXN_WITH_KEYS: u8 = 18;

impl Command {
    /// Appends the command's bytes.
    ///
    /// # Panics
    /// [`Command::validate`] must accept the command.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_portion(0..usize::MAX, &mut Bookmark::default(), out);
    }

    /// Appends the command's bytes from the first offset on, to the end of the key, value or operation that
    /// reaches the second. The first offset is 0, or where the last portion has ended and left the bookmark.
    pub fn encode_portion(&self, portion: Range<usize>, bookmark: &mut Bookmark, out: &mut Vec<u8>) {
        let (start, has_head) = (out.len(), portion.start == 0);
        let mut writer = CommandWriter::of_portion(out, portion, *bookmark);
        let kind = self.write_to(&mut writer);
        let flags = writer.flags();
        *bookmark = writer.bookmark;
        if has_head {
            out[start + KIND_AT] = kind;
            out[start + FLAGS_AT] = flags;
        }
    }

    /// Returns how many bytes [`Command::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        let mut counter = CommandWriter::new(None);
        self.write_to(&mut counter);
        counter.len()
    }

    /// Writes the command, but leaves its kind and flags 0. Returns the kind.
    pub fn write_to(&self, out: &mut CommandWriter) -> u8 {
        let name = self.bucket.as_bytes();
        out.bytes(&[FORMAT, 0, 0, name.len() as u8]);
        out.bytes(name);
        if let Some(id) = &self.id {
            out.flag(HAS_ID, true);
            out.flag(HAS_KEYED_ID, id.is_keyed());
            out.u64(id.session);
            out.u64(id.sequence);
            out.u64(id.first_unacked);
        }
        match &self.write {
            Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms } => {
                bucket::encode_create(*default_ttl_ms, *max_bytes, *if_not_exists, *created_ms, out);
                CREATE_BUCKET
            }
            Write::DropBucket { created_version } => {
                bucket::encode_drop(*created_version, out);
                DROP_BUCKET
            }
            Write::RenameBucket { to, created_version, replace } => {
                rename_bucket::encode(to, *created_version, *replace, out);
                RENAME_BUCKET
            }
            Write::SkipVersions { last } => {
                skip_versions::encode(*last, out);
                SKIP_VERSIONS
            }
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                put::encode(key, value, *ttl_ms, condition.as_ref(), *return_previous, out);
                PUT
            }
            Write::Delete { key, condition, return_previous } => {
                delete::encode(key, condition.as_ref(), *return_previous, out);
                DELETE
            }
            Write::Expire { key, ttl_ms, condition } => {
                expire::encode(key, *ttl_ms, condition.as_ref(), out);
                EXPIRE
            }
            Write::DeleteRange { range, return_keys, in_steps } => {
                delete_range::encode(range, *return_keys, *in_steps, out);
                DELETE_RANGE
            }
            Write::Batch { ops } => {
                batch::encode_ops(ops, out);
                BATCH
            }
            Write::Txn { compare, success, failure } => {
                txn::encode(compare, success, failure, out);
                TXN
            }
            Write::OpenSession => OPEN_SESSION,
            Write::System(write) => {
                members::encode(write, out);
                SYSTEM
            }
            write @ (Write::CreateWithHistory { .. }
            | Write::SetHistory { .. }
            | Write::Compact { .. }
            | Write::Replay { .. }
            | Write::Transaction(_)
            | Write::Keyspace(_)
            | Write::Edits(_)
            | Write::LoggedRound(_)
            | Write::Load { .. }
            | Write::SetFunctions { .. }
            | Write::Protect { .. }
            | Write::Replicate { .. }
            | Write::SetBackup { .. }
            | Write::ChangeAccess(_)
            | Write::SetLimits(_)
            | Write::Evict { .. }
            | Write::ChangeBackup(_)
            | Write::ChangeRegions(_)) => {
                extended::encode(write, out);
                EXTENDED
            }
        }
    }

    /// Reads a command. The buffer must hold nothing else. Keys and values share the buffer.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut input = Cursor::new(bytes);
        if input.u8()? != FORMAT {
            return Err(DecodeError::UnknownFormat("unknown format of a command"));
        }
        let kind = input.u8()?;
        let flags = Flags(known_flags(input.u8()?, flags_of(kind)?)?);
        let bucket = take_bucket(&mut input)?;
        let id = take_id(&mut input, flags)?;
        let write = match kind {
            CREATE_BUCKET => bucket::decode_create(&mut input, flags),
            DROP_BUCKET => bucket::decode_drop(&mut input, flags),
            RENAME_BUCKET => rename_bucket::decode(&mut input, flags),
            SKIP_VERSIONS => skip_versions::decode(&mut input),
            PUT => put::decode(&mut input, flags),
            DELETE => delete::decode(&mut input, flags),
            EXPIRE => expire::decode(&mut input, flags),
            DELETE_RANGE => delete_range::decode(&mut input, flags),
            BATCH => batch::decode_ops(&mut input).map(|ops| Write::Batch { ops }),
            TXN => txn::decode(&mut input),
            EXTENDED => extended::decode(&mut input),
            OPEN_SESSION => Ok(Write::OpenSession),
            SYSTEM => SystemWrite::take(&mut input).map(Write::System),
            _ => Err(DecodeError::Malformed("unknown kind of command")),
        }?;
        input.finish()?;
        Ok(Command { bucket, id, write })
    }

    /// Returns an error for a command that the types allow but drey does not: a value or a batch
    /// over the limits, or a combination that has no meaning.
    pub fn validate(&self) -> Result<(), Error> {
        if let Some(id @ WriteId { sequence, first_unacked, .. }) = self.id
            && id.key_owner().is_none()
            && !(1..=sequence).contains(&first_unacked)
        {
            return Err(Error::invalid(format!(
                "invalid request id: sequence {sequence} and first_unacked {first_unacked} must be at least 1, and \
                 first_unacked cannot be the higher one"
            )));
        }
        match &self.write {
            Write::RenameBucket { to, .. } => rename_bucket::validate(&self.bucket, to),
            Write::OpenSession if self.id.is_some_and(|id| id.is_keyed()) => {
                Err(Error::invalid("a request to open a session cannot have an idempotency key"))
            }
            write if write.is_of_system_group() && self.id.is_some() => {
                Err(Error::invalid("the system group has no sessions"))
            }
            write => write.validate().and_then(|()| limits::check_size(self)),
        }
    }
}

impl Write {
    /// Checks what does not depend on the bucket and the id.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            Write::CreateBucket { default_ttl_ms, max_bytes, .. } => {
                bucket::validate_create(*default_ttl_ms, *max_bytes)
            }
            Write::DropBucket { .. } | Write::RenameBucket { .. } | Write::OpenSession => Ok(()),
            Write::SkipVersions { last } => skip_versions::validate(*last),
            Write::Put { key, .. } if key.as_bytes().is_empty() => Err(Error::invalid("the request cannot be read")),
            Write::Put { value, ttl_ms, condition, .. } => put::validate(value, *ttl_ms, condition.as_ref()),
            Write::Delete { condition, .. } => condition::validate(condition.as_ref()),
            Write::Expire { ttl_ms, condition, .. } => expire::validate(*ttl_ms, condition.as_ref()),
            Write::DeleteRange { range, .. } => range.check(),
            Write::Batch { ops } => batch::validate(&[], &[ops]),
            Write::Txn { compare, success, failure } => batch::validate(compare, &[success, failure]),
            Write::System(write) => write.validate(),
            Write::CreateWithHistory { default_ttl_ms, max_bytes, keep_ms, .. } => {
                bucket::validate_create(*default_ttl_ms, *max_bytes).and(limits::check_keep(*keep_ms))
            }
            Write::SetHistory { keep_ms } => keep_ms.map_or(Ok(()), limits::check_keep),
            Write::Compact { .. } | Write::Replay { .. } => Ok(()),
            Write::Transaction(transaction) => transaction::validate(transaction, false),
            Write::Keyspace(write) => write.validate(),
            Write::Edits(edits) => collections::validate_edits(edits),
            Write::LoggedRound(round) => round.validate(),
            Write::Load { parts, .. } => collections::validate_load(parts),
            Write::SetFunctions { functions, .. } => functions::validate(functions),
            Write::Protect { .. } | Write::Evict { .. } => Ok(()),
            Write::SetLimits(change) => {
                bucket::validate_create(change.default_ttl_ms.flatten(), change.max_bytes.flatten())
            }
            Write::ChangeAccess(change) => change.validate(),
            Write::Replicate { token, step } => imports::validate(*token, step),
            Write::SetBackup { setting } => setting.validate(),
            Write::ChangeBackup(change) => change.validate(),
            Write::ChangeRegions(change) => change.validate(),
        }
    }

    /// Returns the write if it is valid. A caller's transaction can be too deep to be cloned or dropped.
    pub fn checked(self) -> Result<Write, Error> {
        let Err(error) = self.validate() else { return Ok(self) };
        if let Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) = self
        {
            transaction.drop_without_recursion();
        }
        Err(error)
    }
}

/// Returns whether the bytes of a command have the kind of a put.
pub fn is_put(command: &[u8]) -> bool {
    command.get(KIND_AT) == Some(&PUT)
}

/// Returns whether the bytes of a command have the kind of a write of collections.
pub fn is_of_collections(command: &[u8]) -> bool {
    let [FORMAT, EXTENDED, flags, name_len, rest @ ..] = command else { return false };
    let id_len = if Flags(*flags).has(HAS_ID) { 3 * size_of::<u64>() } else { 0 };
    let tag = rest.get(usize::from(*name_len) + id_len + size_of::<u32>());
    matches!(tag, Some(&(extended::EDITS | extended::LOAD)))
}

/// Returns the flags that a kind of command can have.
pub fn flags_of(kind: u8) -> Result<u8, DecodeError> {
    let own = match kind {
        CREATE_BUCKET => bucket::CREATE_FLAGS,
        DROP_BUCKET => bucket::DROP_FLAGS,
        RENAME_BUCKET => rename_bucket::FLAGS,
        SKIP_VERSIONS => 0,
        PUT => put::FLAGS,
        DELETE => delete::FLAGS,
        EXPIRE => expire::FLAGS,
        DELETE_RANGE => delete_range::FLAGS,
        BATCH | TXN | EXTENDED => 0,
        OPEN_SESSION => return Ok(HAS_ID),
        SYSTEM => return Ok(0),
        _ => return Err(DecodeError::Malformed("unknown kind of command")),
    };
    Ok(own | HAS_ID | HAS_KEYED_ID)
}

pub fn take_id(input: &mut Cursor, flags: Flags) -> Result<Option<WriteId>, DecodeError> {
    if !flags.has(HAS_ID) {
        return match flags.has(HAS_KEYED_ID) {
            true => Err(DecodeError::Malformed("an idempotency key without its number")),
            false => Ok(None),
        };
    }
    let session = input.u64()?;
    let id = WriteId::in_session(session, input.u64()?, input.u64()?);
    let id = if flags.has(HAS_KEYED_ID) { id.keyed() } else { id };
    if id.session != session {
        return Err(DecodeError::Malformed(
            "a session's number that stands for an idempotency key, or the other way round",
        ));
    }
    Ok(Some(id))
}

/// Appends the kind and the fields of a reply to a write.
///
/// # Panics
/// On the reply to anything else.
pub fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
    match reply {
        Reply::Put { applied, version, previous } => {
            out.put_u8(REPLY_PUT);
            put::encode_reply(*applied, *version, previous.as_ref(), out);
        }
        Reply::Delete { applied, existed, version, previous } => {
            out.put_u8(REPLY_DELETE);
            delete::encode_reply(*applied, *existed, *version, previous.as_ref(), out);
        }
        Reply::Expire { applied, existed, version } => {
            out.put_u8(if *applied { REPLY_EXPIRE } else { REPLY_NOT_EXPIRED });
            expire::encode_reply(*existed, *version, out);
        }
        Reply::DeleteRange { deleted, keys, more, version } => {
            out.put_u8(REPLY_DELETE_RANGE);
            delete_range::encode_reply(*deleted, keys, *more, *version, out);
        }
        Reply::Batch { version, results } => {
            out.put_u8(if batch::have_keys(results) { REPLY_BATCH_WITH_KEYS } else { REPLY_BATCH });
            batch::encode_reply(*version, results, out);
        }
        Reply::Txn { succeeded, version, results } => {
            out.put_u8(if batch::have_keys(results) { REPLY_TXN_WITH_KEYS } else { REPLY_TXN });
            txn::encode_reply(*succeeded, *version, results, out);
        }
        Reply::Created { bucket, created } => {
            out.put_u8(REPLY_CREATED);
            bucket::encode_created(bucket, *created, out);
        }
        Reply::Dropped { existed } => out.put_slice(&[REPLY_DROPPED, u8::from(*existed)]),
        Reply::SessionOpened { session } => {
            out.put_u8(REPLY_SESSION_OPENED);
            out.put_u64_le(*session);
        }
        Reply::Members { id, members } => {
            out.put_u8(REPLY_MEMBERS);
            members::encode_reply(*id, members, out);
        }
        Reply::Entry(_)
        | Reply::Entries(_)
        | Reply::Page(_)
        | Reply::Buckets(_)
        | Reply::Done
        | Reply::TooLarge { .. }
        | Reply::EntriesAt { .. }
        | Reply::KeyHistory(_)
        | Reply::Histories(_)
        | Reply::Transaction { .. }
        | Reply::Keyspace { .. }
        | Reply::KeptError(_)
        | Reply::States(_)
        | Reply::Task(_) => unreachable!("`machine::reply` encodes these"),
        Reply::Status(_)
        | Reply::Changes(_)
        | Reply::ChangesForgotten { .. }
        | Reply::ChangesAwaited { .. }
        | Reply::HistoryAwaited { .. }
        | Reply::ExpiryAwaited(_)
        | Reply::ReadIndex { .. }
        | Reply::ChangesOnDisk(_) => panic!("the reply stays on its node"),
    }
}

/// Reads the fields of a reply to a write.
pub fn decode_reply(kind: u8, input: &mut Cursor) -> Result<Reply, DecodeError> {
    match kind {
        REPLY_PUT => put::decode_reply(input),
        REPLY_DELETE => delete::decode_reply(input),
        REPLY_EXPIRE | REPLY_NOT_EXPIRED => expire::decode_reply(kind == REPLY_EXPIRE, input),
        REPLY_DELETE_RANGE => delete_range::decode_reply(input),
        REPLY_BATCH | REPLY_BATCH_WITH_KEYS => batch::decode_reply(kind == REPLY_BATCH_WITH_KEYS, input),
        REPLY_TXN | REPLY_TXN_WITH_KEYS => txn::decode_reply(kind == REPLY_TXN_WITH_KEYS, input),
        REPLY_CREATED => bucket::decode_created(input),
        REPLY_DROPPED => Ok(Reply::Dropped { existed: input.bool()? }),
        REPLY_SESSION_OPENED => Ok(Reply::SessionOpened { session: input.u64()? }),
        REPLY_MEMBERS => members::decode_reply(input),
        _ => Err(DecodeError::Malformed("unknown kind of answer")),
    }
}
