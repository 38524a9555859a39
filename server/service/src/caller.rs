//! The callers of a node, and their rights.
//!
//! The rights of a caller depend on its credentials (a [`Proof`] or a token) and on the
//! [`AccessRules`] of the node. They are cached until the rules change. So the check of a call is a
//! comparison of numbers, and a revoked token is refused at once.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;

use drey_core::Error;
use drey_core::internal::{Operation, ReadOp};
use drey_core::operation::Owner;
use drey_core::system::{Grant, Identity, Permission, TokenHash};
use drey_io::{AccessRules, Proof, Stream, runtime};
use drey_tls::hash_token;
use http::{HeaderMap, HeaderValue, header};

use crate::ownership::KnownSessions;

/// The client at the other end of a connection. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Caller(Rc<CallerState>);

#[derive(Debug)]
struct CallerState {
    address: SocketAddr,
    local_port: Cell<u16>,
    /// Whether its connection may stay open without a login.
    is_guest: Cell<bool>,
    /// `None` if the connection is not encrypted.
    proof: Option<Proof>,
    token: Cell<Option<TokenHash>>,
    /// The token as it was sent, to pass it on to other members.
    header: Option<HeaderValue>,
    /// The rights, with the number of rule changes at which they were determined.
    cached_rights: RefCell<Option<(u64, Rights)>>,
    /// Whether any request of the connection was served, whatever its token.
    was_served: Rc<Cell<bool>>,
    /// The caller of the last request, because the requests of a connection usually have the same
    /// token.
    last_request: RefCell<Option<(HeaderValue, Caller)>>,
    sessions: KnownSessions,
}

/// The rights of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Rights {
    /// Everything.
    All,
    /// Everything except changes of the cluster.
    Buckets,
    /// Those of its identity.
    Identity(Rc<Identity>, Owner),
    /// The state of the node, which members ask each other for when they have no majority. Whether
    /// there are more is not known yet.
    Status,
    /// None, for this reason.
    None(&'static str),
}

/// The permissions of a caller, as reported to the caller itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// The name of its token or certificate, if the cluster knows it.
    pub name: Option<String>,
    /// Whether this node serves it at all.
    pub is_served: bool,
    /// Whether it may change the cluster.
    pub is_administrator: bool,
    /// Its permissions for buckets.
    pub grants: Vec<Grant>,
    /// Whether it has shown a certificate.
    pub has_certificate: bool,
    /// Whether this node serves only clients with a certificate.
    pub requires_certificates: bool,
    /// Whether members need the cluster secret.
    pub has_secret: bool,
    /// Whether the cluster has identities, such as tokens.
    pub has_tokens: bool,
}

const NO_CERTIFICATE: &str = "this node serves only clients with a certificate: use --tls-cert and --tls-key";
const NO_TOKEN: &str = "this cluster serves only clients that show who they are: use a token, such as the one that \
                        `drey token create` prints";
const UNKNOWN_TOKEN: &str = "the token is unknown or revoked";
const UNKNOWN_NAME: &str = "the name in the certificate has no rights here: `drey token create NAME --certificate` gives \
                            it some";
const EXPIRED: &str = "the token has expired";
const NOT_KNOWN_YET: &str = "it does not know yet who may use the cluster";
const NO_ADMINISTRATOR_YET: &str = "the cluster has no administrator yet";
const NEEDS_SECRET: &str = "changes of the cluster need its secret: set --cluster-secret-file FILE \
                            to the same file as on its nodes, or use the token of an administrator";
const NEEDS_NODE_CERTIFICATE: &str = "this needs the certificate of a node (--tls-cert and \
                                      --tls-key), or the token of an administrator";
const NEEDS_ADMINISTRATOR: &str = "this needs the token of an administrator";

impl Caller {
    /// Returns the caller at the other end of a connection.
    pub fn of(stream: &Stream) -> Caller {
        let caller = Caller::new(stream.peer(), stream.proof().cloned());
        caller.0.local_port.set(stream.local_port());
        caller
    }

    /// Returns the port that the caller has connected to, or 0.
    #[doc(hidden)]
    pub fn local_port(&self) -> u16 {
        self.0.local_port.get()
    }

    /// Decides whether the caller's connection may stay open without a login.
    #[doc(hidden)]
    pub fn set_guest(&self, is_guest: bool) {
        self.0.is_guest.set(is_guest);
    }

