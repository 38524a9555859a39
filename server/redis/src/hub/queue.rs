//! The published messages that wait for a subscriber.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_node::mailbox::Sender;
use drey_service::budgets::Held;

use super::Subscription;

/// A subscriber for which more waits is disconnected.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// The same limit, while the subscriber's identity has used half of its memory for messages.
const TIGHT_WAITING_BYTES_MAX: usize = 64 << 10;
/// About the memory of a message or a delivery, without its bytes.
const OVERHEAD_BYTES: usize = 128;

pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    bell: Sender<()>,
}

#[derive(Default)]
struct Waiting {
    deliveries: VecDeque<Delivery>,
    bytes: usize,
    has_overflowed: bool,
}

/// A message for one subscription.
pub(crate) struct Delivery {
    pub subscription: Subscription,
    pub message: Arc<Message>,
    _memory: Held,
}

/// A message for the subscribers of one identity.
pub(crate) struct Message {
    pub bucket: BucketName,
    pub channel: Bytes,
    pub text: Bytes,
    memory: Held,
}

impl Message {
    /// Copies a message, because the buffer in which it arrived may be much larger. Returns `None` if
    /// the identity that `memory` counts for has no room for it.
    pub(super) fn new(bucket: &BucketName, [channel, text]: &[Bytes; 2], memory: &Held) -> Option<Arc<Message>> {
        let memory = memory.another(channel.len() + text.len() + OVERHEAD_BYTES).ok()?;
        let (channel, text) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(text));
        Some(Arc::new(Message { bucket: bucket.clone(), channel, text, memory }))
    }

    fn bytes(&self) -> usize {
        self.channel.len() + self.text.len() + OVERHEAD_BYTES
    }
}

impl Queue {
    /// Creates a queue, which rings a bell when it gets its first message, or overflows.
    pub(super) fn new(bell: Sender<()>) -> Queue {
        Queue { waiting: Mutex::default(), bell }
    }

    /// Adds a message. If there is no room, or there was none for the message itself, the queue overflows.
    pub(super) fn push(&self, subscription: &Subscription, message: Option<&Arc<Message>>) {
        let mut waiting = self.waiting();
        match message.and_then(|message| waiting.admit(subscription, message)) {
            Some(delivery) => {
                waiting.bytes += delivery.message.bytes();
                waiting.deliveries.push_back(delivery);
            }
            None => *waiting = Waiting { has_overflowed: true, ..Waiting::default() },
        }
        if waiting.deliveries.len() <= 1 {
            // If the mailbox is full, the bell has rung already.
            let _ = self.bell.send(());
        }
    }

    /// Returns about the size of the oldest message as a reply.
    pub(crate) fn next_bytes(&self) -> Option<usize> {
        self.waiting().deliveries.front().map(|next| next.message.bytes() + next.subscription.name().len())
    }

    /// Takes the oldest message.
    pub(crate) fn pop(&self) -> Option<Delivery> {
        let mut waiting = self.waiting();
        let delivery = waiting.deliveries.pop_front()?;
        waiting.bytes -= delivery.message.bytes();
        if waiting.deliveries.is_empty() {
            waiting.deliveries.shrink_to(16);
        }
        Some(delivery)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting().deliveries.len()
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.waiting().has_overflowed
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Waiting {
    fn admit(&self, subscription: &Subscription, message: &Arc<Message>) -> Option<Delivery> {
        let (used, max) = message.memory.use_of_identity();
        let bytes_max = if used > max / 2 { TIGHT_WAITING_BYTES_MAX } else { WAITING_BYTES_MAX };
        if self.has_overflowed || self.bytes > bytes_max {
            return None;
        }
        let memory = message.memory.another(OVERHEAD_BYTES).ok()?;
        Some(Delivery { subscription: subscription.clone(), message: Arc::clone(message), _memory: memory })
    }
}
