//! Determines the rights of a caller from its credentials.
//!
//! A token decides whenever there is one, so a call never has more rights than its token. Without a token, the cluster
//! secret and the certificate of a member give all rights, and another certificate gives those of its identity.

use std::rc::Rc;

use drey_node::{AccessRules, Proof};
use drey_tls::hash_token;

use super::caller::Caller;
use super::issuers::verification::{self, NOT_YET_VALID};
use super::principal::Principal;

/// The rights of a caller.
#[derive(Clone)]
pub(super) enum Rights {
    /// Everything.
    All,
    /// Everything except changes of the cluster.
    Buckets,
    /// Those of its identity.
    Identity(Rc<Principal>),
    /// The state of the node, which members and operators ask for when there is no majority. Whether
    /// there are more is not known yet.
    Status,
    /// None, for this reason.
    None(&'static str),
}

const NO_CERTIFICATE: &str = "this node serves only clients with a certificate: use --tls-cert and --tls-key";
const NO_TOKEN: &str = "this cluster serves only clients that show who they are: use a token, such as the one that \
                        `drey token create` prints";
const UNKNOWN_TOKEN: &str = "the token is unknown or revoked";
const UNKNOWN_NAME: &str = "the name in the certificate has no rights here: `drey token create NAME --certificate` gives \
                            it some";
const EXPIRED: &str = "the token has expired";
const LOGGED_OUT: &str = "the user has logged out of this session";
const UNKNOWN_SERVER: &str = "the certificate is that of a server, and has no rights here: `drey admit NAME` gives it \
                              those of a member, and `drey token create NAME --certificate` those of a client";
const DISABLED: &str = "the identity is disabled";
const REVOKED_CERTIFICATE: &str = "the certificate is revoked";
pub(super) const ONLY_REDIS: &str =
    "the identity has rules for the commands of Redis, so it can use only that protocol";
pub(super) const NOT_KNOWN_YET: &str = "it does not know yet who may use the cluster, and learns that from a quorum";

/// Returns the refusal of a caller that has [`Rights::Status`], and so may know which members are missing.
pub(super) fn awaits_quorum(rules: &AccessRules) -> drey_core::Error {
    let missing = rules.unreachable_members();
    let hint = if missing.is_empty() { String::new() } else { format!("; not reachable: {}", missing.join(", ")) };
    drey_core::Error::NotReady(format!("{NOT_KNOWN_YET}{hint}"))
}
pub(super) const NO_ADMINISTRATOR_YET: &str = "the cluster has no administrator yet";
impl Caller {
    pub(super) fn rights(&self, rules: &AccessRules) -> Rights {
        if let Some((changes, rights)) = &*self.0.cached_rights.borrow()
            && *changes == rules.changes
            && rules.is_certain
        {
            return match rights {
                Rights::Identity(identity) if identity.is_expired() => Rights::None(EXPIRED),
                rights => rights.clone(),
            };
        }
        let rights = self.determine_rights(rules);
        // Do not cache rights that are not certain yet.
        if rules.is_certain && !matches!(rights, Rights::Status | Rights::None(NOT_YET_VALID | UNKNOWN_SERVER)) {
            *self.0.cached_rights.borrow_mut() = Some((rules.changes, rights.clone()));
        }
        rights
    }

    fn rights_of(&self, rules: &AccessRules, principal: Principal) -> Rights {
        match principal.user() {
            _ if principal.is_expired() => Rights::None(EXPIRED),
            user if self.has_logged_out(rules, user) => Rights::None(LOGGED_OUT),
            user if !user.is_enabled => Rights::None(DISABLED),
            user if user.commands.is_some() && !self.0.checks_commands.get() => Rights::None(ONLY_REDIS),
            _ => Rights::Identity(Rc::new(principal)),
        }
    }

    /// Returns whether the caller has shown the cluster secret, or the certificate of a member.
    pub(super) fn has_proof_of_member(&self, rules: &AccessRules) -> bool {
        match &self.0.proof {
            Some(Proof::Secret) => true,
            Some(Proof::NodeCertificate(_)) => {
                self.certificate_name(rules).is_some_and(|name| !rules.has_or_had_identity(name))
                    && !self.is_revoked(rules)
                    && self.missing_admission(rules).is_none()
            }
            None | Some(Proof::Nothing | Proof::ClientCertificate(_)) => false,
        }
    }

    /// Returns the name to admit, if the caller has a server certificate that this node does not accept as a member's.
    pub(crate) fn missing_admission(&self, rules: &AccessRules) -> Option<&str> {
        let Some(Proof::NodeCertificate(name)) = &self.0.proof else { return None };
        Some(self.0.spiffe_id.as_deref().unwrap_or(name)).filter(|name| !rules.admits(name))
    }

