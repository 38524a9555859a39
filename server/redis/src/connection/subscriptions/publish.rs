//! `PUBLISH` and `PUBSUB`, for the whole cluster.

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::small_limits::REPLY_BYTES_MAX;
use drey_core::system::Permission;
use drey_service::budgets::reserve::USUAL_BYTES_MAX;
use drey_service::{Call, TimeSlice};

use crate::access::channels::{may_publish, may_receive};
use crate::commands::is;
use crate::extension::ask_all;
use crate::hub::{CHANNEL_BYTES_MAX, Space, check_channel, check_published};
use crate::questions::Topic;
use crate::refusal::Refusal;
use crate::value::Value;

/// The most messages that a node delivers at once. Their channels have [`CHANNEL_BYTES_MAX`].
const MESSAGES_MAX: usize = 64;

/// Publishes pairs of channel and message, in order. Returns the reply to each.
pub(crate) async fn publish(call: &Call, bucket: &BucketName, space: Space, pairs: &[Bytes]) -> Vec<Value> {
    let (mut rest, mut replies, mut slice) = (pairs.as_chunks::<2>().0, Vec::new(), TimeSlice::begin());
    while !rest.is_empty() {
        let (mut bytes, mut message_bytes) = (0, 0);
        let fitting = rest.iter().take(MESSAGES_MAX).take_while(|[channel, message]| {
            (bytes, message_bytes) = (bytes + channel.len(), message_bytes + message.len());
            bytes <= CHANNEL_BYTES_MAX && message_bytes <= USUAL_BYTES_MAX && check_published(channel, message).is_ok()
        });
        let part;
        (part, rest) = rest.split_at(fitting.count().max(1));
        match publish_part(call, bucket, space, part.as_flattened()).await {
            Ok(counts) => replies.extend(counts.into_iter().map(|count| Value::Integer(count.into()))),
            Err(refusal) => replies.extend(part.iter().map(|_| Value::Error(refusal.clone()))),
        }
        slice.yield_if_used().await;
    }
    replies
}

async fn publish_part(call: &Call, bucket: &BucketName, space: Space, pairs: &[Bytes]) -> Result<Vec<u32>, Refusal> {
    call.require_or(Permission::Write, bucket, "publish", |rights| {
        pairs.iter().step_by(2).all(|it| may_publish(rights, it))
    })?;
    check_published(&pairs[0], &pairs[1])?;
    let topic = if space == Space::Plain { Topic::Publish } else { Topic::ShardPublish };
    Ok(ask_all(call, topic, bucket, pairs.to_vec()).await?.counts)
}

/// Publishes the messages of a script whose writes are committed, if this is the reply to one.
pub(crate) async fn publish_of_script(call: &Call, bucket: &BucketName, reply: &Value) {
    if let Value::Publishing(publishing) = reply {
        Box::pin(publish(call, bucket, Space::Plain, &publishing.1.plain)).await;
        Box::pin(publish(call, bucket, Space::Sharded, &publishing.1.sharded)).await;
    }
}

/// `PUBSUB`. It sees the subscribers that the client's messages would reach.
pub(crate) async fn describe(
    call: &Call,
    bucket: &BucketName,
    subcommand: &Bytes,
    names: &[Bytes],
) -> Result<Value, Refusal> {
    call.require_or(Permission::Read, bucket, "pubsub", |_| true)?;
    let rights = call.restrictions(bucket);
    let is_visible = |name: &Bytes| rights.as_ref().is_none_or(|rights| may_receive(rights, name));
    names.iter().try_for_each(|name| check_channel(name))?;
    let ask = |topic| ask_all(call, topic, bucket, names.to_vec());
    // Each node answers with a list of names.
    if !is(subcommand, "NUMSUB") && !is(subcommand, "SHARDNUMSUB") {
        call.reserve_part(REPLY_BYTES_MAX).await?;
    }
    let reply = match (subcommand.to_ascii_uppercase().as_slice(), names) {
        (name @ (b"NUMSUB" | b"SHARDNUMSUB"), _) => {
            let topic = if name == b"NUMSUB" { Topic::Subscribers } else { Topic::ShardSubscribers };
            let counts = names
                .iter()
                .zip(ask(topic).await?.counts)
                .map(|(name, count)| (name.clone(), if is_visible(name) { count } else { 0 }));
            Value::Array(counts.flat_map(|(name, count)| [Value::Bytes(name), Value::Integer(count.into())]).collect())
        }
        (name @ (b"CHANNELS" | b"SHARDCHANNELS"), [] | [_]) => {
            let found = ask(if name == b"CHANNELS" { Topic::Channels } else { Topic::ShardChannels }).await?;
            if found.counts.iter().any(|failed| *failed > 0) {
                return Err(Refusal::limit("the search would take too long: use a pattern with a longer beginning"));
            }
            Value::Array(found.names.into_iter().filter(is_visible).map(Value::Bytes).collect())
        }
        (b"NUMPAT", []) => {
            Value::Integer(ask(Topic::Patterns).await?.names.into_iter().filter(is_visible).count() as i64)
        }
        (b"CHANNELS" | b"SHARDCHANNELS" | b"NUMPAT", _) => return Err(Refusal::arity("pubsub")),
        _ => return Err(Refusal::unknown_subcommand("PUBSUB", subcommand)),
    };
    call.check_reply_size(reply.bytes())?;
    Ok(reply)
}
