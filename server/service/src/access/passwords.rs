//! Logins with a name and a password.
//!
//! A slow hash turns the password into one of the user's tokens, which then serves like any other. Each node remembers
//! the passwords that were right, so that further logins are quick. All attempts of an address for a user take turns,
//! and a wrong one delays the next. A right password must wait for its turn too, or its quick reply would give it away.
//! A wrong password that the address has sent before is no new guess, so it is refused at once and delays nobody.
//! A name that no user has is treated in the same way, so that the time of a refusal does not tell which names exist.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drey_core::Error;
use drey_core::operation::Owner;
use drey_core::system::TokenHash;
use drey_core::system::access::{SecretKind, User};
use drey_node::node::program_state::state_of;
use drey_node::runtime;
use drey_tls::{derive_token, hash_token, is_generated_token};
use futures_lite::future;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use tokio::sync::Semaphore;

use super::issuers::verification::issuers_of;
use crate::{Call, audit};

pub(super) const PASSWORD_BYTES_MAX: usize = 1_024;
/// The time between two guesses of an address, and the longest wait behind wrong ones.
const TURN: Duration = Duration::from_millis(200);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Further addresses share one queue for each user.
const QUEUES_MAX: usize = 1_024;
/// How many wrong passwords a node remembers.
const WRONG_MAX: usize = 8_192;
/// A node hashes at most so many passwords at once, and one for so much of its memory budget. Each takes 19 MiB.
const HASHES_MAX: usize = 4;
const BUDGET_BYTES_PER_HASH: u64 = 256 << 20;

#[derive(Default)]
struct Logins {
    /// The passwords that were right, by the hashes of their tokens.
    known: BTreeMap<TokenHash, Known>,
    /// Its size after the removed ones were last dropped.
    known_before: usize,
    queues: BTreeMap<(Owner, Option<IpAddr>), Arc<Queue>>,
    /// The [digests](guess_of) of the wrong passwords, and the same in the order of their arrival.
    wrong: HashSet<TokenHash>,
    oldest_wrong: VecDeque<TokenHash>,
}

/// The attempts of an address for a user.
struct Queue {
    /// A fair lock around the time of the next turn.
    next_turn: tokio::sync::Mutex<Instant>,
    wrong_guesses: AtomicU64,
}

/// The places for slow hashes. After a restart, all programs log in at once, and wait here in order.
struct Hashers(Semaphore);

impl Default for Hashers {
    fn default() -> Hashers {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let affordable = (drey_node::memory_budget() / BUDGET_BYTES_PER_HASH) as usize;
        Hashers(Semaphore::new(cores.min(affordable).clamp(1, HASHES_MAX)))
    }
}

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

/// Returns a digest of an attempt. It changes with the user's secrets, after which the same password may be right.
fn guess_of(user: &User, address: IpAddr, password: &[u8]) -> TokenHash {
    let secrets: Vec<u8> = user.secrets.iter().flat_map(|secret| secret.hash).collect();
    let origin = format!("{} {}", user.owner.number(), network_of(address));
    hash_token([hash_token(&secrets), hash_token(origin.as_bytes()), hash_token(password)].as_flattened())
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
    fn queue(&mut self, user: Owner, address: IpAddr) -> Arc<Queue> {
        let now = Instant::now();
        if self.queues.len() >= QUEUES_MAX {
            self.queues.retain(|_, queue| {
                Arc::strong_count(queue) > 1 || queue.next_turn.try_lock().is_ok_and(|next| *next > now)
            });
        }
        let network = network_of(address);
        let has_room = self.queues.len() < QUEUES_MAX || self.queues.contains_key(&(user, Some(network)));
        let new = || Arc::new(Queue { next_turn: now.into(), wrong_guesses: AtomicU64::new(0) });
        Arc::clone(self.queues.entry((user, has_room.then_some(network))).or_insert_with(new))
    }

    fn remember_wrong(&mut self, guess: TokenHash) {
        if self.wrong.insert(guess) {
            self.oldest_wrong.push_back(guess);
        }
        if self.oldest_wrong.len() > WRONG_MAX
            && let Some(oldest) = self.oldest_wrong.pop_front()
        {
            self.wrong.remove(&oldest);
        }
    }

    fn token_for(&self, user: &User, password: &[u8]) -> Option<String> {
        let mut known = user.secrets.iter().filter_map(|secret| self.known.get(&secret.hash));
        known.find(|known| digest(&known.token, password) == known.digest).map(|known| known.token.clone())
    }
}

