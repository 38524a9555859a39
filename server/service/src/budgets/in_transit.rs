//! Guards for the resources that a client holds while data is in transit: requests that arrive,
//! calls in progress, and replies that are being sent.

use std::io::IoSlice;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::budget::Permit;
use super::client::Client;
use super::counts::Counts;
use super::shares::{Held, Resource, Share};

/// A call in progress. It counts until this is dropped.
#[derive(Debug)]
pub struct CallGuard {
    pub(super) client: Rc<Client>,
    /// The share in whose [`Resource::Calls`] it counts, if any.
    pub(super) share: Option<Arc<Share>>,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.client.counts.end_call();
        if let Some(share) = &self.share {
            share.remove(Resource::Calls, 1);
        }
    }
}

/// Counts a pipeline until it is dropped.
#[derive(Debug)]
pub struct PipelineGuard {
    pub(super) client: Rc<Client>,
    pub(super) _watch: Option<Permit>,
}

impl Drop for PipelineGuard {
    fn drop(&mut self) {
        self.client.pipelines.set(self.client.pipelines.get() - 1);
    }
}

/// Memory that is reserved for a request or a reply, in the budgets of the client, its identity and
/// the node.
#[derive(Debug)]
pub struct Reserved {
    pub(super) own: Permit,
    pub(super) common: Permit,
}

impl Reserved {
    pub(crate) fn bytes(&self) -> usize {
        self.own.amount() as usize
    }

    pub(super) fn merge(&mut self, more: Reserved) {
        self.own.merge(more.own);
        self.common.merge(more.common);
    }

    /// Keeps this amount, and returns the rest to the budgets.
    pub fn shrink(&mut self, bytes: usize) {
        self.own.shrink(bytes as u64);
        self.common.shrink(bytes as u64);
    }
}

/// Counts a request that waits for memory.
pub(super) struct Waiting<'a>(&'a Client);

impl Waiting<'_> {
    pub(super) fn new(client: &Client) -> Waiting<'_> {
        client.waiting.set(client.waiting.get() + 1);
        Waiting(client)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.set(self.0.waiting.get() - 1);
    }
}

/// The part of a request that the client has yet to send.
#[derive(Debug)]
pub struct IncomingRequest {
    pub(super) client: Rc<Client>,
    pub(super) generation: usize,
    pub(super) bytes: usize,
}

impl IncomingRequest {
    /// Counts bytes that have arrived.
    pub fn received(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes - 1);
        self.bytes -= bytes;
        self.client.counts.unfinished.advance(self.generation, bytes);
    }
}

impl Drop for IncomingRequest {
    fn drop(&mut self) {
        self.client.counts.unfinished.cancel(self.generation, self.bytes);
    }
}

/// A refusal that is being sent to a client. The transport drops it with the headers after it has
/// written them. Headers must be `Send`, although these never leave the executor of their client.
#[derive(Debug)]
pub struct OutgoingRefusal {
    pub(super) counts: Arc<Counts>,
    pub(super) generation: usize,
    pub(super) bytes: usize,
}

impl Drop for OutgoingRefusal {
    fn drop(&mut self) {
        self.counts.unfinished.advance(self.generation, self.bytes);
        self.counts.end_call();
    }
}

/// Data that is being sent to a client. The transport drops it after it has sent it, which releases
/// the reservation.
#[derive(Debug)]
pub struct Outgoing {
    bytes: Bytes,
    call: Option<CallGuard>,
    generation: usize,
    /// The number of bytes without a reservation.
    free_bytes: usize,
    _reserved: Option<Reserved>,
    _buffer: Option<Box<Held>>,
}

impl Outgoing {
    /// Creates a whole reply, which holds the guard of its call.
    pub(crate) fn new(bytes: Bytes, call: CallGuard, mut reserved: Option<Reserved>) -> Outgoing {
        let client = &call.client;
        // Bytes beyond an existing reservation do not count. Otherwise, a paused scan would delay
        // other calls.
        let free_bytes = if reserved.is_none() { bytes.len() } else { 0 };
        if let Some(reserved) = &mut reserved {
            reserved.shrink(bytes.len());
            client.expect_less(bytes.len());
        }
        let buffer = client.add_free_reply(free_bytes);
        let generation = client.counts.unfinished.begin(bytes.len());
        Outgoing { bytes, call: Some(call), generation, free_bytes, _reserved: reserved, _buffer: buffer }
    }

    /// Creates a part of a reply whose call continues.
    pub(crate) fn part(bytes: Bytes, client: &Rc<Client>, reserved: Option<Reserved>) -> Outgoing {
        Outgoing::new(bytes, client.guard(), reserved)
    }

    /// Creates a few bytes that belong to no call.
    pub fn uncounted(bytes: Bytes) -> Outgoing {
        Outgoing { bytes, call: None, generation: 0, free_bytes: 0, _reserved: None, _buffer: None }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        if let Some(CallGuard { client, .. }) = &self.call {
            client.remove_free_reply(self.free_bytes);
            client.counts.unfinished.cancel(self.generation, self.bytes.len());
        }
    }
}

impl Buf for Outgoing {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        self.bytes.chunks_vectored(slices)
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if let Some(CallGuard { client, .. }) = &self.call {
            client.counts.unfinished.advance(self.generation, count);
        }
    }
}
