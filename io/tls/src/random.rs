//! Random bytes for secrets, keys and nonces.

use ring::rand::{SecureRandom, SystemRandom};

use crate::SecretError;

/// Returns bytes that nobody can predict.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], SecretError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| SecretError::NoRandomness)?;
    Ok(bytes)
}
