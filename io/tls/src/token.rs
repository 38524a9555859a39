//! Tokens: random text that identifies a client.

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;

use crate::random::random_bytes;
use crate::secret::SecretError;

/// The prefix of each generated token, by which tools find tokens in the wrong places.
const PREFIX: &str = "drey_";

/// Generates a random token of 256 bits.
pub fn generate_token() -> Result<String, SecretError> {
    Ok(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random_bytes::<32>()?)))
}

/// Derives the token that a password stands for. It takes some milliseconds and 19 MiB.
///
/// Stored hashes depend on these parameters, which are those that OWASP advises for Argon2id. The name and the
/// time of creation are the salt.
pub fn derive_token(password: &[u8], name: &str, created_ms: u64) -> String {
    let parameters = Params::new(19 << 10, 2, 1, None).expect("they are in range");
    let (salt, mut bytes) = ([&created_ms.to_le_bytes(), name.as_bytes()].concat(), [0; 32]);
    let hasher = Argon2::new(Algorithm::Argon2id, Version::V0x13, parameters);
    hasher.hash_password_into(password, &salt, &mut bytes).expect("the salt has 8 bytes, and the password is bounded");
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}

/// Returns whether a secret has the form of a generated token.
pub fn is_generated_token(secret: &[u8]) -> bool {
    secret
        .strip_prefix(PREFIX.as_bytes())
        .is_some_and(|rest| URL_SAFE_NO_PAD.decode(rest).is_ok_and(|it| it.len() == 32))
}

/// Returns the hash of a token, which the cluster stores. A fast hash is enough, because 256 random
/// bits cannot be guessed.
pub fn hash_token(token: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, token).as_ref());
    hash
}
