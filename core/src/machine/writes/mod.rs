//! The table of writes: the bytes of their commands, their limits, their effects, and the bytes of
//! their replies. Each write has a file here for its own part.
//!
//! A command in the log and between nodes:
//! ```text
//! format u8 = 1 | kind u8 | flags u8 | name length u8 | name | [session u64 | sequence u64 | first unacked u64] | by kind
//! ```
//! Numbers are little-endian. A part in brackets is there when its flag is set. An unknown flag is
//! refused, so that an old node never applies half of a new command.
//!
//! The reply to a write is one of those that `machine::reply` describes:
//! ```text
//! format u8 = 1 | kind u8 | by kind
//! ```
//!
//! [`Write`] can get no further variants, so a new write is an `ExtendedWrite`: see `extended`.

mod batch;
mod batch_op;
mod bucket;
mod command_writer;
mod condition;
pub(super) mod decision;
mod delete;
mod delete_range;
mod expire;
mod extended;
mod keys_read;
mod keyspace_format;
pub(super) mod limits;
mod members;
mod put;
mod rename_bucket;
mod replay;
mod session;
mod skip_versions;
pub(super) mod transaction;
mod txn;

use bytes::{BufMut, Bytes};

use crate::error::Error;
use crate::machine::applier::{Applier, Outcome};
use crate::machine::cursor::{Cursor, DecodeError, known_flags};
use crate::machine::fields::take_bucket;
use crate::machine::writes::command_writer::{CommandWriter, Flags, HAS_ID, HAS_KEYED_ID};
use crate::operation::codec::Codec;
use crate::operation::{BatchOp, Command, Reply, Write, WriteId};
use crate::system::SystemWrite;
use crate::wire::format::{
    FORMAT_OLDEST, FORMAT_WITH_COLLECTIONS, FORMAT_WITH_HISTORY, FORMAT_WITH_IDENTITIES, FORMAT_WITH_KEYSPACES,
    FORMAT_WITH_MOVES, FORMAT_WITH_OWNERS, FORMAT_WITH_RANGES, FORMAT_WITH_READ_REPLICAS, FORMAT_WITH_RENAMES,
};
pub(crate) use batch_op::size as op_bytes;

const FORMAT: u8 = 1;
const KIND_AT: usize = 1;
const FLAGS_AT: usize = 2;

const CREATE_BUCKET: u8 = 0;
const DROP_BUCKET: u8 = 1;
const PUT: u8 = 2;
const DELETE: u8 = 3;
const BATCH: u8 = 4;
const OPEN_SESSION: u8 = 5;
const TXN: u8 = 6;
const EXPIRE: u8 = 7;
const DELETE_RANGE: u8 = 8;
const RENAME_BUCKET: u8 = 9;
const SKIP_VERSIONS: u8 = 10;
const EXTENDED: u8 = 11;
const SYSTEM: u8 = 16;

// `machine::reply` uses the numbers from 8 to 12, and 255.
const REPLY_PUT: u8 = 0;
const REPLY_DELETE: u8 = 1;
const REPLY_BATCH: u8 = 2;
const REPLY_CREATED: u8 = 3;
const REPLY_DROPPED: u8 = 4;
const REPLY_SESSION_OPENED: u8 = 5;
const REPLY_TXN: u8 = 6;
const REPLY_EXPIRE: u8 = 7;
const REPLY_DELETE_RANGE: u8 = 13;
/// The condition of an expire did not hold.
const REPLY_NOT_EXPIRED: u8 = 14;
const REPLY_MEMBERS: u8 = 16;
/// A batch or a transaction with keys in its results.
const REPLY_BATCH_WITH_KEYS: u8 = 17;
const REPLY_TXN_WITH_KEYS: u8 = 18;

