//! What other threads tell a connection: that it must end, or what to pass on to its client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_node::mailbox::{Mailbox, Reply, ReplySender, Sender, mailbox, reply};

/// The most notices that wait for a connection.
const NOTICES_MAX: usize = 4;

/// The connections of a node, by the ids of their clients.
#[derive(Clone, Default)]
pub(crate) struct Recipients(Arc<Mutex<BTreeMap<u64, Registered>>>);

#[derive(Clone, Debug)]
pub(crate) enum Notice {
    /// The connection ends before it reads another request.
    Close,
    /// A blocked command ends, as at its timeout or with an error.
    Unblock { fails: bool },
    /// Clients must use another node.
    Switch(Arc<Switch>),
    /// Keys whose copies another connection's client must drop. None: all keys.
    Invalidation(Option<Vec<Bytes>>),
}

/// A change of the named node.
#[derive(Debug)]
pub(crate) struct Switch {
    /// Each has a host, a space and a port.
    pub old: String,
    pub new: String,
    /// The services under whose names it is announced.
    pub names: Vec<String>,
}

/// The way to a connection.
#[derive(Clone, Debug)]
pub(crate) struct Recipient {
    sender: Sender<Notice>,
    /// A full mailbox must not keep a connection open.
    must_close: Arc<AtomicBool>,
}

struct Registered {
    recipient: Recipient,
    abort: Option<ReplySender<()>>,
}

/// A connection's notices.
pub(crate) struct Notices {
    recipients: Recipients,
    id: u64,
    mailbox: Mailbox<Notice>,
    must_close: Arc<AtomicBool>,
}

impl Notices {
    /// Also returns a future that completes if the connection must end even during a command.
    pub(crate) fn new(recipients: Recipients, id: u64) -> (Notices, Reply<()>) {
        let (sender, mailbox) = mailbox(NOTICES_MAX);
        let must_close = Arc::<AtomicBool>::default();
        let (abort, aborted) = reply();
        let recipient = Recipient { sender, must_close: Arc::clone(&must_close) };
        recipients.all().insert(id, Registered { recipient, abort: Some(abort) });
        (Notices { recipients, id, mailbox, must_close }, aborted)
    }

    pub(crate) async fn next(&mut self) -> Notice {
        if self.must_close.load(Ordering::Acquire) {
            return Notice::Close;
        }
        self.mailbox.receive().await.unwrap_or(Notice::Close)
    }
}

impl Drop for Notices {
    fn drop(&mut self) {
        self.recipients.all().remove(&self.id);
    }
}

impl Recipient {
    pub(crate) fn close(&self) {
        self.must_close.store(true, Ordering::Release);
        self.offer(Notice::Close);
    }

    /// Returns whether there was room for the notice.
    pub(crate) fn offer(&self, notice: Notice) -> bool {
        self.sender.send(notice).is_ok()
    }

    /// Waits for room. Returns whether the connection is still open.
    pub(crate) async fn send(&self, notice: Notice) -> bool {
        self.sender.send_when_free(notice).await.is_ok()
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }
}

impl Recipients {
    /// Tells all connections. One without room is busy with commands, so it is no Sentinel's subscriber.
    pub(crate) fn announce(&self, switch: Switch) {
        let notice = Notice::Switch(Arc::new(switch));
        self.all().values().for_each(|registered| _ = registered.recipient.offer(notice.clone()));
    }

    pub(crate) fn get(&self, id: u64) -> Option<Recipient> {
        self.all().get(&id).map(|registered| registered.recipient.clone())
    }

    /// Closes all connections, each after the replies to what it has read. Returns them.
    pub(crate) fn close_all(&self) -> Vec<Recipient> {
        let all: Vec<Recipient> = self.all().values().map(|registered| registered.recipient.clone()).collect();
        all.iter().for_each(Recipient::close);
        all
    }

    /// Closes all connections, and gives up their commands in progress. Returns their number.
    pub(crate) fn abort_all(&self) -> usize {
        self.all().values_mut().filter_map(|registered| registered.abort.take()?.send(()).ok()).count()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Registered>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
