//! The key pair with which a member proves who it is on a link without TLS.

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

/// The length of a signature.
pub const SIGNATURE_BYTES: usize = 64;

/// The public half of a [`MemberKey`].
pub type PublicKey = [u8; 32];

/// An Ed25519 key pair.
pub struct MemberKey(Ed25519KeyPair);

impl MemberKey {
    /// Returns the key pair that follows from a secret seed.
    pub fn from_seed(seed: &[u8; 32]) -> MemberKey {
        MemberKey(Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed"))
    }

    /// Returns the key that verifies its signatures.
    pub fn public(&self) -> PublicKey {
        self.0.public_key().as_ref().try_into().expect("a public key of Ed25519 has 32 bytes")
    }

    /// Returns its signature of a message.
    pub fn sign(&self, message: &[u8]) -> [u8; SIGNATURE_BYTES] {
        self.0.sign(message).as_ref().try_into().expect("a signature of Ed25519 has 64 bytes")
    }

    /// Returns whether the owner of `key` has signed the message.
    pub fn verify(key: &PublicKey, message: &[u8], signature: &[u8; SIGNATURE_BYTES]) -> bool {
        UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_ok()
    }
}
