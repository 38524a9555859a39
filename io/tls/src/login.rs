//! Login tokens, which stand for a token for a limited time.
//!
//! ```text
//! drey_login_ | base64 of: expires ms u64 | idle ms u64 | nonce | name length u8 | name | the sealed token
//! ```
//! The key is derived from the stored hash of the token. So each node can check a login without further state, and the
//! login ends with its token. Its holder cannot recover the token, and a reader of the stored hash cannot forge a
//! login.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::{SecretError, hash_token};

const PREFIX: &str = "drey_login_";

/// A login token. Its fields can be trusted once [`Login::open`] has succeeded.
#[derive(Debug)]
pub struct Login {
    /// The name of its user.
    pub name: String,
    /// The time from which on it is refused.
    pub expires_ms: u64,
    /// On a connection that has used it, it stays valid for so long after each call.
    pub idle_ms: u64,
    nonce: [u8; NONCE_LEN],
    sealed: Vec<u8>,
}

fn key_of(hash: &[u8; 32]) -> LessSafeKey {
    let key = hash_token(&[PREFIX.as_bytes(), hash].concat());
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).expect("it has 32 bytes"))
}

impl Login {
    /// Returns the text of a new login. The name has at most 255 bytes.
    pub fn issue(name: &str, token: &[u8], expires_ms: u64, idle_ms: u64) -> Result<String, SecretError> {
        let nonce = crate::random::random_bytes::<NONCE_LEN>()?;
        let mut login = Login { name: name.to_owned(), expires_ms, idle_ms, nonce, sealed: token.to_vec() };
        let header = login.header();
        key_of(&hash_token(token))
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(&header), &mut login.sealed)
            .expect("a token is short");
        Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([header, login.sealed].concat())))
    }

    /// Returns None for any other token.
    pub fn parse(text: &[u8]) -> Option<Login> {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX.as_bytes())?).ok()?;
        let (expires_ms, rest) = bytes.split_first_chunk()?;
        let (idle_ms, rest) = rest.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first()?;
        let (name, sealed) = rest.split_at_checked(usize::from(*length))?;
        Some(Login {
            name: String::from_utf8(name.to_vec()).ok()?,
            expires_ms: u64::from_le_bytes(*expires_ms),
            idle_ms: u64::from_le_bytes(*idle_ms),
            nonce: *nonce,
            sealed: sealed.to_vec(),
        })
    }

    /// Returns the token, if the login stands for the one with this hash.
    pub fn open(&self, hash: &[u8; 32]) -> Option<Vec<u8>> {
        let mut bytes = self.sealed.clone();
        let nonce = Nonce::assume_unique_for_key(self.nonce);
        let token = key_of(hash).open_in_place(nonce, Aad::from(self.header()), &mut bytes).ok()?;
        (hash_token(token) == *hash).then(|| token.to_vec())
    }

    fn header(&self) -> Vec<u8> {
        let times = [self.expires_ms, self.idle_ms].map(u64::to_le_bytes);
        [times.as_flattened(), &self.nonce, &[self.name.len() as u8], self.name.as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_opens_only_unchanged_and_with_its_token() {
        let text = Login::issue("app", b"secret", 7, 0).expect("there is randomness");
        let login = Login::parse(text.as_bytes()).expect("it is a login");
        assert_eq!(login.open(&hash_token(b"secret")), Some(b"secret".to_vec()));
        assert_eq!(login.open(&hash_token(b"other")), None);
        assert_eq!(Login { expires_ms: 8, ..login }.open(&hash_token(b"secret")), None);
    }
}
