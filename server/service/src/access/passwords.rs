//! Logins with a name and a password.
//!
//! A slow hash turns the password into one of the user's tokens, which then serves like any other. Each node remembers
//! the passwords that were right, so that further logins are quick. All attempts of an address for a user take turns,
//! and a wrong one delays the next. A right password must wait for its turn too, or its quick reply would give it away.

use std::net::{IpAddr, Ipv6Addr};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drey_core::Error;
use drey_core::internal::access::{SecretKind, User};
use drey_core::internal::sorted::SortedMap;
use drey_core::operation::Owner;
use drey_core::system::TokenHash;
use drey_io::internal::state_of;
use drey_io::runtime;
use drey_tls::{derive_token, hash_token, is_generated_token};
use futures_lite::future;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};

use crate::{Backend, Call, audit};

pub(super) const PASSWORD_BYTES_MAX: usize = 1_024;
/// The time between two guesses of an address, and the longest wait for a turn.
const TURN: Duration = Duration::from_millis(200);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Further addresses share one queue for each user.
const QUEUES_MAX: usize = 1_024;

#[derive(Default)]
struct Logins {
    /// The passwords that were right, by the hashes of their tokens.
    known: SortedMap<TokenHash, Known>,
    /// Its size after the removed ones were last dropped.
    known_before: usize,
    queues: SortedMap<(Owner, Option<IpAddr>), Queue>,
}

/// A fair lock around the time of the next turn.
type Queue = Arc<tokio::sync::Mutex<Instant>>;

struct Known {
    token: String,
    /// A quick hash of the token and the password.
    digest: TokenHash,
}

fn locked(logins: &Mutex<Logins>) -> MutexGuard<'_, Logins> {
    logins.lock().unwrap_or_else(PoisonError::into_inner)
}

fn digest(token: &str, password: &[u8]) -> TokenHash {
    hash_token(&[token.as_bytes(), password].concat())
}

/// Returns the SHA-256 in hexadecimal, as Redis stores a password.
pub(super) fn sha256_text(bytes: &[u8]) -> String {
    hash_token(bytes).map(|byte| format!("{byte:02x}")).concat()
}

/// Returns the token for [`SecretKind::AnyPassword`].
pub(super) fn token_without_password(user: &User) -> String {
    format!("nopass-{}", user.owner.number())
}

/// A single host can have all addresses of an IPv6 network.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

impl Logins {
    fn queue(&mut self, user: Owner, address: IpAddr) -> Queue {
        let now = Instant::now();
        if self.queues.len() >= QUEUES_MAX {
            self.queues
                .retain(|_, queue| Arc::strong_count(queue) > 1 || queue.try_lock().is_ok_and(|next| *next > now));
        }
        let network = network_of(address);
        let has_room = self.queues.len() < QUEUES_MAX || self.queues.contains_key(&(user, Some(network)));
        Arc::clone(self.queues.entry((user, has_room.then_some(network))).or_insert_with(|| Arc::new(now.into())))
    }

    fn token_for(&self, user: &User, password: &[u8]) -> Option<String> {
        let mut known = user.secrets.iter().filter_map(|secret| self.known.get(&secret.hash));
        known.find(|known| digest(&known.token, password) == known.digest).map(|known| known.token.clone())
    }
}