impl Command {
    /// Appends the command's bytes.
    ///
    /// # Panics
    /// [`Command::validate`] must accept the command.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let mut writer = CommandWriter::new(Some(out));
        let kind = self.write_to(&mut writer);
        let flags = writer.flags();
        out[start + KIND_AT] = kind;
        out[start + FLAGS_AT] = flags;
    }

    /// Returns how many bytes [`Command::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        let mut counter = CommandWriter::new(None);
        self.write_to(&mut counter);
        counter.len()
    }

    /// Writes the command, but leaves its kind and flags 0. Returns the kind.
    fn write_to(&self, out: &mut CommandWriter) -> u8 {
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
        if let Some(bytes) = self.write.carried() {
            out.value(bytes);
            return EXTENDED;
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
        }
    }

    /// Reads a command. The buffer must hold nothing else. Keys and values share the buffer.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut input = Cursor::new(bytes);
        if input.u8()? != FORMAT {
            return Err(DecodeError("unknown format of a command"));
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
            EXTENDED => Codec::take(&mut input, 0).map(Write::carrying),
            OPEN_SESSION => Ok(Write::OpenSession),
            SYSTEM => SystemWrite::take(&mut input).map(Write::System),
            _ => Err(DecodeError("unknown kind of command")),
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
        if let Some(bytes) = self.write.carried().map(Bytes::len).filter(|bytes| *bytes > extended::BYTES_MAX) {
            return Err(Error::invalid(format!("the write has {bytes} bytes; the maximum is {}", extended::BYTES_MAX)));
        }
        if let Some(write) = self.write.extended() {
            return write?.validate();
        }
        match &self.write {
            Write::CreateBucket { default_ttl_ms, max_bytes, .. } => {
                bucket::validate_create(*default_ttl_ms, *max_bytes)
            }
            Write::DropBucket { .. } => Ok(()),
            Write::RenameBucket { to, .. } => rename_bucket::validate(&self.bucket, to),
            Write::SkipVersions { last } => skip_versions::validate(*last),
            Write::Put { value, ttl_ms, condition, .. } => put::validate(value, *ttl_ms, condition.as_ref()),
            Write::Delete { condition, .. } => condition::validate(condition.as_ref()),
            Write::Expire { ttl_ms, condition, .. } => expire::validate(*ttl_ms, condition.as_ref()),
            Write::DeleteRange { range, .. } => range.check(),
            Write::Batch { ops } => batch::validate(&[], &[ops]),
            Write::Txn { compare, success, failure } => batch::validate(compare, &[success, failure]),
            Write::OpenSession if self.id.is_some_and(|id| id.is_keyed()) => {
                Err(Error::invalid("a request to open a session cannot have an idempotency key"))
            }
            Write::OpenSession => Ok(()),
            Write::System(_) if self.id.is_some() => Err(Error::invalid("the system group has no sessions")),
            Write::System(write) => write.validate(),
        }
    }

    /// Returns the format of the cluster that brought this command. Until the cluster is raised to
    /// it, no node may write the command.
    pub fn format(&self) -> u16 {
        match &self.write {
            Write::System(SystemWrite::RaiseFormat { format, .. }) => *format,
            Write::System(SystemWrite::CreateIdentity { .. } | SystemWrite::RevokeIdentity { .. }) => {
                FORMAT_WITH_IDENTITIES
            }
            Write::System(SystemWrite::Move { .. }) => FORMAT_WITH_MOVES,
            write if write.is_of_collections() => FORMAT_WITH_COLLECTIONS,
            write if write.needs_keyspaces() => FORMAT_WITH_KEYSPACES,
            write if write.carried().is_some() => FORMAT_WITH_HISTORY,
            _ if self.session_owner().or(self.id.and_then(WriteId::key_owner)).is_some() => FORMAT_WITH_OWNERS,
            Write::RenameBucket { .. } | Write::SkipVersions { .. } => FORMAT_WITH_RENAMES,
            Write::System(SystemWrite::GiveVote { .. } | SystemWrite::Join { never_votes: true, .. }) => {
                FORMAT_WITH_READ_REPLICAS
            }
            _ if self.id.is_some_and(|id| id.is_keyed()) => FORMAT_WITH_RANGES,
            Write::DeleteRange { .. } | Write::Expire { condition: Some(_), .. } => FORMAT_WITH_RANGES,
            // Older programs refuse a bucket with a bound, and their state would lack it.
            Write::CreateBucket { max_bytes: Some(_), .. } => FORMAT_WITH_RANGES,
            Write::Batch { ops } if ops.iter().any(batch_op::came_with_ranges) => FORMAT_WITH_RANGES,
            Write::Txn { success, failure, .. } if success.iter().chain(failure).any(batch_op::came_with_ranges) => {
                FORMAT_WITH_RANGES
            }
            // A new write needs a new format: members of the former version cannot read it.
            Write::CreateBucket { .. }
            | Write::DropBucket { .. }
            | Write::Put { .. }
            | Write::Delete { .. }
            | Write::Expire { .. }
            | Write::OpenSession
            | Write::Batch { .. }
            | Write::Txn { .. }
            | Write::System(_) => FORMAT_OLDEST,
        }
    }

    /// Returns whether the command can remove many more keys than it names.
    pub(crate) fn deletes_ranges(&self) -> bool {
        let deletes = |ops: &[BatchOp]| ops.iter().any(|op| matches!(op, BatchOp::DeleteRange { .. }));
        match &self.write {
            Write::DeleteRange { .. } => true,
            Write::Batch { ops } => deletes(ops),
            Write::Txn { success, failure, .. } => deletes(success) || deletes(failure),
            write => deletes(&write.extended_ops()),
        }
    }
}

