//! Exchanges a token for a [`Login`], which expires: for etcd's API, and for the sessions of the dashboard. The cluster
//! stores only the sessions that were logged out of.

use std::sync::Arc;

use drey_core::Error;
use drey_core::format::FORMAT_WITH_FORKS;
use drey_core::system::access::{Logouts, Record, RecordName, Session, User};
use drey_node::{AccessRules, runtime};
use drey_tls::{Login, hash_token, random_bytes};

use super::AccessSettings;
use super::users::no_token;
use crate::{Call, Caller, audit};

/// The default of etcd's `--auth-token-ttl`.
const ETCD_LOGIN_MS: u64 = 300_000;
/// The length of a session of the dashboard.
const SESSION_MS: u64 = 3_600_000;
/// The most users with logouts that have not expired. Their records must leave room for those of administrators.
const USERS_WITH_LOGOUTS_MAX: usize = 4_096;
/// The most expired records that one logout removes.
const REMOVED_MAX: usize = 64;
/// An issuer's token has no stored secret that could seal it. Its session is this prefix, a random number, a dot and
/// the token, so that a logout does not end the token itself.
const ISSUER_SESSION_PREFIX: &str = "drey_session_";

/// Returns the issuer's token in a session.
pub(super) fn token_in_session(shown: &[u8]) -> Option<&[u8]> {
    shown.strip_prefix(ISSUER_SESSION_PREFIX.as_bytes())?.splitn(2, |byte| *byte == b'.').nth(1)
}

/// Returns the [`Session::id`] of the text in which a session is sent.
pub(super) fn session_id(shown: &[u8]) -> u64 {
    u64::from_le_bytes(*hash_token(shown).first_chunk().expect("a hash has more than eight bytes"))
}

impl Caller {
    /// Returns whether the request has shown a session of the dashboard, valid or not.
    pub fn has_session(&self) -> bool {
        self.0.session_id.is_some()
    }

    fn session(&self, user: &User) -> Option<Session> {
        let of_login = self.0.login.as_ref().map(|(login, _)| login.expires_ms);
        Some(Session { id: self.0.session_id?, expires_ms: of_login.or(user.expires_ms)? })
    }

    /// Returns whether the caller has shown a session that its user has logged out of.
    pub(super) fn has_logged_out(&self, rules: &AccessRules, user: &User) -> bool {
        let logouts = rules.identities().logouts_of(&user.name);
        self.session(user).zip(logouts).is_some_and(|(session, logouts)| logouts.contains(session))
    }
}

impl Call {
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
        let user = self.check_login(token)?;
        if user.secrets.is_empty() {
            let number = u64::from_le_bytes(random_bytes().map_err(no_token)?);
            return Ok(format!("{ISSUER_SESSION_PREFIX}{number:x}.{token}"));
        }
        self.issue(&user, token, self.login_ttl_ms().unwrap_or(SESSION_MS), 0)
    }

    /// Makes all nodes refuse the caller's session from now on, if it has a valid one.
    pub async fn end_session(&self) -> Result<(), Error> {
        // This fails while the node cannot tell whether the session is valid.
        self.permissions()?;
        let Some(privileges) = self.privileges() else { return Ok(()) };
        let Some(session) = self.caller().session(&privileges.user) else { return Ok(()) };
        let name = &privileges.user.name;
        let administration = self.administration_of_own_session();
        let stored = administration.change_access("log out", async |identities, change| {
            let now_ms = runtime::now().wall_ms;
            let expired = identities.logouts().filter(|other| other.expires_ms() <= now_ms && other.user != *name);
            for other in expired.take(REMOVED_MAX) {
                change.remove(identities, RecordName::Logouts(other.user.clone()));
            }
            let former = identities.logouts_of(name);
            if former.is_none() && change.is_empty() && identities.logouts().len() >= USERS_WITH_LOGOUTS_MAX {
                return Err(Error::QuotaExceeded(format!(
                    "the cluster remembers the logouts of at most {USERS_WITH_LOGOUTS_MAX} users, until their sessions \
                     expire"
                )));
            }
            let mut logouts = former.map_or_else(|| Logouts::new(name.clone()), |former| Logouts::clone(former));
            logouts.add(session);
            change.put(identities, Record::Logouts(logouts.into()));
            Ok(())
        });
        stored.await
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