    /// Creates a caller with this address.
    pub fn new(address: SocketAddr, proof: Option<Proof>) -> Caller {
        Caller::with((address, proof), None, Rc::default())
    }

    fn with(
        (address, proof): (SocketAddr, Option<Proof>),
        header: Option<HeaderValue>,
        was_served: Rc<Cell<bool>>,
    ) -> Caller {
        Caller(Rc::new(CallerState {
            address,
            local_port: Cell::new(0),
            is_guest: Cell::new(false),
            proof,
            token: Cell::new(None),
            header,
            was_served,
            cached_rights: RefCell::default(),
            last_request: RefCell::default(),
            sessions: KnownSessions::default(),
        }))
    }

    /// Returns the same caller with the token of a request, if the request has one (`authorization:
    /// Bearer TOKEN`).
    pub fn of_request(&self, headers: &HeaderMap) -> Caller {
        let Some(shown) = headers.get(header::AUTHORIZATION) else { return self.clone() };
        let mut last = self.0.last_request.borrow_mut();
        match &*last {
            Some((header, caller)) if header == shown => caller.clone(),
            _ => {
                let connection = (self.0.address, self.0.proof.clone());
                let caller = Caller::with(connection, Some(shown.clone()), Rc::clone(&self.0.was_served));
                caller.0.token.set(Some(hash_token(bearer(shown.as_bytes()).unwrap_or_default())));
                *last = Some((shown.clone(), caller.clone()));
                caller
            }
        }
    }

    /// Gives the caller this token, if the token is valid and belongs to `name`.
    pub(crate) fn log_in(&self, rules: &AccessRules, name: Option<&[u8]>, token: &[u8]) -> Result<(), Error> {
        self.0.token.set(Some(self.check_token(rules, name, token)?));
        self.0.cached_rights.take();
        Ok(())
    }

    /// Returns the hash of a token, if it is valid and belongs to `name`.
    pub(crate) fn check_token(
        &self,
        rules: &AccessRules,
        name: Option<&[u8]>,
        token: &[u8],
    ) -> Result<TokenHash, Error> {
        if !rules.is_certain {
            return Err(Error::NotReady(NOT_KNOWN_YET.to_owned()));
        }
        let hash = hash_token(token);
        let is_valid = rules.identities().with_token(&hash).is_some_and(|identity| {
            !identity.is_expired(runtime::now().wall_ms) && name.is_none_or(|name| name == identity.name.as_bytes())
        });
        if !is_valid {
            return Err(Error::Unauthenticated("the name or the token is wrong".to_owned()));
        }
        Ok(hash)
    }

    /// Forgets the token.
    pub fn forget_token(&self) {
        self.0.token.set(None);
        self.0.cached_rights.take();
    }

    /// Returns whether this node serves the client of a connection: it has done so since the last
    /// call of this method, or would do so now.
    pub fn is_served(&self, rules: &AccessRules) -> bool {
        let would_serve = |caller: &Caller| !matches!(caller.rights(rules), Rights::None(_));
        let last_request = self.0.last_request.borrow();
        self.0.was_served.take()
            || self.0.is_guest.get()
            || would_serve(self)
            || last_request.as_ref().is_some_and(|(_, caller)| would_serve(caller))
    }

    /// Returns the name of the caller for the audit log.
    pub(crate) fn name(&self, rules: &AccessRules) -> String {
        match (self.rights(rules), &self.0.proof) {
            (Rights::Identity(identity, _), _) => identity.name.clone(),
            (_, Some(Proof::Secret)) => "the cluster secret".to_owned(),
            (_, Some(Proof::NodeCertificate(name) | Proof::ClientCertificate(name))) => name.to_string(),
            _ => "anonymous".to_owned(),
        }
    }

    /// Returns whether the caller has proved that it is a member or an operator. Tokens do not
    /// change this.
    pub(crate) fn belongs_to_cluster(&self, rules: &AccessRules) -> bool {
        match &self.0.proof {
            Some(Proof::Secret) => true,
            Some(Proof::NodeCertificate(name)) => !rules.has_or_had_identity(name),
            _ => false,
        }
    }