/// Returns whether the bytes of a command have the kind of an extended write.
pub(super) fn may_be_extended(command: &[u8]) -> bool {
    command.get(KIND_AT) == Some(&EXTENDED)
}

/// Returns the flags that a kind of command can have.
fn flags_of(kind: u8) -> Result<u8, DecodeError> {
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
        _ => return Err(DecodeError("unknown kind of command")),
    };
    Ok(own | HAS_ID | HAS_KEYED_ID)
}

fn take_id(input: &mut Cursor, flags: Flags) -> Result<Option<WriteId>, DecodeError> {
    if !flags.has(HAS_ID) {
        return match flags.has(HAS_KEYED_ID) {
            true => Err(DecodeError("an idempotency key without its number")),
            false => Ok(None),
        };
    }
    let session = input.u64()?;
    let id = WriteId::in_session(session, input.u64()?, input.u64()?);
    let id = if flags.has(HAS_KEYED_ID) { id.keyed() } else { id };
    if id.session != session {
        return Err(DecodeError("a session's number that stands for an idempotency key, or the other way round"));
    }
    Ok(Some(id))
}

impl Applier<'_> {
    /// Applies a write.
    pub(super) fn write(&mut self, command: &Command) -> Outcome {
        let name = &command.bucket;
        self.check_not_imported(command)?;
        if let Some(write) = command.write.extended() {
            return self.write_extended(name, write?);
        }
        match &command.write {
            Write::CreateBucket { default_ttl_ms, max_bytes, if_not_exists, created_ms } => {
                self.create_bucket(name, *default_ttl_ms, *max_bytes, *if_not_exists, *created_ms)
            }
            Write::DropBucket { created_version } => self.drop_bucket(name, *created_version),
            Write::RenameBucket { to, created_version, replace } => {
                self.rename_bucket(name, to, *created_version, *replace)
            }
            Write::SkipVersions { last } => self.skip_versions(*last),
            Write::Put { key, value, ttl_ms, condition, return_previous } => {
                self.put(name, (key, value, *ttl_ms), condition.as_ref(), *return_previous)
            }
            Write::Delete { key, condition, return_previous } => {
                self.delete(name, key, condition.as_ref(), *return_previous)
            }
            Write::Expire { key, ttl_ms, condition } => self.expire(name, key, *ttl_ms, condition.as_ref()),
            Write::DeleteRange { range, return_keys, in_steps } => {
                self.delete_range(name, range, *return_keys, *in_steps)
            }
            Write::Batch { ops } => self.batch(name, ops),
            Write::Txn { compare, success, failure } => self.txn(name, compare, success, failure),
            Write::OpenSession => Ok(self.open_session(command.session_owner(), name)),
            Write::System(write) => self.change_members(write),
        }
    }
}

/// Appends the kind and the fields of a reply to a write.
///
/// # Panics
/// On the reply to anything else.
pub(super) fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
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
        Reply::Entry(_) | Reply::Entries(_) | Reply::Page(_) | Reply::Buckets(_) | Reply::Done => {
            unreachable!("`machine::reply` encodes the replies to reads")
        }
        Reply::Status(_)
        | Reply::TooLarge { .. }
        | Reply::Changes(_)
        | Reply::ChangesForgotten { .. }
        | Reply::ChangesAwaited { .. } => panic!("the reply stays on its node"),
    }
}

/// Reads the fields of a reply to a write.
pub(super) fn decode_reply(kind: u8, input: &mut Cursor) -> Result<Reply, DecodeError> {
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
        _ => Err(DecodeError("unknown kind of answer")),
    }
}
