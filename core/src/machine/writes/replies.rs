//! The table of the replies to writes. They are among those that `machine::reply` describes:
//!
//! ```text
//! format u8 = 1 | kind u8 | by kind
//! ```

use bytes::BufMut;

use super::{batch, bucket, delete, delete_range, expire, members, put, txn};
use crate::codec::{Cursor, DecodeError};
use crate::operation::typed::Reply;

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

/// Appends the kind and the fields of a reply to a write.
///
/// # Panics
/// On the reply to anything else.
pub(in crate::machine) fn encode_reply(reply: &Reply, out: &mut Vec<u8>) {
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
        | Reply::EntriesAt { .. }
        | Reply::KeyHistory(_)
        | Reply::Histories(_)
        | Reply::Transaction { .. }
        | Reply::Keyspace { .. }
        | Reply::Task(_) => unreachable!("`machine::reply` encodes these"),
        Reply::Status(_)
        | Reply::TooLarge { .. }
        | Reply::Changes(_)
        | Reply::ChangesForgotten { .. }
        | Reply::ChangesAwaited { .. }
        | Reply::HistoryAwaited { .. }
        | Reply::ChangesOnDisk(_) => panic!("the reply stays on its node"),
    }
}

/// Reads the fields of a reply to a write.
pub(in crate::machine) fn decode_reply(kind: u8, input: &mut Cursor) -> Result<Reply, DecodeError> {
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
