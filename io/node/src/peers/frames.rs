//! Reads the frames of a link that a peer has opened, passes their messages to the shards, and acknowledges them.

use std::cell::Cell;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use drey_core::format::FORMAT_WITH_FLOW_CONTROL;
use drey_core::placement::shard_of;
use drey_core::wire::frame::{self, BulkyMessage, FrameReader};
use drey_core::wire::{Envelope, Notice};
use drey_core::{GroupId, NodeId};
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};

use crate::net::stream::Stream;
use crate::runtime;
use crate::shard::handle::ShardHandle;
use crate::shard::mail::Mail;
use crate::threads;
use crate::threads::mailbox::reply;

/// A peer has given up a link that is silent for so long. The end of the connection may have been lost.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 64 << 10;
/// The number of reads after which a link yields to other tasks.
const READS_MAX: u32 = 8;
/// A frame above this size gets an allocation of its own, for two reasons. The read buffer of the link does not stay as
/// large as its largest frame. And a large entry, which is not copied, does not keep other frames in memory.
const LARGE_FRAME_BYTES: usize = 64 << 10;

/// Serves a link until it ends.
pub(super) async fn read_frames(handle: &ShardHandle, from: NodeId, format: u16, stream: Stream) -> Result<(), String> {
    let has_read = Cell::new(true);
    let abandoned = async {
        // An older peer sends nothing on an idle link.
        while has_read.take() || format < FORMAT_WITH_FLOW_CONTROL {
            runtime::sleep(SILENCE_MAX).await;
        }
        Err("it has sent nothing for long".to_owned())
    };
    future::or(receive(handle, from, format, stream, &has_read), abandoned).await
}

async fn receive(
    handle: &ShardHandle,
    from: NodeId,
    format: u16,
    mut stream: Stream,
    has_read: &Cell<bool>,
) -> Result<(), String> {
    let mut frames = FrameReader::leaving_bulky(format);
    let mut decoding = None;
    let mut buffer = BytesMut::new();
    let mut landing = vec![0; READ_BYTES];
    let mut reads = 0_u32;
    loop {
        while let Some(bytes) = next_frame(&mut buffer)? {
            let mut notices = Vec::new();
            let envelopes = frames.receive(bytes, &mut notices).map_err(|error| error.to_string())?;
            let group = |envelope: &Envelope| envelope.group;
            deliver(handle, from, envelopes.unwrap_or_default(), group, ShardHandle::receive, Mail::Peer).await;
            deliver(handle, from, notices, Notice::group, ShardHandle::receive_notice, Mail::Notices).await;
            for message in frames.take_bulky() {
                // One at a time keeps their order, and bounds their memory.
                if let Some(earlier) = decoding.take() {
                    _ = earlier.await;
                }
                decoding = Some(deliver_bulky(handle, from, message)?);
            }
        }
        if frames.has_sign_of_load() {
            handle.node.shared.signs_of_load.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        if let Some((_, sequence)) = frames.take_acknowledgement(runtime::now().mono_ms)
            && (stream.write_all(&sequence.to_le_bytes()).await.is_err() || stream.flush().await.is_err())
        {
            return Ok(());
        }
        // Peers close links whenever they restart or change their format. The outgoing link reports a lost peer.
        let read = match stream.read(&mut landing).await {
            Ok(0) => return Ok(()),
            Ok(read) => read,
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                return Ok(());
            }
            Err(error) => return Err(error.to_string()),
        };
        has_read.set(true);
        buffer.extend_from_slice(&landing[..read]);
        handle.metrics.peer_traffic.received_bytes.add(read as u64);
        // A faulty peer that never stops sending must not block the executor.
        reads += 1;
        if reads.is_multiple_of(READS_MAX) {
            runtime::yield_now().await;
        }
    }
}

/// Decodes a message on a thread of its own, and passes it to its shard. The result is ready after that.
fn deliver_bulky(handle: &ShardHandle, from: NodeId, message: BulkyMessage) -> Result<impl Future + use<>, String> {
    let (mailboxes, shards, (sender, done)) = (handle.node.mailboxes.clone(), handle.node.shared.shards, reply());
    let work = move || {
        let decoded = message.decode().inspect_err(|error| tracing::warn!(%from, %error, "dropped a peer's message"));
        for envelope in decoded.unwrap_or_default() {
            // A closed mailbox means that the node is stopping.
            _ = mailboxes[shard_of(envelope.group, shards).0 as usize].send_blocking(Mail::Peer(from, vec![envelope]));
        }
        _ = sender.send(());
    };
    threads::spawn("drey-codec", work)
        .map_err(|error| format!("cannot start a thread for a large message: {error}"))?;
    Ok(done)
}

/// Takes the first complete frame from the received bytes, if there is one.
fn next_frame(buffer: &mut BytesMut) -> Result<Option<Bytes>, String> {
    let Some(header) = buffer.first_chunk::<{ frame::HEADER_BYTES }>() else { return Ok(None) };
    let length = frame::HEADER_BYTES + frame::length(header).map_err(|error| error.to_string())?;
    if buffer.len() < length {
        // The last read may go beyond the frame. Growing then would double the memory that the log keeps.
        if length > LARGE_FRAME_BYTES && buffer.capacity() < length + READ_BYTES {
            let mut whole = BytesMut::with_capacity(length + READ_BYTES);
            whole.extend_from_slice(buffer);
            *buffer = whole;
        }
        buffer.reserve(length - buffer.len());
        return Ok(None);
    }
    let frame = buffer.split_to(length).freeze();
    if length > LARGE_FRAME_BYTES {
        *buffer = BytesMut::from(&buffer[..]);
    }
    Ok(Some(frame))
}

/// Passes messages to the shards of their groups.
async fn deliver<T: Clone>(
    handle: &ShardHandle,
    from: NodeId,
    messages: Vec<T>,
    group_of: impl Fn(&T) -> GroupId,
    receive: impl Fn(&ShardHandle, NodeId, T),
    mail: impl Fn(NodeId, Vec<T>) -> Mail,
) {
    let shards = handle.node.shared.shards;
    if shards == 1 || messages.is_empty() {
        return messages.into_iter().for_each(|message| receive(handle, from, message));
    }
    let mut others = vec![Vec::new(); shards as usize];
    for message in messages {
        match shard_of(group_of(&message), shards) {
            shard if shard == handle.shard => receive(handle, from, message),
            shard => others[shard.0 as usize].push(message),
        }
    }
    for (mailbox, messages) in handle.node.mailboxes.iter().zip(others) {
        if !messages.is_empty() {
            // A closed mailbox means that the node is stopping.
            let _ = mailbox.send_when_free(mail(from, messages)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_frame_keeps_little_more_memory_than_its_size() {
        let size = (1 << 20) + 100;
        let mut one = vec![7; size];
        one[..4].copy_from_slice(b"DRYF");
        one[4..8].copy_from_slice(&((size - frame::HEADER_BYTES) as u32).to_le_bytes());
        let (mut buffer, mut frames) = (BytesMut::new(), 0);
        for read in one.repeat(5).chunks(READ_BYTES) {
            buffer.extend_from_slice(read);
            assert!(buffer.capacity() <= size + READ_BYTES, "{}", buffer.capacity());
            while let Some(frame) = next_frame(&mut buffer).unwrap() {
                assert!(frame == one);
                frames += 1;
            }
        }
        assert_eq!(frames, 5);
    }
}
