//! Reads and writes of keys.

use drey_core::Error;
use drey_core::limits::GET_MANY_KEYS_MAX;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Entry, Operation, ReadMode, Reply, Write, WriteId};
use drey_node::calls::requests::{self, Request, routed};

use crate::Call;

/// Reads the value of one key. Fails if it has a collection.
pub async fn get(call: &Call, mode: ReadMode, bucket: BucketName, key: Key) -> Result<Option<Entry>, Error> {
    let entry = find(call, mode, bucket, key).await?;
    entry.iter().try_for_each(Entry::check_plain).map(|()| entry)
}

/// Reads one key, which may have a [collection](Entry::collection).
pub async fn find(call: &Call, mode: ReadMode, bucket: BucketName, key: Key) -> Result<Option<Entry>, Error> {
    requests::Get { bucket, key }.send(|read| call.ask(routed(call.groups(), mode, read))).await
}

/// Reads several keys from one view of the bucket. Returns their entries in the same order.
pub async fn get_many(
    call: &Call,
    mode: ReadMode,
    bucket: BucketName,
    keys: Vec<Key>,
) -> Result<Vec<Option<Entry>>, Error> {
    if keys.len() > GET_MANY_KEYS_MAX {
        let count = keys.len();
        return Err(Error::invalid(format!("{count} keys were requested; the maximum is {GET_MANY_KEYS_MAX}")));
    }
    requests::GetMany { bucket, keys }.send(|read| call.ask(routed(call.groups(), mode, read))).await
}

/// Like [`get_many`], for a caller that needs only [`Entry::value_bytes`] of each value.
pub async fn outlines(call: &Call, bucket: BucketName, keys: Vec<Key>) -> Result<Vec<Option<Entry>>, Error> {
    requests::Outlines { bucket, keys }.send(|read| call.ask(routed(call.groups(), ReadMode::Linearizable, read))).await
}

/// Makes any write. [`Write`] says which reply each one gets.
pub fn write(call: &Call, command: Command) -> impl Future<Output = Result<Reply, Error>> + use<'_> {
    call.ask(Operation::Write(command))
}

/// Makes a write whose reply has a known type.
pub fn send<W: Request<Operation = Write>>(
    call: &Call,
    bucket: BucketName,
    id: Option<WriteId>,
    request: W,
) -> impl Future<Output = Result<W::Reply, Error>> {
    request.send(move |request| write(call, Command { bucket, id, write: request }))
}
