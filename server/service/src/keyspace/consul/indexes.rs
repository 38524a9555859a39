//! Remembers which replies an index has stood for, in the node's [`KnownIndexes`].

use drey_core::operation::ReadMode;
use drey_core::{Error, Version};
use drey_node::calls::requests::{self, Request, routed};
use drey_node::node::known_indexes::{Fingerprint, IndexUse, KnownIndexes};
use sha1::{Digest, Sha1};

use super::ConsulKeyspace;

/// The hash of what a request has read, and of its result. Members of different releases compare fingerprints, so the
/// same parts must give the same hash in all of them.
#[derive(Clone)]
pub struct ReplyHash(Sha1);

impl ReplyHash {
    /// Adds a number.
    pub fn add_number(&mut self, number: u64) {
        self.0.update(number.to_be_bytes());
    }

    /// Adds bytes, or their absence.
    pub fn add_bytes(&mut self, bytes: Option<&[u8]>) {
        self.add_number(bytes.map_or(u64::MAX, |bytes| bytes.len() as u64));
        self.0.update(bytes.unwrap_or_default());
    }

    /// Returns the fingerprint of the reply together with these indexes.
    pub fn with_indexes(&self, indexes: &[u64]) -> Fingerprint {
        let mut hash = self.clone();
        indexes.iter().for_each(|index| hash.add_number(*index));
        let digest: [u8; 20] = hash.0.finalize().into();
        Fingerprint::from_be_bytes(std::array::from_fn(|place| digest[place]))
    }
}

impl ConsulKeyspace<'_> {
    /// Begins the hash of a reply from this bucket. `subject` keeps the hashes of different calls apart.
    pub fn reply_hash(self, subject: &str) -> ReplyHash {
        let mut hash = ReplyHash(Sha1::new());
        hash.add_bytes(Some(subject.as_bytes()));
        hash.add_bytes(Some(self.0.name.as_bytes()));
        hash
    }

    /// Remembers a fingerprint on this node.
    pub fn remember(self, fingerprint: Fingerprint, usage: IndexUse) {
        KnownIndexes::of(self.0.call.backend().node()).add(fingerprint, usage);
    }

    /// Returns whether this node remembers a fingerprint.
    pub fn remembers(self, fingerprint: Fingerprint) -> bool {
        KnownIndexes::of(self.0.call.backend().node()).contains(fingerprint)
    }

    /// Returns whether any member in reach remembers one of the fingerprints.
    pub async fn cluster_remembers(self, fingerprints: &[Fingerprint]) -> bool {
        KnownIndexes::cluster_contains_any(self.0.call.backend().node(), fingerprints).await
    }

    /// Returns the version and the time of the bucket's creation, which tell it from earlier buckets of its name.
    /// Both are 0 if it does not exist.
    pub async fn creation(self, mode: ReadMode) -> Result<(Version, u64), Error> {
        let call = self.0.call;
        let ask = |read| call.backend().request(call.client().id(), routed(call.groups(), mode, read), call.left_ms());
        let describe = requests::DescribeBucket { bucket: self.0.name.clone() };
        match describe.send(ask).await {
            Ok(info) => Ok((info.created_version, info.created_ms)),
            Err(error) if matches!(error.plain(), Error::BucketNotFound(_)) => Ok((Version(0), 0)),
            Err(error) => Err(error),
        }
    }
}
