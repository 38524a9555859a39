//! Turns the JSON Web Token of an issuer into a user.
//!
//! jsonwebtoken checks the signature, the issuer, the audience and the times. A node remembers the tokens that have
//! passed, so a further connection with one of them costs a hash, as any other token does.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use drey_core::system::TokenHash;
use drey_core::system::access::{CONSUL_BUCKET, ETCD_BUCKET, Home, Issuer, NAME_BYTES_MAX, Residence, User};
use drey_node::{AccessRules, runtime};
use drey_tls::hash_token;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, dangerous, decode, decode_header};
use serde::Deserialize;
use serde_json::Value;

use super::refresh::Refreshes;
use super::{claims, key_set, signatures};

pub(in crate::access) const UNKNOWN_KEY: &str = "no known key of its issuer has signed the token";
pub(in crate::access) const NOT_YET_VALID: &str = "the token is not valid yet";
const EXPIRED: &str = "the token has expired";
const WRONG_ALGORITHM: &str = "the token is not signed with RSA, ECDSA or Ed25519";
const WRONG_AUDIENCE: &str = "the token is for another audience";
const MALFORMED: &str = "the token is malformed, or lacks its audience or its expiry";
const NO_NAME: &str = "the token lacks the claim that names its holder";
const NO_RULE: &str = "no rule of its issuer matches the claims of the token: see `drey issuer allow`";

const TOKEN_BYTES_MAX: usize = 16 << 10;
/// The clock of an issuer may be so far ahead. A token's expiry gets no such allowance.
const CLOCK_SKEW_S: u64 = 60;
/// The most tokens that a node remembers. Beyond it, the node forgets all of them.
const KNOWN_MAX: usize = 8_192;

/// The tokens that have passed, each with the state of the issuer that it has passed for.
#[derive(Default)]
struct KnownTokens(Mutex<HashMap<TokenHash, Known>>);

struct Known {
    issuer: std::sync::Weak<Issuer>,
    user: Arc<User>,
    /// When it first passed.
    seen_ms: u64,
}

impl KnownTokens {
    fn locked(&self) -> MutexGuard<'_, HashMap<TokenHash, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn user_of(&self, hash: &TokenHash, rules: &AccessRules) -> Option<Arc<User>> {
        let all = self.locked();
        let known = all.get(hash)?;
        let is_unchanged = rules.identities().issuers().any(|it| std::ptr::eq(Arc::as_ptr(it), known.issuer.as_ptr()));
        is_unchanged.then(|| Arc::clone(&known.user))
    }

    fn insert(&self, hash: TokenHash, issuer: &Arc<Issuer>, user: &Arc<User>) {
        let mut all = self.locked();
        if all.len() >= KNOWN_MAX {
            all.clear();
        }
        let seen_ms = all.get(&hash).map_or_else(|| runtime::now().wall_ms, |known| known.seen_ms);
        all.insert(hash, Known { issuer: Arc::downgrade(issuer), user: Arc::clone(user), seen_ms });
    }
}

/// Returns the issuers that a token claims to be from. Nothing is verified yet.
pub(in crate::access) fn issuers_of(rules: &AccessRules, token: &[u8]) -> Vec<Arc<Issuer>> {
    #[derive(Deserialize)]
    struct Origin {
        iss: String,
    }
    if !rules.identities().has_issuers() || token.len() > TOKEN_BYTES_MAX {
        return Vec::new();
    }
    let Ok(Origin { iss }) = dangerous::insecure_decode_claims(token) else { return Vec::new() };
    rules.identities().issuers().filter(|issuer| issuer.url == iss).cloned().collect()
}

/// Returns the holder of a token, or why it is refused. None means that it is no token of any of the cluster's issuers.
pub(in crate::access) fn verify(rules: &AccessRules, token: &[u8]) -> Option<Result<Arc<User>, &'static str>> {
    if !rules.identities().has_issuers() || token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let unexpired = |user: Arc<User>| {
        if user.expires_ms.is_some_and(|at_ms| at_ms > runtime::now().wall_ms) { Ok(user) } else { Err(EXPIRED) }
    };
    let known = rules.state::<KnownTokens>();
    let hash = hash_token(token);
    if let Some(user) = known.user_of(&hash, rules) {
        return Some(unexpired(user));
    }
    // Several issuers can have the same URL, as clusters of Kubernetes have by default.
    let mut refusals = Vec::new();
    for issuer in issuers_of(rules, token) {
        match verified_claims(&issuer, token).and_then(|claims| user_for(&issuer, &claims)) {
            Ok(user) => {
                let user = Arc::new(user);
                known.insert(hash, &issuer, &user);
                return Some(unexpired(user));
            }
            Err(why) => refusals.push((issuer, why)),
        }
    }
    if let Some((_, why)) =
        refusals.iter().filter(|(_, why)| *why != UNKNOWN_KEY).max_by_key(|it| it.1 != WRONG_AUDIENCE)
    {
        return Some(Err(why));
    }
    refusals.iter().for_each(|(issuer, _)| rules.state::<Refreshes>().request(&issuer.name));
    (!refusals.is_empty()).then_some(Err(UNKNOWN_KEY))
}

