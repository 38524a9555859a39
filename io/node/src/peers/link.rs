//! The sending side of a link to a peer. Each shard [connects](super::dial) to each peer, and sends messages on this
//! link. It receives messages on the links that the peers open, and that it [accepts](super::accept).
//!
//! A link sends one frame per turn. If no request waits for any message in it, the frame waits a
//! moment for those of later turns. Messages are dropped while there is no link, or while too many
//! wait for a slow one. Core's [`Outbox`] decides that, and in which order they leave.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use drey_core::Input;
use drey_core::system::Member;
use drey_core::wire::outbox::{Outbox, SendError};
use drey_core::wire::{Envelope, Notice};
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};

use super::dial::{AcceptedLink, dial};
use crate::metrics::peer_traffic::ShardTraffic;
use crate::net::stream::Stream;
use crate::node::shared::Shared;
use crate::runtime::{self, ReadHalf, TaskHandle, WriteHalf};
use crate::shard::handle::ShardHandle;
use crate::threads::notify::Notify;

/// The longest wait of a message with [`Urgency::Soon`].
const SOON: Duration = Duration::from_millis(1);

/// When a message must leave.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Soon,
    Now,
}

/// The sending side of a link.
pub(crate) struct PeerLink {
    outbox: RefCell<Outbox>,
    /// The highest urgency of a message in the outbox.
    urgency: Cell<Urgency>,
    wake: Notify,
    /// Notified when the peer has stopped acknowledging frames.
    dead: Notify,
    pub(super) peer: Member,
    dialing: RefCell<Option<TaskHandle>>,
}

impl PeerLink {
    /// Connects to a peer, and reconnects for as long as the executor runs.
    pub(crate) fn start(handle: Rc<ShardHandle>, peer: Member) -> Rc<PeerLink> {
        let (outbox, wake, dead, dialing) = Default::default();
        let link = Rc::new(PeerLink { outbox, urgency: Cell::new(Urgency::Soon), wake, dead, peer, dialing });
        let dialing = runtime::spawn_urgent(dial(Rc::clone(&link), handle));
        *link.dialing.borrow_mut() = Some(dialing);
        link
    }

    /// Returns the address of the peer.
    pub(crate) fn address(&self) -> &str {
        &self.peer.address
    }

    /// Closes the link for good.
    pub(crate) fn end(&self, handle: &ShardHandle) {
        if let Some(dialing) = self.dialing.take() {
            dialing.cancel();
        }
        if self.outbox.borrow().is_up() {
            self.outbox.borrow_mut().down();
            handle.push(Input::PeerDown(self.peer.id));
        }
    }

    /// Adds a message to the frame of this turn. Returns whether there was a link with room for it.
    pub(crate) fn send(&self, envelope: &Envelope, urgency: Urgency, shared: &Shared) -> bool {
        let sent = self.outbox.borrow_mut().add(envelope).map(drop);
        self.note_sent(sent, urgency, shared)
    }

    /// Like [`PeerLink::send`], for a forwarded write.
    pub(crate) fn forward(&self, envelope: Envelope, shared: &Shared) {
        let sent = self.outbox.borrow_mut().add_owned(envelope);
        self.note_sent(sent, Urgency::Now, shared);
    }

    /// Like [`PeerLink::send`], for a notice.
    pub(crate) fn send_notice(&self, notice: &Notice, shared: &Shared) -> bool {
        let sent = self.outbox.borrow_mut().push_notice(notice);
        self.note_sent(sent, Urgency::Now, shared)
    }

    fn note_sent(&self, sent: Result<(), SendError>, urgency: Urgency, shared: &Shared) -> bool {
        self.urgency.set(self.urgency.get().max(urgency));
        if sent == Err(SendError::Full) {
            shared.link_refused.fetch_add(1, Ordering::Relaxed);
        }
        sent.is_ok()
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outbox.borrow().waiting_bytes()
    }

