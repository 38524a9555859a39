//! The calls on sessions.

use drey_core::Error;
use drey_core::operation::ReadMode;
use drey_core::operation::keyspace::locks::LockSession;
use drey_core::operation::keyspace::{KeyspaceWrite, Outcome, Refusal};
use drey_node::calls::requests::{self, SessionsReply};
use xxhash_rust::xxh3::xxh3_64;

use super::{ConsulKeyspace, wrong_outcome};

/// Returns the id that Consul's clients have for the session with this lease, or no text for 0. It is a UUID of the
/// lease and a checksum.
pub fn session_uuid(lease: u64) -> String {
    if lease == 0 {
        return String::new();
    }
    let digits = format!("{lease:016x}{:016x}", xxh3_64(&lease.to_be_bytes()));
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-")
}

/// Some of the sessions of a bucket.
pub struct SessionList {
    /// The sessions, in the order of their ids.
    pub sessions: Vec<LockSession>,
    /// The index of all sessions when the read began.
    pub index: u64,
    /// Whether all pages had that index. Otherwise the list may have later changes.
    pub is_of_one_state: bool,
}

impl ConsulKeyspace<'_> {
    /// Creates a session, which lasts for `ttl_ms` after each renewal.
    pub async fn create_session(self, session: LockSession, ttl_ms: u64) -> Result<(), Error> {
        self.write(|| KeyspaceWrite::GrantSession { session: session.clone(), ttl_ms }).await.map(drop)
    }

    /// Returns whether the session still exists.
    pub async fn renew_session(self, id: u64) -> Result<bool, Error> {
        if self.0.writable_keys().is_some() {
            self.0.check_leases([id].into()).await?;
        }
        match self.write(|| KeyspaceWrite::Renew { ids: vec![id] }).await?.1 {
            Outcome::Leases { leases, .. } => Ok(leases.iter().any(|lease| lease.exists())),
            _ => Err(wrong_outcome()),
        }
    }

    /// Ends a session if it exists, and returns when it has no keys left.
    pub async fn destroy_session(self, id: u64) -> Result<(), Error> {
        loop {
            match self.write(|| self.0.revocation(id)).await {
                Ok((_, Outcome::Unfinished)) => {}
                Err(error) if Refusal::of(&error) != Some(Refusal::LeaseNotFound) => return Err(error),
                _ => return Ok(()),
            }
        }
    }

    /// Returns a session, and the index of all sessions.
    pub async fn session(self, mode: ReadMode, id: u64) -> Result<(Option<LockSession>, u64), Error> {
        let mut reply = self.0.read_unreserved(mode, requests::Session { id }, self.0.call.left_ms()).await?;
        Ok((reply.sessions.pop(), reply.index))
    }

    /// Returns the wanted sessions.
    pub async fn sessions(
        self,
        mode: ReadMode,
        is_wanted: impl Fn(&LockSession) -> bool,
    ) -> Result<SessionList, Error> {
        let mut page = self.0.read(mode, requests::Sessions { from: 0 }).await?;
        let mut wanted = Vec::new();
        let mut first_index = None;
        let mut bytes = 0;
        loop {
            let SessionsReply { sessions, next, index, .. } = page;
            let first = *first_index.get_or_insert(index);
            for session in sessions.into_iter().filter(&is_wanted) {
                bytes += size_of::<LockSession>() + session.description.len();
                wanted.push(session);
            }
            let Some(from) = next else {
                return Ok(SessionList { sessions: wanted, index: first, is_of_one_state: index == first });
            };
            self.0.cover(bytes)?;
            page = self.0.read_unreserved(mode, requests::Sessions { from }, self.0.call.left_ms()).await?;
        }
    }
}