impl Call {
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
        self.backend().node().compute(payer, move || derive_token(&password, &name, created_ms)).await
    }

    /// Returns the token of an identity if the secret is its password. None leaves it to the caller to try the
    /// secret as a token.
    pub async fn token_for(&self, name: &[u8], secret: &[u8]) -> Result<Option<String>, Error> {
        let rules = self.backend().access();
        let identities = rules.identities();
        if !issuers_of(&rules, secret).is_empty() {
            Box::pin(self.await_key_of(secret)).await;
            return Ok(None);
        }
        let name = String::from_utf8_lossy(name);
        let user = &identities.user(&name).cloned().unwrap_or_else(|| User::new(name.into_owned(), 0).into());
        if user.secrets.iter().any(|secret| secret.kind == SecretKind::AnyPassword) {
            return Ok(Some(token_without_password(user)));
        }
        if secret.len() > PASSWORD_BYTES_MAX
            || is_generated_token(secret)
            || identities.holder_of(&hash_token(secret)).is_some()
        {
            return Ok(None);
        }
        let logins = state_of::<Mutex<Logins>>(self.backend().node());
        let address = self.caller().address().ip();
        let guess = guess_of(user, address, secret);
        let is_repeated = || locked(&logins).wrong.contains(&guess);
        if is_repeated() {
            return Ok(None);
        }
        let _waiting = self.caller().begin_login();
        let queue = locked(&logins).queue(user.owner, address);
        let too_late = async {
            // An attempt that only waits for the slow hashes of right passwords has no time limit here.
            let wrong_guesses = queue.wrong_guesses.load(Relaxed);
            runtime::sleep(WAIT_MAX).await;
            while queue.wrong_guesses.load(Relaxed) == wrong_guesses {
                runtime::sleep(TURN).await;
            }
            Err(Error::Overloaded("this address has sent too many wrong passwords".to_owned()))
        };
        let mut next_turn = future::or(async { Ok(queue.next_turn.lock().await) }, too_late).await?;
        if is_repeated() {
            return Ok(None);
        }
        if let Some(wait) = next_turn.checked_duration_since(Instant::now()) {
            runtime::sleep(wait).await;
        }
        // It counts as a guess until it has proved right, because its sender may leave at any time.
        let turn = std::mem::replace(&mut *next_turn, Instant::now() + TURN);
        let token = self.try_password(&logins, user, secret).await?;
        if token.is_some() {
            *next_turn = turn;
        } else {
            queue.wrong_guesses.fetch_add(1, Relaxed);
            locked(&logins).remember_wrong(guess);
            // Only the passwords of users need a slow hash.
            runtime::sleep(next_turn.saturating_duration_since(Instant::now())).await;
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
            let hashers = state_of::<Hashers>(self.backend().node());
            let place = hashers.0.acquire().await;
            let token = self.derive(user.owner, input, user).await?;
            drop(place);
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
    pub async fn with_basic_login(&self, headers: &HeaderMap) -> Result<Option<Call>, Error> {
        let shown = headers.get(AUTHORIZATION).filter(|_| self.has_identities());
        let Some(login) = shown.and_then(|shown| basic(shown.as_bytes())) else { return Ok(None) };
        let mut words = login.splitn(2, |byte| *byte == b':');
        let (name, secret) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        // A connection that has logged in with this header is not guessing, so it does not wait for a turn again.
        let known = self.caller().0.token_of_password.take();
        let token = match known {
            Some(token) if self.caller().check_token(&self.backend().access(), Some(name), &token).is_ok() => token,
            _ => Box::pin(self.token_for(name, secret)).await?.map_or_else(|| secret.to_vec(), String::into_bytes),
        };
        let token = token.as_slice();
        let checked = self.caller().check_token(&self.backend().access(), Some(name), token);
        self.caller().0.token_of_password.replace(checked.is_ok().then(|| token.to_vec()));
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
