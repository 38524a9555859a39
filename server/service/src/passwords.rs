//! Logins with a name and a password.
//!
//! A slow hash turns the password into the identity's token, which then serves like any other. Each process
//! remembers the passwords that were right, and the addresses that knew them: these log in at once. All other
//! attempts of an address for an identity take turns, and only a wrong one uses its turn up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::rc::Rc;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drey_core::Error;
use drey_core::operation::Owner;
use drey_core::system::{Identity, TokenHash};
use drey_io::runtime;
use drey_tls::{derive_token, hash_token, is_generated_token};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};

use crate::{Backend, Call, audit};

const PASSWORD_BYTES_MAX: usize = 1_024;
/// The time between two guesses of an address, and the longest wait for a turn.
const TURN: Duration = Duration::from_millis(200);
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a waiting login checks whether another one of its address had the same password.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const KNOWN_ADDRESSES_MAX: usize = 4_096;
/// Further addresses share one queue for each identity.
const QUEUES_MAX: usize = 1_024;

static LOGINS: Mutex<Logins> = Mutex::new(Logins { known: BTreeMap::new(), next_turns: BTreeMap::new() });

struct Logins {
    known: BTreeMap<TokenHash, Known>,
    next_turns: BTreeMap<Queue, Instant>,
}

/// An identity, and the address that asks for it.
type Queue = (TokenHash, Option<IpAddr>);

/// A password that was right.
struct Known {
    token: String,
    /// A quick hash of the token and the password.
    digest: TokenHash,
    addresses: BTreeSet<IpAddr>,
}

/// A place in a queue. Dropping it gives the time back, unless it was a guess.
struct Turn {
    queue: Queue,
    at: Instant,
    is_guess: bool,
}

fn logins() -> MutexGuard<'static, Logins> {
    LOGINS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn digest(token: &str, password: &[u8]) -> TokenHash {
    hash_token(&[token.as_bytes(), password].concat())
}

/// A single host can have all addresses of an IPv6 network.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

impl Known {
    fn token_for(&self, password: &[u8]) -> Option<String> {
        (digest(&self.token, password) == self.digest).then(|| self.token.clone())
    }
}

impl Turn {
    fn take(identity: TokenHash, address: IpAddr, now: Instant) -> Turn {
        let turns = &mut logins().next_turns;
        if turns.len() >= QUEUES_MAX {
            turns.retain(|_, next| *next > now);
        }
        let has_room = turns.len() < QUEUES_MAX || turns.contains_key(&(identity, Some(address)));
        let queue = (identity, has_room.then_some(address));
        let next = turns.entry(queue).or_insert(now);
        let at = now.max(*next);
        *next = at + TURN;
        Turn { queue, at, is_guess: false }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(next) = logins().next_turns.get_mut(&self.queue).filter(|_| !self.is_guess) {
            *next = next.checked_sub(TURN).unwrap_or(*next);
        }
    }
}

impl<B: Backend> Call<B> {
    /// Returns the token for a new identity with a password.
    pub(crate) async fn token_of_password(
        &self,
        password: String,
        name: &str,
        created_ms: u64,
    ) -> Result<String, Error> {
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) || is_generated_token(password.as_bytes()) {
            return Err(Error::invalid(format!(
                "a password has 1 to {PASSWORD_BYTES_MAX} bytes, and is no token of drey"
            )));
        }
        self.derive(self.owner(), password.as_bytes(), name, created_ms).await
    }

    async fn derive(&self, owner: Owner, password: &[u8], name: &str, created_ms: u64) -> Result<String, Error> {
        let (password, name) = (password.to_vec(), name.to_owned());
        self.backend().node()?.compute(owner, move || derive_token(&password, &name, created_ms)).await
    }

    /// Returns the token of an identity if the secret is its password. None leaves it to the caller to try the
    /// secret as a token.
    #[doc(hidden)]
    pub async fn token_for(&self, name: &[u8], secret: &[u8]) -> Result<Option<String>, Error> {
        let rules = self.backend().access();
        let identities = rules.identities();
        let identity = str::from_utf8(name).ok().and_then(|name| identities.get(name));
        let Some(identity @ Identity { token: Some(hash), .. }) = identity else { return Ok(None) };
        if secret.len() > PASSWORD_BYTES_MAX
            || is_generated_token(secret)
            || identities.with_token(&hash_token(secret)).is_some()
        {
            return Ok(None);
        }
        let (address, began) = (network_of(self.caller().address().ip()), Instant::now());
        let at_once = || logins().known.get(hash).filter(|known| known.addresses.contains(&address))?.token_for(secret);
        if let Some(token) = at_once() {
            return Ok(Some(token));
        }
        let mut turn = Turn::take(*hash, address, began);
        while Instant::now() < turn.at {
            runtime::sleep(POLL_INTERVAL).await;
            if let Some(token) = at_once() {
                return Ok(Some(token));
            }
            if began.elapsed() > WAIT_MAX {
                return Err(Error::Overloaded("this address has sent too many wrong passwords".to_owned()));
            }
        }
        turn.is_guess = true;
        let remembered = logins().known.get(hash).map(|known| known.token_for(secret));
        let token = match remembered {
            Some(token) => token,
            None => Some(self.derive(Owner::ANONYMOUS, secret, &identity.name, identity.created_ms).await?),
        };
        let Some(token) = token.filter(|token| hash_token(token.as_bytes()) == *hash) else { return Ok(None) };
        turn.is_guess = false;
        let mut logins = logins();
        if !logins.known.contains_key(hash) {
            logins.known.retain(|hash, _| identities.with_token(hash).is_some());
        }
        let new = || Known { token: token.clone(), digest: digest(&token, secret), addresses: BTreeSet::new() };
        let addresses = &mut logins.known.entry(*hash).or_insert_with(new).addresses;
        if addresses.len() == KNOWN_ADDRESSES_MAX {
            addresses.pop_first();
        }
        addresses.insert(address);
        Ok(Some(token))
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
        checked.inspect_err(|error| audit::denied(self.caller(), &rules, "log in", error))?;
        let bearer = HeaderValue::try_from([b"Bearer ", token].concat())
            .map_err(|_| Error::invalid("no token has such bytes"))?;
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
    fn only_a_guess_delays_its_network() {
        let now = Instant::now();
        let take = |address: &str| Turn::take([1; 32], network_of(address.parse().unwrap()), now);
        drop(take("2001:db8::1"));
        let mut guess = take("2001:db8::2");
        assert_eq!(guess.at, now);
        guess.is_guess = true;
        drop(guess);
        assert_eq!([take("2001:db8::3").at, take("2001:db8:1::1").at], [now + TURN, now]);
    }
}