    /// Returns the permissions of the caller.
    pub(crate) fn permissions(&self, rules: &AccessRules) -> Permissions {
        let rights = self.rights(rules);
        let all = || vec![Grant { buckets: "*".to_owned(), permission: Permission::Admin }];
        let (name, grants) = match &rights {
            Rights::All | Rights::Buckets => (None, all()),
            Rights::Identity(identity, _) if identity.is_admin => (Some(identity.name.clone()), all()),
            Rights::Identity(identity, _) => (Some(identity.name.clone()), identity.grants.clone()),
            Rights::Status | Rights::None(_) => (None, Vec::new()),
        };
        Permissions {
            name,
            is_served: !matches!(rights, Rights::None(_)),
            is_administrator: match &rights {
                Rights::All => true,
                Rights::Identity(identity, _) => identity.is_admin,
                Rights::Buckets | Rights::Status | Rights::None(_) => false,
            },
            grants,
            has_certificate: matches!(self.0.proof, Some(Proof::NodeCertificate(_) | Proof::ClientCertificate(_))),
            requires_certificates: rules.requires_certificates,
            has_secret: rules.requires_proof && rules.has_secret,
            has_tokens: !rules.identities().is_empty(),
        }
    }

    /// Returns the owner of what the caller makes: sessions, idempotency keys, scripts and cursors.
    pub(crate) fn owner(&self, rules: &AccessRules) -> Owner {
        match self.rights(rules) {
            Rights::Identity(_, owner) => owner,
            Rights::All | Rights::Buckets | Rights::Status | Rights::None(_) => Owner::ANONYMOUS,
        }
    }

    pub(crate) fn identity(&self, rules: &AccessRules) -> Option<Rc<Identity>> {
        if let Rights::Identity(identity, _) = self.rights(rules) { Some(identity) } else { None }
    }

    /// Returns whether the caller may write to every bucket.
    pub(crate) fn may_write_everywhere(&self, rules: &AccessRules) -> bool {
        match self.rights(rules) {
            // No bucket has the empty name, so only a grant for `*` covers it.
            Rights::Identity(identity, _) => identity.may(Permission::Write, ""),
            Rights::All | Rights::Buckets => true,
            Rights::Status | Rights::None(_) => false,
        }
    }

    /// Fails if the caller has no permission for any bucket.
    pub(crate) fn may_use_buckets(&self, rules: &AccessRules) -> Result<(), Error> {
        match self.rights(rules) {
            Rights::Identity(identity, _) if !identity.is_admin && identity.grants.is_empty() => {
                Err(Error::PermissionDenied(format!("{} has no grant for any bucket", identity.name)))
            }
            Rights::Status => Err(Error::NotReady(NOT_KNOWN_YET.to_owned())),
            _ => self.authenticate(rules),
        }
    }

    /// Returns the sessions that the caller has used on this connection.
    pub(crate) fn sessions(&self) -> &KnownSessions {
        &self.0.sessions
    }

