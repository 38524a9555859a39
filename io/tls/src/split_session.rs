//! Splits a session of the dashboard into two parts, neither of which is of use alone.
//!
//! A cookie is hidden from the scripts of the page, but browsers send it to every port of its host. The storage of a
//! page belongs to one port, but its scripts can read it. So the cookie has the encrypted session, and the page keeps
//! the key.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::{SecretError, generate_token, hash_token};

/// The two parts of a session.
pub struct SplitSession {
    /// The value of the cookie.
    pub cookie: String,
    /// The text that the page keeps.
    pub key: String,
}

/// Each key encrypts only one session, so all can use the same nonce.
fn cipher_of(key: &[u8]) -> (LessSafeKey, Nonce) {
    let key = UnboundKey::new(&CHACHA20_POLY1305, &hash_token(key)).expect("it has 32 bytes");
    (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
}

impl SplitSession {
    /// Encrypts a session with a new key.
    pub fn of(session: &str) -> Result<SplitSession, SecretError> {
        let key = generate_token()?;
        let (cipher, nonce) = cipher_of(key.as_bytes());
        let mut bytes = session.as_bytes().to_vec();
        cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes).expect("a session is short");
        Ok(SplitSession { cookie: URL_SAFE_NO_PAD.encode(bytes), key })
    }

    /// Returns the session, if the two parts belong together.
    pub fn join(cookie: &[u8], key: &[u8]) -> Option<Vec<u8>> {
        let (cipher, nonce) = cipher_of(key);
        let mut bytes = URL_SAFE_NO_PAD.decode(cookie).ok()?;
        Some(cipher.open_in_place(nonce, Aad::empty(), &mut bytes).ok()?.to_vec())
    }
}
