//! The names that have had an identity. A certificate with such a name must not gain rights when its
//! identity is revoked, although it may look like that of a node.
//!
//! ```text
//! count u16 | count x hash u64 of certificates | count u16 | count x hash u64 of tokens, oldest first
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::BufMut;
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{Codec, Cursor, DecodeError};
use crate::error::Error;
use crate::system::{Identities, Identity};

/// The maximum number of names that certificates have or had. None of them is ever forgotten.
const CERTIFICATES_MAX: usize = 32_768;
/// How many names of tokens are remembered. Tokens come and go, and no certificate can use them.
const TOKENS_MAX: usize = 4_096;

/// The hashes of the names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct RevokedNames {
    certificates: BTreeSet<u64>,
    tokens: VecDeque<u64>,
}

impl RevokedNames {
    pub(super) fn is_empty(&self) -> bool {
        self.certificates.is_empty() && self.tokens.is_empty()
    }

    pub fn contains(&self, name: &str) -> bool {
        let hash = xxh3_64(name.as_bytes());
        self.certificates.contains(&hash) || self.tokens.contains(&hash)
    }

    pub(super) fn insert(&mut self, identity: &Identity) {
        let hash = xxh3_64(identity.name.as_bytes());
        self.tokens.retain(|other| *other != hash);
        if identity.token.is_none() {
            self.certificates.insert(hash);
            return;
        }
        self.tokens.push_back(hash);
        self.tokens.drain(..self.tokens.len().saturating_sub(TOKENS_MAX));
    }

    /// Refuses a new identity whose revocation could not be remembered. A revocation never fails
    /// for that reason.
    pub(super) fn check_room(&self, new: &Identity, existing: &Identities) -> Result<(), Error> {
        let needs_room = |identity: &Identity| {
            identity.token.is_none() && !self.certificates.contains(&xxh3_64(identity.name.as_bytes()))
        };
        let others = existing.iter().filter(|identity| identity.name != new.name && needs_room(identity));
        if needs_room(new) && self.certificates.len() + others.count() >= CERTIFICATES_MAX {
            return Err(Error::QuotaExceeded(format!(
                "certificates have had {CERTIFICATES_MAX} names, the maximum: use one of them again, or a token"
            )));
        }
        Ok(())
    }

    /// Adds the names of another cluster. Fails if the names of certificates do not fit.
    pub(super) fn merge(&mut self, other: &RevokedNames) -> Result<(), Error> {
        self.certificates.extend(other.certificates.iter().copied());
        let known: BTreeSet<u64> = self.tokens.iter().copied().collect();
        self.tokens.extend(other.tokens.iter().filter(|hash| !known.contains(hash)));
        self.tokens.drain(..self.tokens.len().saturating_sub(TOKENS_MAX));
        if self.certificates.len() > CERTIFICATES_MAX {
            return Err(Error::QuotaExceeded(format!(
                "with the revoked names of the backup, certificates would have had more than {CERTIFICATES_MAX} names"
            )));
        }
        Ok(())
    }

    /// Splits the names into parts that each fit into one write.
    pub(super) fn parts(&self) -> impl Iterator<Item = RevokedNames> {
        let certificates: Vec<u64> = self.certificates.iter().copied().collect();
        let part = |hashes: &[u64]| RevokedNames { certificates: hashes.iter().copied().collect(), ..Self::default() };
        let mut parts: Vec<_> = certificates.chunks(TOKENS_MAX).map(part).collect();
        parts.push(RevokedNames { tokens: self.tokens.clone(), ..Self::default() });
        parts.into_iter().filter(|part| !part.is_empty())
    }

    pub(super) fn remove(&mut self, name: &str) {
        let hash = xxh3_64(name.as_bytes());
        self.certificates.remove(&hash);
        self.tokens.retain(|other| *other != hash);
    }
}

impl Identities {
    /// Remembers the name of a user that is gone.
    pub(super) fn remember(&mut self, identity: &Identity) {
        Arc::make_mut(&mut self.revoked_names).insert(identity);
    }
}

impl Codec for RevokedNames {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u16_le(self.certificates.len() as u16);
        self.certificates.iter().for_each(|hash| out.put_u64_le(*hash));
        out.put_u16_le(self.tokens.len() as u16);
        self.tokens.iter().for_each(|hash| out.put_u64_le(*hash));
    }

    fn take(input: &mut Cursor, _: usize) -> Result<RevokedNames, DecodeError> {
        let certificates = (0..input.u16()?).map(|_| input.u64()).collect::<Result<_, _>>()?;
        let tokens = (0..input.u16()?).map(|_| input.u64()).collect::<Result<_, _>>()?;
        Ok(RevokedNames { certificates, tokens })
    }

    fn encoded_len(&self) -> usize {
        2 * size_of::<u16>() + size_of::<u64>() * (self.certificates.len() + self.tokens.len())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::format::FORMAT_WITH_BOUNDS;
    use crate::system::{Founder, Members};

    fn identity(name: &str, has_token: bool) -> Identity {
        let token = has_token.then_some([1; 32]);
        Identity { name: name.to_owned(), token, is_admin: true, grants: Vec::new(), created_ms: 0, expires_ms: None }
    }

    #[test]
    fn only_a_cluster_with_the_format_remembers_names() {
        let mut members = Members::bootstrap(&[Founder::numbered(1)]);
        for (format, is_remembered) in [(FORMAT_WITH_BOUNDS - 1, false), (FORMAT_WITH_BOUNDS, true)] {
            members.raise_format(format, members.changes());
            members.create_identity(&identity("root", true), false).unwrap();
            members.create_identity(&identity("plane", false), false).unwrap();
            members.revoke_identity("plane").unwrap();
            members.revoke_identity("n1").unwrap();
            assert_eq!(
                (members.has_or_had_identity("plane"), members.has_or_had_identity("n1")),
                (is_remembered, false)
            );
            assert_eq!(Members::decode(members.encode()).unwrap(), members);
        }
    }

    #[test]
    fn tokens_push_out_no_certificate_and_certificates_have_a_limit() {
        let mut revoked = RevokedNames::default();
        (0..CERTIFICATES_MAX).for_each(|number| revoked.insert(&identity(&format!("c{number}"), false)));
        (0..=TOKENS_MAX).for_each(|number| revoked.insert(&identity(&format!("t{number}"), true)));
        assert_eq!(["c0", "t0", "t1"].map(|name| revoked.contains(name)), [true, false, true]);
        let has_room = |name, has_token| revoked.check_room(&identity(name, has_token), &Identities::default()).is_ok();
        assert_eq!([has_room("new", false), has_room("c0", false), has_room("new", true)], [false, true, true]);
    }
}