    fn is_unknown_server(&self, rules: &AccessRules) -> bool {
        self.missing_admission(rules).is_some()
            && self.certificate_name(rules).is_none_or(|name| rules.identities().user(name).is_none())
    }

    /// Returns the name that the caller's certificate stands for. A SPIFFE ID counts if it has or had an identity, or
    /// if the certificate has no other name.
    pub(super) fn certificate_name(&self, rules: &AccessRules) -> Option<&str> {
        let Some(Proof::NodeCertificate(name) | Proof::ClientCertificate(name)) = &self.0.proof else { return None };
        match self.0.spiffe_id.as_deref() {
            Some(spiffe_id) if name.is_empty() || rules.has_or_had_identity(spiffe_id) => Some(spiffe_id),
            _ => Some(name),
        }
    }

    /// Returns the rights of the caller's token, if that is a JSON Web Token of one of the cluster's issuers.
    fn rights_from_issuer(&self, rules: &AccessRules) -> Option<Rights> {
        let token = self.0.token.borrow();
        let token = token.as_ref()?;
        Some(match verification::verify(rules, token)? {
            Ok(user) => {
                self.rights_of(rules, Principal::of_issuer(rules, &user, verification::issued_ms(rules, token)))
            }
            Err(why) => Rights::None(why),
        })
    }

    /// Returns the holder of the caller's token or login.
    fn token_holder(&self, rules: &AccessRules) -> Option<Principal> {
        let mut session_end_ms = None;
        if let Some((login, _)) = &self.0.login {
            let secrets = &rules.identities().user(&login.name)?.secrets;
            self.0.token.replace(Some(secrets.iter().find_map(|secret| login.open(&secret.hash))?));
            session_end_ms = (login.idle_ms == 0).then_some(login.expires_ms);
        }
        let (user, secret) = rules.identities().holder_of(&hash_token(self.0.token.borrow().as_ref()?))?;
        Some(Principal::new(rules, user, Some(secret), session_end_ms))
    }

    fn determine_rights(&self, rules: &AccessRules) -> Rights {
        if self.is_revoked(rules) {
            return Rights::None(REVOKED_CERTIFICATE);
        }
        let identities = rules.identities();
        let certificate = self.certificate_name(rules);
        if self.has_proof_of_member(rules) {
            // The certificate's name may have got an identity while this node was away.
            let is_current = certificate.is_none_or(|name| rules.is_current() || rules.has_member(name));
            if !self.has_token() || identities.is_empty() {
                return if is_current { Rights::All } else { Rights::Status };
            }
            if !rules.is_certain {
                return Rights::Status;
            }
        } else if certificate.is_none() && rules.requires_certificates {
            return Rights::None(NO_CERTIFICATE);
        }
        if !rules.is_certain {
            // A token may have been revoked, or created, while this node was away.
            let may_be_served = rules.may_be_open || (rules.knows_no_identity && certificate.is_some());
            return match (rules.allows_anonymous, may_be_served) {
                (true, _) => Rights::Buckets,
                (false, true) => Rights::Status,
                (false, false) => Rights::None(NOT_KNOWN_YET),
            };
        }
        if rules.awaits_administrator {
            return Rights::None(NO_ADMINISTRATOR_YET);
        }
        let anonymous = if rules.requires_proof { Rights::Buckets } else { Rights::All };
        let needs_credentials = !rules.allows_anonymous || (rules.requires_certificates && !rules.is_always_open);
        let holder = self.token_holder(rules);
        if holder.is_none()
            && let Some(rights) = self.rights_from_issuer(rules)
        {
            return rights;
        }
        match (holder, certificate) {
            (Some(principal), _) => self.rights_of(rules, principal),
            // A cluster without identities accepts any token, as Redis accepts any password for its default user. A
            // client of Redis has a token only if that was valid, and must not gain rights by losing its user.
            _ if self.has_token() && (!identities.is_empty() || self.0.checks_commands.get()) => {
                Rights::None(UNKNOWN_TOKEN)
            }
            // The authority may also sign servers that have nothing to do with the cluster.
            (_, Some(_)) if identities.is_empty() && needs_credentials && self.is_unknown_server(rules) => {
                Rights::None(UNKNOWN_SERVER)
            }
            (_, Some(_)) if identities.is_empty() => Rights::Buckets,
            (_, Some(name)) => match identities.user(name) {
                Some(user) if user.by_certificate => self.rights_of(rules, Principal::new(rules, user, None, None)),
                _ if rules.allows_anonymous => Rights::Buckets,
                // An identity with a token must use its token.
                Some(_) => Rights::None(NO_TOKEN),
                None => Rights::None(UNKNOWN_NAME),
            },
            _ if rules.allows_anonymous && identities.is_empty() => anonymous,
            _ if rules.allows_anonymous => Rights::Buckets,
            _ => Rights::None(NO_TOKEN),
        }
    }
}