impl<B: Backend> Call<B> {
    /// Returns the token for a new password of a user.
    pub(super) async fn token_of_password(&self, password: &str, user: &User) -> Result<String, Error> {
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) || is_generated_token(password.as_bytes()) {
            return Err(Error::invalid(format!(
                "a password has 1 to {PASSWORD_BYTES_MAX} bytes, and is no token of drey"
            )));
        }
        self.derive(self.owner(), password.into(), user).await
    }

    pub(super) async fn derive(&self, payer: Owner, password: Vec<u8>, user: &User) -> Result<String, Error> {
        let name = user.name.clone();
        let created_ms = user.created_ms;
        self.backend().node()?.compute(payer, move || derive_token(&password, &name, created_ms)).await
    }

    /// Returns the token of an identity if the secret is its password. None leaves it to the caller to try the
    /// secret as a token.
    #[doc(hidden)]
    pub async fn token_for(&self, name: &[u8], secret: &[u8]) -> Result<Option<String>, Error> {
        let rules = self.backend().access();
        let identities = rules.identities();
        let Some(user) = str::from_utf8(name).ok().and_then(|name| identities.user(name)) else { return Ok(None) };
        if user.secrets.iter().any(|secret| secret.kind == SecretKind::AnyPassword) {
            return Ok(Some(token_without_password(user)));
        }
        if secret.len() > PASSWORD_BYTES_MAX
            || is_generated_token(secret)
            || identities.holder_of(&hash_token(secret)).is_some()
        {
            return Ok(None);
        }
        let logins = state_of::<Mutex<Logins>>(self.backend().node()?);
        let queue = locked(&logins).queue(user.owner, self.caller().address().ip());
        let too_late = async {
            runtime::sleep(WAIT_MAX).await;
            Err(Error::Overloaded("this address has sent too many wrong passwords".to_owned()))
        };
        let mut next_turn = future::or(async { Ok(queue.lock().await) }, too_late).await?;
        if let Some(wait) = next_turn.checked_duration_since(Instant::now()) {
            runtime::sleep(wait).await;
        }
        // It counts as a guess until it has proved right, because its sender may leave at any time.
        let turn = std::mem::replace(&mut *next_turn, Instant::now() + TURN);
        let token = self.try_password(&logins, user, secret).await?;
        if token.is_some() {
            *next_turn = turn;
        }
        Ok(token)
    }

    async fn try_password(
        &self,
        logins: &Mutex<Logins>,
        user: &User,
        password: &[u8],
    ) -> Result<Option<String>, Error> {
        let unknown: Vec<_> = {
            let logins = locked(logins);
            if let Some(token) = logins.token_for(user, password) {
                return Ok(Some(token));
            }
            user.secrets.iter().filter(|secret| !logins.known.contains_key(&secret.hash)).collect()
        };
        for (kind, input) in
            [(SecretKind::Plain, password.to_vec()), (SecretKind::Sha256, sha256_text(password).into())]
        {
            if unknown.iter().all(|secret| secret.kind != kind) {
                continue;
            }
            let token = self.derive(Owner::ANONYMOUS, input, user).await?;
            let hash = hash_token(token.as_bytes());
            if unknown.iter().any(|secret| secret.hash == hash && secret.kind == kind) {
                let mut logins = locked(logins);
                if logins.known.len() > 2 * logins.known_before {
                    let rules = self.backend().access();
                    logins.known.retain(|hash, _| rules.identities().holder_of(hash).is_some());
                    logins.known_before = logins.known.len();
                }
                logins.known.insert(hash, Known { token: token.clone(), digest: digest(&token, password) });
                return Ok(Some(token));
            }
        }
        Ok(None)
    }

    /// Returns the same call for the user that HTTP's `Basic` names, if the request has such a header.
    #[doc(hidden)]
    pub async fn with_basic_login(&self, headers: &HeaderMap) -> Result<Option<Call<B>>, Error> {
        let shown = headers.get(AUTHORIZATION).filter(|_| self.has_identities());
        let Some(login) = shown.and_then(|shown| basic(shown.as_bytes())) else { return Ok(None) };
        let mut words = login.splitn(2, |byte| *byte == b':');
        let (name, secret) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let token = Box::pin(self.token_for(name, secret)).await?;
        let token = token.as_ref().map_or(secret, |token| token.as_bytes());
        let rules = self.backend().access();
        let checked = self.caller().check_token(&rules, Some(name), token);
        let bearer = HeaderValue::try_from([b"Bearer ", token].concat());
        // Each request repeats the login of its connection.
        if checked.is_err() || !bearer.as_ref().is_ok_and(|bearer| self.caller().has_shown(bearer)) {
            audit::login(self, Some(name), &checked);
        }
        let bearer = checked.and(bearer.map_err(|_| Error::invalid("no token has such bytes")))?;
        let caller = self.caller().of_request(&HeaderMap::from_iter([(AUTHORIZATION, bearer)]));
        Ok(Some(Call::new(self.backend().clone(), Rc::clone(self.client()), caller, self.protocol)))
    }
}

fn basic(header: &[u8]) -> Option<Vec<u8>> {
    let (_, login) =
        header.split_at_checked(b"basic ".len()).filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"basic "))?;
    STANDARD.decode(login.trim_ascii()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_a_network_share_a_queue() {
        let mut logins = Logins::default();
        let addresses = ["2001:db8::1", "2001:db8::2", "2001:db8:1::1"];
        let [one, same, other] = addresses.map(|address| logins.queue(Owner::ANONYMOUS, address.parse().unwrap()));
        assert!(Arc::ptr_eq(&one, &same) && !Arc::ptr_eq(&one, &other));
    }
}
