//! The public keys of an issuer, as a JSON Web Key Set (RFC 7517).

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drey_tls::hash_token;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use serde_json::{Map, Value};

use super::signatures::without_leading_zeros;

/// The most keys of an issuer. A token without a key id is tried with each of them.
pub(super) const KEYS_MAX: usize = 32;
/// The longest key in its stored form. One of RSA with 8,192 bits takes 1,400 bytes.
const KEY_BYTES_MAX: usize = 2_048;
/// The sizes of a modulus that ring accepts.
const RSA_BYTES: RangeInclusive<usize> = 256..=1_024;
const RSA_ALGORITHMS: [Algorithm; 6] =
    [Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::PS256, Algorithm::PS384, Algorithm::PS512];
/// The members of a key that are stored. Certificate chains are large, and a private part must not be replicated.
const STORED_MEMBERS: [&str; 8] = ["alg", "crv", "e", "kid", "kty", "n", "x", "y"];

/// A key that can verify tokens.
pub(super) struct Key {
    pub id: Option<String>,
    /// The only algorithm that the issuer uses it with.
    algorithm: Option<String>,
    pub key: DecodingKey,
}

impl Key {
    fn of(members: &Value) -> Option<Key> {
        let key = DecodingKey::from_jwk(&serde_json::from_value::<Jwk>(members.clone()).ok()?).ok()?;
        let text = |name: &str| members[name].as_str().map(str::to_owned);
        (key.family() != AlgorithmFamily::Hmac).then(|| Key { id: text("kid"), algorithm: text("alg"), key })
    }

    /// Returns whether the key may have signed a token with this key id and algorithm.
    pub(super) fn fits(&self, id: Option<&str>, algorithm: Algorithm) -> bool {
        let has_other_id = self.id.as_deref().zip(id).is_some_and(|(own, named)| own != named);
        !has_other_id
            && self.key.family() == algorithm.family()
            && self.algorithm.as_ref().is_none_or(|own| own.parse::<Algorithm>().is_ok_and(|own| own == algorithm))
    }
}

/// Returns the keys of a stored key set.
pub(super) fn parse(stored: &str) -> Vec<Key> {
    let set: Value = serde_json::from_str(stored).unwrap_or_default();
    set["keys"].as_array().into_iter().flatten().filter_map(Key::of).collect()
}

/// The keys that an issuer publishes.
pub(super) struct Published {
    /// The public parts of the keys that can verify a token, in a fixed order.
    pub keys: Vec<Value>,
    /// Why tokens of the issuer may be refused although their keys are published.
    pub flaw: Option<String>,
}

impl Published {
    /// Fails if the document is no key set. A key set without keys is valid.
    pub(super) fn of(set: &Value) -> Result<Published, String> {
        let listed = set["keys"].as_array().ok_or("it is no JSON Web Key Set, because it has no list `keys`")?;
        let stored_part = |key: &Value| {
            let members = STORED_MEMBERS.into_iter().filter_map(|name| Some((name.to_owned(), key.get(name)?.clone())));
            Value::Object(members.collect::<Map<_, _>>())
        };
        let for_signatures = listed.iter().filter(|key| {
            key.get("use").is_none_or(|usage| usage == "sig")
                && key["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|it| it == "verify"))
        });
        let mut keys: Vec<Value> = for_signatures.map(stored_part).filter(can_verify).collect();
        keys.sort_by_key(Value::to_string);
        keys.dedup();
        let flaw = match keys.len() {
            0 if !listed.is_empty() => Some(NO_USABLE_KEY.to_owned()),
            count if count > KEYS_MAX => Some(format!("it has {count} keys, and the maximum is {KEYS_MAX}")),
            _ => None,
        };
        Ok(Published { keys, flaw })
    }
}

pub(super) const NO_USABLE_KEY: &str =
    "it has no public key for signatures with RSA of 2,048 to 8,192 bits, ES256, ES384 or Ed25519";

/// Returns whether a key fits any of the algorithms that drey accepts.
fn can_verify(members: &Value) -> bool {
    let Some(key) = Key::of(members) else { return false };
    let algorithms: &[Algorithm] = match (key.key.kind(), members["crv"].as_str()) {
        (DecodingKeyKind::RsaModulusExponent { n, .. }, _) if RSA_BYTES.contains(&without_leading_zeros(n).len()) => {
            &RSA_ALGORITHMS
        }
        (DecodingKeyKind::SecretOrDer(point), Some("P-256")) if point.len() == 65 => &[Algorithm::ES256],
        (DecodingKeyKind::SecretOrDer(point), Some("P-384")) if point.len() == 97 => &[Algorithm::ES384],
        (DecodingKeyKind::SecretOrDer(point), Some("Ed25519")) if point.len() == 32 => &[Algorithm::EdDSA],
        _ => &[],
    };
    members.to_string().len() <= KEY_BYTES_MAX && algorithms.iter().any(|algorithm| key.fits(None, *algorithm))
}

/// Returns a short name for the public key itself, which does not change with its id.
pub(super) fn fingerprint(members: &Value) -> String {
    let key = Key::of(members);
    let material = match key.as_ref().map(|key| key.key.kind()) {
        Some(DecodingKeyKind::RsaModulusExponent { n, .. }) => without_leading_zeros(n),
        Some(DecodingKeyKind::SecretOrDer(point)) => point,
        None => &[],
    };
    URL_SAFE_NO_PAD.encode(&hash_token(material)[..12])
}
