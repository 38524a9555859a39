//! The callers that wait for a shard's replies, and which of them are bystanders of the disk.
//!
//! A bystander is a client that hardly ever needs the [`ReadPool`](crate::read_pool::ReadPool). The
//! pool gives way to it. It must not give way to the other requests of its own clients, or it would
//! slow them down while the machine is idle.

use drey_core::operation::Reply;
use drey_core::{Error, RequestId, ShardId};
use rustc_hash::FxHashMap;

use crate::read_pool::ClientId;
use crate::threads::mailbox::ReplySender;

/// A client is a bystander if less than one in this many of its latest requests needed the pool.
const SLOW_ONE_IN: u8 = 32;
/// Clients whose numbers differ by a multiple of this count as one.
const CLIENTS: usize = 4_096;

/// A caller that waits for the reply to a request.
pub(crate) struct Caller {
    pub client: ClientId,
    pub sender: ReplySender<Result<Reply, Error>>,
    /// The shard on whose executor it waits, if that is not the shard of its request.
    pub shard: Option<ShardId>,
}

impl Caller {
    /// Returns a caller that the shard of its request wakes itself.
    pub(crate) fn new(client: ClientId, sender: ReplySender<Result<Reply, Error>>) -> Caller {
        Caller { client, sender, shard: None }
    }
}

pub(super) struct Waiting {
    callers: FxHashMap<RequestId, Caller>,
    /// For each client: after how many more replies it is a bystander.
    replies_left: Box<[u8; CLIENTS]>,
    has_bystander: bool,
}

impl Default for Waiting {
    fn default() -> Waiting {
        Waiting { callers: FxHashMap::default(), replies_left: Box::new([0; CLIENTS]), has_bystander: false }
    }
}

impl Waiting {
    pub(super) fn insert(&mut self, id: RequestId, caller: Caller) {
        self.callers.insert(id, caller);
    }

    /// Takes the caller of a request that is answered.
    pub(super) fn remove(&mut self, id: RequestId) -> Option<Caller> {
        let caller = self.callers.remove(&id)?;
        if caller.client != ClientId::BATCH {
            self.note_reply(caller.client);
        }
        Some(caller)
    }

    /// Notes that a request needs the pool, and returns its client.
    pub(super) fn note_slow_read(&mut self, id: RequestId) -> ClientId {
        let client = self.callers.get(&id).map(|caller| caller.client).unwrap_or_default();
        self.note_use_of_pool(client);
        client
    }

    /// Notes a read that this executor has answered itself, or must pass on.
    pub(super) fn note_read_in_batch(&mut self, client: ClientId, is_answered: bool) {
        if is_answered { self.note_reply(client) } else { self.note_use_of_pool(client) }
    }

    fn note_reply(&mut self, client: ClientId) {
        let left = self.replies_left(client);
        let is_bystander = *left == 0;
        *left = left.saturating_sub(1);
        self.has_bystander |= is_bystander;
    }

    fn note_use_of_pool(&mut self, client: ClientId) {
        let left = self.replies_left(client);
        *left = left.saturating_add(SLOW_ONE_IN);
    }

    /// Returns whether the caller of a request still waits. Returns None if the request is a peer's, or was answered.
    pub(super) fn is_awaited(&self, id: RequestId) -> Option<bool> {
        self.callers.get(&id).map(|caller| !caller.sender.is_abandoned())
    }

    /// Returns whether a bystander has got a reply since the last call.
    pub(super) fn take_has_bystander(&mut self) -> bool {
        std::mem::take(&mut self.has_bystander)
    }

    fn replies_left(&mut self, client: ClientId) -> &mut u8 {
        &mut self.replies_left[client.number() as usize % CLIENTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::threads::mailbox::reply;

    /// Returns whether the pool is to give way after a request.
    fn gives_way(waiting: &mut Waiting, client: u64, is_slow: bool) -> bool {
        waiting.insert(RequestId(1), Caller::new(ClientId::new(client), reply().0));
        if is_slow {
            assert_eq!(waiting.note_slow_read(RequestId(1)), ClientId::new(client));
        }
        waiting.remove(RequestId(1)).unwrap();
        waiting.take_has_bystander()
    }

    #[test]
    fn the_pool_gives_way_to_clients_that_hardly_use_it() {
        let mut waiting = Waiting::default();
        assert!((0..100).all(|request| !gives_way(&mut waiting, 1, request % 10 == 0)));
        assert!(gives_way(&mut waiting, 2, false));
        let unprotected = (0..1_000).filter(|request| !gives_way(&mut waiting, 2, *request == 0)).count();
        assert_eq!(unprotected, usize::from(SLOW_ONE_IN));
    }
}