    /// Returns whether the connection is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.proof.is_some()
    }

    /// Returns whether the request has a token, valid or not.
    pub fn has_token(&self) -> bool {
        self.0.token.get().is_some()
    }

    /// Returns the token of the request, if it has one.
    pub(crate) fn token(&self) -> Option<String> {
        let token = bearer(self.0.header.as_ref()?.as_bytes())?;
        std::str::from_utf8(token).ok().map(str::to_owned)
    }

    /// Returns the address of the caller.
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Fails if this node does not serve the caller.
    pub(crate) fn authenticate(&self, rules: &AccessRules) -> Result<(), Error> {
        match self.rights(rules) {
            Rights::None(why @ (NOT_KNOWN_YET | NO_ADMINISTRATOR_YET)) => Err(Error::NotReady(why.to_owned())),
            Rights::None(why) => Err(Error::Unauthenticated(why.to_owned())),
            _ => {
                self.0.was_served.set(true);
                Ok(())
            }
        }
    }

    /// Fails if the caller has no permission for this operation.
    pub(crate) fn authorize(&self, rules: &AccessRules, operation: &Operation) -> Result<(), Error> {
        // A caller that has lost its rights may still end its scans.
        if matches!(operation, Operation::Read(_, _, ReadOp::ScanEnd { .. })) {
            return Ok(());
        }
        // `Call::administration` has checked the permission for a write to the system group.
        self.check(rules, operation.permission().map(|(permission, bucket)| (permission, bucket.as_str())))
    }

    /// Fails if the caller is not served, or lacks this permission for a bucket.
    pub(crate) fn check(&self, rules: &AccessRules, required: Option<(Permission, &str)>) -> Result<(), Error> {
        match (self.rights(rules), required) {
            (Rights::None(_), _) => self.authenticate(rules),
            (Rights::Status, Some(_)) => Err(Error::NotReady(NOT_KNOWN_YET.to_owned())),
            (Rights::Identity(identity, _), Some((permission, bucket))) if !identity.may(permission, bucket) => {
                let (name, verb) = (&identity.name, permission.name());
                Err(Error::PermissionDenied(format!("{name} has no grant `{bucket}:{verb}`, which this needs")))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the caller may see this bucket in a list.
    pub(crate) fn may_see(&self, rules: &AccessRules, bucket: &str) -> bool {
        match self.rights(rules) {
            Rights::Identity(identity, _) => identity.may(Permission::Read, bucket),
            Rights::Status | Rights::None(_) => false,
            Rights::All | Rights::Buckets => true,
        }
    }

    /// Fails if the caller may not change the cluster: its members, leaders and identities. A
    /// cluster without a secret and identities cannot distinguish its callers, and allows everybody
    /// to do so.
    pub(crate) fn may_administer(&self, rules: &AccessRules) -> Result<(), Error> {
        let why = match self.rights(rules) {
            Rights::All => return Ok(()),
            Rights::Identity(identity, _) if identity.is_admin => return Ok(()),
            Rights::None(_) => return self.authenticate(rules),
            Rights::Status => return Err(Error::NotReady(NOT_KNOWN_YET.to_owned())),
            Rights::Identity(identity, _) => format!("{} is no administrator", identity.name),
            Rights::Buckets if rules.has_secret => NEEDS_SECRET.to_owned(),
            Rights::Buckets if rules.requires_certificates => NEEDS_NODE_CERTIFICATE.to_owned(),
            Rights::Buckets => NEEDS_ADMINISTRATOR.to_owned(),
        };
        Err(Error::PermissionDenied(why))
    }

    fn rights(&self, rules: &AccessRules) -> Rights {
        if let Some((changes, rights)) = &*self.0.cached_rights.borrow()
            && *changes == rules.changes
            && rules.is_certain
        {
            return match rights {
                Rights::Identity(identity, _) if identity.is_expired(runtime::now().wall_ms) => Rights::None(EXPIRED),
                rights => rights.clone(),
            };
        }
        let rights = self.determine_rights(rules);
        // Do not cache rights that are not certain yet.
        if rules.is_certain && rights != Rights::Status {
            *self.0.cached_rights.borrow_mut() = Some((rules.changes, rights.clone()));
        }
        rights
    }

    fn determine_rights(&self, rules: &AccessRules) -> Rights {
        let known = |identity: &Identity| match identity.is_expired(runtime::now().wall_ms) {
            true => Rights::None(EXPIRED),
            false => Rights::Identity(Rc::new(identity.clone()), Owner::of(identity)),
        };
        let certificate = match &self.0.proof {
            Some(Proof::Secret) => return Rights::All,
            Some(Proof::NodeCertificate(name)) if !rules.has_or_had_identity(name) => {
                // The name may have got an identity while this node was away.
                return if rules.is_current() || rules.has_member(name) { Rights::All } else { Rights::Status };
            }
            Some(Proof::NodeCertificate(name) | Proof::ClientCertificate(name)) => Some(name),
            None | Some(Proof::Nothing) if rules.requires_certificates => return Rights::None(NO_CERTIFICATE),
            None | Some(Proof::Nothing) => None,
        };
        let identities = rules.identities();
        if !rules.is_certain {
            // A token may have been revoked, or created, while this node was away.
            return if rules.allows_anonymous { Rights::Buckets } else { Rights::None(NOT_KNOWN_YET) };
        }
        if rules.awaits_administrator {
            return Rights::None(NO_ADMINISTRATOR_YET);
        }
        let anonymous = if rules.requires_proof { Rights::Buckets } else { Rights::All };
        match (self.0.token.get(), certificate) {
            // A cluster without identities accepts any token, as Redis accepts any password for its
            // default user.
            (Some(token), _) if !identities.is_empty() => {
                identities.with_token(&token).map_or(Rights::None(UNKNOWN_TOKEN), known)
            }
            (_, Some(name)) => match identities.get(name) {
                Some(identity) if identity.token.is_none() => known(identity),
                _ if identities.is_empty() || rules.allows_anonymous => Rights::Buckets,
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

/// Returns the token in an authorization header. The name of the scheme is case-insensitive.
fn bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked(b"bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}
