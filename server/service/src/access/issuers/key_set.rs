//! The public keys of an issuer, as a JSON Web Key Set (RFC 7517).

use drey_core::internal::sorted::IndirectSort;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::{Map, Value, json};

/// The most keys of an issuer. A token without a key id is tried with each of them.
const KEYS_MAX: usize = 32;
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

/// Returns the text that the cluster stores for a key set. It has only the public keys for signatures, in a fixed order.
pub(super) fn to_stored(set: &Value) -> Result<String, String> {
    let listed = set["keys"].as_array().ok_or("it is no JSON Web Key Set, because it has no list `keys`")?;
    let stored_part = |key: &Value| {
        let members = STORED_MEMBERS.into_iter().filter_map(|name| Some((name.to_owned(), key.get(name)?.clone())));
        Value::Object(members.collect::<Map<_, _>>())
    };
    let for_signatures = listed.iter().filter(|key| {
        key.get("use").is_none_or(|usage| usage == "sig")
            && key["key_ops"].as_array().is_none_or(|operations| operations.iter().any(|it| it == "verify"))
    });
    let mut keys: Vec<Value> = for_signatures.map(stored_part).filter(|key| Key::of(key).is_some()).collect();
    match keys.len() {
        0 => return Err("it has no public key of RSA, ECDSA or Ed25519 for signatures".to_owned()),
        count if count > KEYS_MAX => return Err(format!("it has {count} keys, and the maximum is {KEYS_MAX}")),
        _ => {}
    }
    keys.indirect_sort_by_key(Value::to_string);
    Ok(json!({ "keys": keys }).to_string())
}