    /// Sends the frame of the turn that has ended.
    pub(crate) fn flush(&self, shared: &Shared) {
        let waiting_bytes = self.waiting_bytes();
        if waiting_bytes > 0 {
            shared.link_bytes.store(waiting_bytes as u64, Ordering::Relaxed);
            self.wake_if_due();
        }
    }

    fn wake_if_due(&self) {
        if self.outbox.borrow().is_due() {
            self.wake.notify();
        }
    }

    /// Closes the link if its peer has acknowledged nothing for some checks.
    pub(crate) fn check(&self, shared: &Shared) {
        if self.outbox.borrow_mut().take_sign_of_load() {
            shared.signs_of_load.fetch_add(1, Ordering::Relaxed);
        }
        if self.outbox.borrow_mut().check() { self.wake_if_due() } else { self.dead.notify() }
    }

    /// Sends frames on a new connection until it breaks, or until `replacement` has a better one.
    pub(super) async fn send_on(
        self: &Rc<Self>,
        accepted: AcceptedLink,
        handle: &ShardHandle,
        replacement: impl Future<Output = AcceptedLink>,
    ) -> Result<AcceptedLink, String> {
        let id = self.peer.id;
        self.outbox.borrow_mut().up_with_flow_control(accepted.number, accepted.format);
        self.dead.lower();
        handle.push(Input::PeerUp(id, accepted.format));
        let (read, write) = runtime::split(accepted.stream);
        let (closed, was_closed) = crate::threads::mailbox::reply();
        // However this function ends, even if it is cancelled, this task must not keep the socket open.
        let link = Rc::clone(self);
        let _reader = CancelOnDrop(runtime::spawn_urgent(async move { _ = closed.send(link.read_acks(read).await) }));
        let ended = async {
            let dead = async {
                self.dead.notified().await;
                "the peer does not acknowledge what it is sent".to_owned()
            };
            let closed = async { was_closed.await.unwrap_or_default() };
            Err(future::or(future::or(closed, dead), self.write_frames(write, &handle.metrics.peer_traffic)).await)
        };
        let outcome = future::or(ended, async { Ok(replacement.await) }).await;
        self.outbox.borrow_mut().down();
        handle.round_trips.lost(id);
        handle.push(Input::PeerDown(id));
        outcome
    }

    /// Passes the peer's acknowledgements to the outbox, and returns why the link has ended. An older peer sends none.
    async fn read_acks(&self, mut read: ReadHalf<Stream>) -> String {
        let mut sequence = [0; size_of::<u64>()];
        while read.read_exact(&mut sequence).await.is_ok() {
            self.outbox.borrow_mut().acknowledged(u64::from_le_bytes(sequence), runtime::now().mono_ms);
            if self.outbox.borrow().has_fragments() {
                self.urgency.set(Urgency::Now);
                self.wake.notify();
            }
            // A faulty peer that never stops sending must not block the executor.
            runtime::yield_now().await;
        }
        "closed by the peer".to_owned()
    }

    /// Writes frames until that fails, and returns why.
    async fn write_frames(&self, mut write: WriteHalf<Stream>, traffic: &ShardTraffic) -> String {
        let mut bytes = Vec::new();
        loop {
            self.wake.notified().await;
            if self.urgency.get() == Urgency::Soon {
                let urgent = async {
                    while self.urgency.get() == Urgency::Soon {
                        self.wake.notified().await;
                    }
                };
                future::or(urgent, runtime::sleep(SOON)).await;
            }
            self.urgency.set(Urgency::Soon);
            self.wake.lower();
            self.outbox.borrow_mut().take_at(runtime::now().mono_ms, &mut bytes);
            traffic.sent_bytes.add(bytes.len() as u64);
            let written = async {
                write.write_all(&bytes).await?;
                write.flush().await
            };
            if let Err(error) = written.await {
                return error.to_string();
            }
            if self.outbox.borrow().has_fragments() && self.outbox.borrow().is_due() {
                self.urgency.set(Urgency::Now);
                self.wake.notify();
                runtime::yield_now().await;
            }
        }
    }
}

/// Cancels a task when this is dropped.
pub(super) struct CancelOnDrop(pub TaskHandle);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}
