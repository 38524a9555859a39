//! Exchanges a token for a [`Login`], which expires: for etcd's API, and for the cookie of the dashboard.

use std::sync::{Arc, Mutex, PoisonError};

use drey_core::Error;
use drey_core::internal::access::User;
use drey_core::internal::sorted::SortedSet;
use drey_core::system::TokenHash;
use drey_core::wire::format::FORMAT_WITH_FORKS;
use drey_io::runtime;
use drey_tls::hash_token;
use drey_tls::internal::Login;

use super::AccessSettings;
use super::users::no_token;
use crate::{Backend, Call, audit};

/// The default of etcd's `--auth-token-ttl`.
const ETCD_LOGIN_MS: u64 = 300_000;
/// The length of a session of the dashboard.
const SESSION_MS: u64 = 3_600_000;
const ENDED_SESSIONS_MAX: usize = 4_096;

/// The sessions that were logged out of, in the order of their expiry.
static ENDED_SESSIONS: Mutex<SortedSet<(u64, TokenHash)>> = Mutex::new(SortedSet::new());

/// Returns whether somebody has logged out of a session in this process. `text` is the form in which it is sent.
pub(super) fn has_ended(login: &Login, text: &[u8]) -> bool {
    login.idle_ms == 0
        && ENDED_SESSIONS.lock().unwrap_or_else(PoisonError::into_inner).contains(&(login.expires_ms, hash_token(text)))
}

#[doc(hidden)]
impl<B: Backend> Call<B> {
    /// Returns what a client of etcd's API sends from now on in place of a token.
    pub fn issue_login(&self, token: String) -> Result<String, Error> {
        let user = self.check_login(&token)?;
        match self.login_ttl_ms().or(user.has_expiring_logins.then_some(ETCD_LOGIN_MS)) {
            Some(ttl_ms) => self.issue(&user, &token, ttl_ms, ttl_ms),
            None => Ok(token),
        }
    }

    /// Returns a session of the dashboard for a token. No use extends it.
    pub fn issue_session(&self, token: &str) -> Result<String, Error> {
        self.issue(&*self.check_login(token)?, token, self.login_ttl_ms().unwrap_or(SESSION_MS), 0)
    }

    /// Makes this node refuse the caller's session from now on. `session` is what the caller has shown.
    pub fn end_session(&self, session: &[u8]) {
        let Some(login) = Login::parse(session) else { return };
        if self.privileges().is_none_or(|it| it.user.secrets.iter().all(|secret| login.open(&secret.hash).is_none())) {
            return;
        }
        let mut ended = ENDED_SESSIONS.lock().unwrap_or_else(PoisonError::into_inner);
        ended.insert((login.expires_ms, hash_token(session)));
        if ended.len() > ENDED_SESSIONS_MAX {
            ended.pop_first();
        }
    }

    fn issue(&self, user: &User, token: &str, ttl_ms: u64, idle_ms: u64) -> Result<String, Error> {
        // An older member would refuse a login. An issuer's token has no stored secret to seal it, and expires anyway.
        if self.backend().access().format() < FORMAT_WITH_FORKS || user.secrets.is_empty() {
            return Ok(token.to_owned());
        }
        Login::issue(&user.name, token.as_bytes(), runtime::now().wall_ms.saturating_add(ttl_ms), idle_ms)
            .map_err(no_token)
    }

    fn login_ttl_ms(&self) -> Option<u64> {
        AccessSettings::of(self.client())?.login_ttl_ms
    }

    fn check_login(&self, token: &str) -> Result<Arc<User>, Error> {
        let rules = self.backend().access();
        let checked = self.caller().check_token(&rules, None, token.as_bytes());
        audit::login(self, None, &checked);
        checked
    }
}