/// Returns when a verified token was issued. For one that does not say, that is when this node first saw it.
pub(in crate::access) fn issued_ms(rules: &AccessRules, token: &[u8]) -> u64 {
    #[derive(Deserialize)]
    struct Issued {
        iat: f64,
    }
    let claimed_ms = dangerous::insecure_decode_claims(token).map(|Issued { iat }| (iat * 1_000.0) as u64);
    let seen_ms = rules.state::<KnownTokens>().locked().get(&hash_token(token)).map(|known| known.seen_ms);
    claimed_ms.unwrap_or(u64::MAX).min(seen_ms.unwrap_or_else(|| runtime::now().wall_ms))
}

/// The header can name a key or its address too (`jwk`, `jku`, `x5u`), which this ignores.
fn verified_claims(issuer: &Issuer, token: &[u8]) -> Result<Value, &'static str> {
    let header = decode_header(token).ok().filter(|it| signatures::is_accepted(it.alg)).ok_or(WRONG_ALGORITHM)?;
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&issuer.url]);
    validation.set_audience(&[&issuer.audience]);
    validation.set_required_spec_claims(&["exp", "iss", "aud"]);
    validation.validate_nbf = true;
    validation.leeway = CLOCK_SKEW_S;
    signatures::install();
    for key in key_set::parse(&issuer.keys).iter().filter(|key| key.fits(header.kid.as_deref(), header.alg)) {
        let error = match decode::<Value>(token, &key.key, &validation) {
            Ok(decoded) => return Ok(decoded.claims),
            Err(error) => error,
        };
        return Err(match error.kind() {
            ErrorKind::InvalidSignature => continue,
            ErrorKind::ExpiredSignature => EXPIRED,
            ErrorKind::ImmatureSignature => NOT_YET_VALID,
            ErrorKind::InvalidAudience => WRONG_AUDIENCE,
            _ => MALFORMED,
        });
    }
    Err(UNKNOWN_KEY)
}

/// The holder gets the roles of all rules that match, and the home of the first one that names a home, or else implies
/// one.
fn user_for(issuer: &Issuer, claims: &Value) -> Result<User, &'static str> {
    let subject = claims::find(claims, &issuer.name_claim).and_then(Value::as_str).filter(|it| !it.is_empty());
    let mut user = User::new(name_for(issuer, subject.ok_or(NO_NAME)?), issuer.created_ms);
    let rules: Vec<_> = issuer.rules.iter().filter(|rule| claims::all_hold(&rule.claims, claims)).collect();
    if rules.is_empty() {
        return Err(NO_RULE);
    }
    for rule in &rules {
        crate::access::users::add_roles(&mut user, &rule.roles);
        user.is_admin |= rule.is_admin;
    }
    // Nothing could keep a home that the grants imply when these change, because this user is not stored.
    let usual = || Home { etcd: ETCD_BUCKET.to_owned(), consul: CONSUL_BUCKET.to_owned(), redis: None };
    let mut by_precedence = rules.iter().filter(|rule| rule.is_home_chosen).chain(&rules);
    user.residence = Residence::Stored(by_precedence.find_map(|rule| rule.home.clone()).unwrap_or_else(usual));
    user.expires_ms = Some((claims["exp"].as_f64().ok_or(MALFORMED)? * 1_000.0) as u64);
    Ok(user)
}

/// Returns `ISSUER:SUBJECT`. A subject that does not fit into a name ends with a hash, so that no two are alike.
fn name_for(issuer: &Issuer, subject: &str) -> String {
    const DIGITS: usize = 32;
    let name = format!("{}:{subject}", issuer.name);
    if name.len() < NAME_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'~') {
        return name;
    }
    let beginning: String = name.chars().filter(char::is_ascii_graphic).take(NAME_BYTES_MAX - DIGITS - 1).collect();
    format!("{beginning}~{}", &crate::access::passwords::sha256_text(name.as_bytes())[..DIGITS])
}
