//! Reads and writes of keys.

use drey_core::Error;
use drey_core::internal::{Command, Entry, Operation, ReadOp, Reply};
use drey_core::limits::GET_MANY_KEYS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::ReadMode;
use drey_core::placement::group_of;

use crate::{Backend, Call, wrong_reply};

/// Reads the value of one key. Fails if it has a collection.
pub async fn get<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    key: Key,
) -> Result<Option<Entry>, Error> {
    let entry = find(call, mode, bucket, key).await?;
    entry.iter().try_for_each(Entry::check_plain).map(|()| entry)
}

/// Reads one key, which may have a [collection](Entry::collection).
pub async fn find<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    key: Key,
) -> Result<Option<Entry>, Error> {
    let group = group_of(&bucket, call.groups());
    match call.ask(Operation::Read(group, mode, ReadOp::Get { bucket, key })).await? {
        Reply::Entry(entry) => Ok(entry),
        other => Err(wrong_reply(&other)),
    }
}

/// Reads several keys from one view of the bucket. Returns their entries in the same order.
pub async fn get_many<B: Backend>(
    call: &Call<B>,
    mode: ReadMode,
    bucket: BucketName,
    keys: Vec<Key>,
) -> Result<Vec<Option<Entry>>, Error> {
    if keys.len() > GET_MANY_KEYS_MAX {
        let count = keys.len();
        return Err(Error::invalid(format!("{count} keys were requested; the maximum is {GET_MANY_KEYS_MAX}")));
    }
    let group = group_of(&bucket, call.groups());
    match call.ask(Operation::Read(group, mode, ReadOp::GetMany { bucket, keys })).await? {
        Reply::Entries(entries) => Ok(entries),
        other => Err(wrong_reply(&other)),
    }
}

/// Makes any write. [`Write`](drey_core::internal::Write) says which reply each one gets.
pub fn write<B: Backend>(call: &Call<B>, command: Command) -> impl Future<Output = Result<Reply, Error>> + use<'_, B> {
    call.ask(Operation::Write(command))
}
