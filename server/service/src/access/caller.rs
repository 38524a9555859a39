//! The callers of a node, and their rights.
//!
//! The [rights](super::rights) of a caller depend on its credentials (a [`Proof`] or a token) and on the
//! [`AccessRules`] of the node. They are cached until the rules change. So the check of a call is a
//! comparison of numbers, and a revoked token is refused at once.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Owner, ReadOp, Write};
use drey_core::system::access::{BucketRights, KeyGrant, Privileges, User};
use drey_core::system::{Grant, Permission};
use drey_node::{AccessRules, Proof, Stream, runtime};
use drey_tls::{Login, hash_token};
use http::{HeaderMap, HeaderValue, header};

use super::issuers::verification::{self, UNKNOWN_KEY};
use super::logins::{session_id, token_in_session};
use super::principal::Principal;
use super::rights::{NO_ADMINISTRATOR_YET, NOT_KNOWN_YET, ONLY_REDIS, Rights, awaits_quorum};
use crate::ownership::KnownSessions;

/// The client at the other end of a connection. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Caller(pub(super) Rc<CallerState>);

impl fmt::Debug for CallerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallerState")
            .field("address", &self.address)
            .field("proof", &self.proof)
            .finish_non_exhaustive()
    }
}

pub(super) struct CallerState {
    address: SocketAddr,
    local_port: Cell<u16>,
    /// Whether its connection may stay open without a login.
    is_guest: Cell<bool>,
    /// `None` if the connection is not encrypted.
    pub(super) proof: Option<Proof>,
    /// See [`Stream::certificate`].
    certificate: Option<Rc<str>>,
    pub(super) spiffe_id: Option<Rc<str>>,
    /// Whether its protocol enforces rules for commands.
    pub(super) checks_commands: Cell<bool>,
    /// Its token, which is also passed on to other members. Opening a login puts the real token here.
    pub(super) token: RefCell<Option<Vec<u8>>>,
    /// The login that its request has shown, and until when further requests may use that.
    pub(super) login: Option<(Login, Cell<u64>)>,
    /// The id of the dashboard's session that its request has shown.
    pub(super) session_id: Option<u64>,
    /// The rights, with the number of rule changes at which they were determined.
    pub(super) cached_rights: RefCell<Option<(u64, Rights)>>,
    /// Whether any request of the connection was served, whatever its token.
    was_served: Rc<Cell<bool>>,
    /// The first login with a password on its connection.
    first_login: Rc<Cell<FirstLogin>>,
    /// The caller of the last request, because the requests of a connection usually have the same
    /// token.
    last_request: RefCell<Option<(HeaderValue, Caller)>>,
    /// The callers of the requests with tokens. One that still exists is the last one, or has a call in progress.
    requests: RefCell<Vec<Weak<CallerState>>>,
    /// The token for the name and the password in its header, once these were right.
    pub(super) token_of_password: RefCell<Option<Vec<u8>>>,
    /// Its home, once that is known to need no further preparation for the APIs of etcd and Consul.
    open_home: RefCell<Option<BucketName>>,
    sessions: KnownSessions,
}

/// How far the first login with a password on a connection has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FirstLogin {
    #[default]
    NotSent,
    Waiting,
    Answered,
}

/// Keeps a connection open while its first login waits for the node.
pub(super) struct WaitingLogin(Rc<Cell<FirstLogin>>);

impl Drop for WaitingLogin {
    fn drop(&mut self) {
        self.0.set(FirstLogin::Answered);
    }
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
    /// Its permissions for whole buckets. Grants for some keys are not among them.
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

const NEEDS_SECRET: &str = "changes of the cluster need its secret: set --cluster-secret-file FILE \
                            to the same file as on its nodes, or use the token of an administrator";
const NEEDS_NODE_CERTIFICATE: &str = "this needs the certificate of a node (--tls-cert and \
                                      --tls-key), or the token of an administrator";
const NEEDS_ADMINISTRATOR: &str = "this needs the token of an administrator";

impl CallerState {
    fn new(address: SocketAddr, proof: Option<Proof>) -> CallerState {
        CallerState {
            address,
            local_port: Cell::new(0),
            is_guest: Cell::new(false),
            proof,
            certificate: None,
            spiffe_id: None,
            requests: RefCell::default(),
            token_of_password: RefCell::default(),
            open_home: RefCell::default(),
            checks_commands: Cell::new(false),
            token: RefCell::default(),
            login: None,
            session_id: None,
            was_served: Rc::default(),
            first_login: Rc::default(),
            cached_rights: RefCell::default(),
            last_request: RefCell::default(),
            sessions: KnownSessions::default(),
        }
    }

    /// Returns false if its login has expired. As in etcd, that ends no stream which has begun before.
    fn extend_login(&self) -> bool {
        let Some((login, until_ms)) = &self.login else { return true };
        let now_ms = runtime::now().wall_ms;
        now_ms < until_ms.replace(login.expires_ms.max(now_ms.saturating_add(login.idle_ms)))
    }
}

impl Caller {
    /// Returns the caller at the other end of a connection.
    pub fn of(stream: &Stream) -> Caller {
        let state = CallerState::new(stream.peer(), stream.proof().cloned());
        let certificate = stream.certificate().map(Rc::from);
        let spiffe_id = stream.spiffe_id().map(Rc::from);
        Caller(Rc::new(CallerState { certificate, spiffe_id, local_port: stream.local_port().into(), ..state }))
    }

    /// Returns the port that the caller has connected to, or 0.
    pub fn local_port(&self) -> u16 {
        self.0.local_port.get()
    }

    /// Decides whether the caller's connection may stay open without a login.
    pub fn set_guest(&self, is_guest: bool) {
        self.0.is_guest.set(is_guest);
    }

    /// Creates a caller with this address.
    pub fn new(address: SocketAddr, proof: Option<Proof>) -> Caller {
        Caller(Rc::new(CallerState::new(address, proof)))
    }

    /// Says that the caller's protocol checks each command against [`BucketRights::commands`].
    pub fn set_checks_commands(&self) {
        self.0.checks_commands.set(true);
        self.0.cached_rights.take();
    }

    /// Returns the same caller with the token of a request, if the request has one (`authorization:
    /// Bearer TOKEN`).
    pub fn of_request(&self, headers: &HeaderMap) -> Caller {
        let Some(shown) = headers.get(header::AUTHORIZATION) else { return self.clone() };
        let mut last = self.0.last_request.borrow_mut();
        match &*last {
            Some((header, caller)) if header == shown && caller.0.extend_login() => caller.clone(),
            _ => {
                let token = bearer(shown.as_bytes()).unwrap_or_default();
                let login = Login::parse(token).filter(|login| runtime::now().wall_ms < login.expires_ms);
                let of_issuer = token_in_session(token);
                let is_session = of_issuer.is_some() || login.as_ref().is_some_and(|login| login.idle_ms == 0);
                let until_ms = login.as_ref().map(|login| Cell::new(login.expires_ms));
                let caller = Caller(Rc::new(CallerState {
                    certificate: self.0.certificate.clone(),
                    spiffe_id: self.0.spiffe_id.clone(),
                    token: Some(of_issuer.unwrap_or(token).to_vec()).into(),
                    session_id: is_session.then(|| session_id(token)),
                    login: login.zip(until_ms),
                    was_served: Rc::clone(&self.0.was_served),
                    first_login: Rc::clone(&self.0.first_login),
                    ..CallerState::new(self.0.address, self.0.proof.clone())
                }));
                *last = Some((shown.clone(), caller.clone()));
                let mut requests = self.0.requests.borrow_mut();
                requests.retain(|request| request.strong_count() > 0);
                requests.push(Rc::downgrade(&caller.0));
                caller
            }
        }
    }

    /// Gives the caller this token, if the token is valid and belongs to `name`.
    pub(crate) fn log_in(&self, rules: &AccessRules, name: Option<&[u8]>, token: &[u8]) -> Result<Arc<User>, Error> {
        let user = self.check_token(rules, name, token)?;
        self.0.token.replace(Some(token.to_vec()));
        self.0.cached_rights.take();
        Ok(user)
    }

    /// Returns the user of a token, if the token is valid and belongs to `name`.
    pub(crate) fn check_token(
        &self,
        rules: &AccessRules,
        name: Option<&[u8]>,
        token: &[u8],
    ) -> Result<Arc<User>, Error> {
        if !rules.is_certain {
            return Err(Error::NotReady(NOT_KNOWN_YET.to_owned()));
        }
        if let Some((user, secret)) = rules.identities().holder_of(&hash_token(token))
            && let principal = Principal::new(rules, user, Some(secret), None)
            && user.is_enabled
            && !principal.is_expired()
            && name.is_none_or(|name| name == user.name.as_bytes())
        {
            principal.note_use();
            return Ok(Arc::clone(user));
        }
        // Clients of etcd must send some name, and that of an issuer's token does not depend on it.
        let refusal = |why: &str| Error::Unauthenticated(why.to_owned());
        verification::verify(rules, token).unwrap_or(Err("the name or the token is wrong")).map_err(refusal)
    }

    /// Returns whether the last request of the connection had this authorization header.
    pub(super) fn has_shown(&self, authorization: &HeaderValue) -> bool {
        self.0.last_request.borrow().as_ref().is_some_and(|(header, _)| header == authorization)
    }

    pub(super) fn certificate(&self) -> Option<&str> {
        self.0.certificate.as_deref()
    }

    pub(super) fn is_revoked(&self, rules: &AccessRules) -> bool {
        self.certificate().is_some_and(|certificate| rules.identities().is_revoked(certificate))
    }

    /// Forgets the token.
    pub fn forget_token(&self) {
        self.0.token.take();
        self.0.cached_rights.take();
    }

    /// Notes that a password has arrived. When hundreds of clients log in at once, the node may need longer for their
    /// slow hashes than a client gets to log in. Only the first attempt stops that clock, so wrong passwords cannot keep
    /// a connection open.
    pub(super) fn begin_login(&self) -> Option<WaitingLogin> {
        if self.0.first_login.get() != FirstLogin::NotSent {
            return None;
        }
        self.0.first_login.set(FirstLogin::Waiting);
        Some(WaitingLogin(Rc::clone(&self.0.first_login)))
    }

    /// Returns whether this node serves the client of a connection: it has done so since the last
    /// call of this method, would do so now, or is still checking the client's first password.
    pub fn is_served(&self, rules: &AccessRules) -> bool {
        // A stream whose token has ended gets the time until the next call of this method to send its error. Redis has
        // no such streams, and its client logs in again only on a new connection.
        let would_serve = self.would_serve(rules) || self.0.first_login.get() == FirstLogin::Waiting;
        let was_served = self.0.was_served.replace(would_serve) && !(self.0.checks_commands.get() && self.has_token());
        would_serve || was_served || self.0.is_guest.get()
    }

    /// A proxy sends the calls of several callers over one connection, which must last while any of them has rights.
    fn would_serve(&self, rules: &AccessRules) -> bool {
        !matches!(self.rights(rules), Rights::None(_))
            || self.0.requests.borrow().iter().filter_map(Weak::upgrade).any(|state| Caller(state).would_serve(rules))
    }

    /// Returns whether the caller's token is that of an issuer, and none of the issuer's known keys has signed it.
    pub(super) fn lacks_key(&self, rules: &AccessRules) -> bool {
        rules.identities().has_issuers() && matches!(self.rights(rules), Rights::None(UNKNOWN_KEY))
    }

    /// Returns the name of the caller for the audit log.
    pub(crate) fn name(&self, rules: &AccessRules) -> String {
        match (self.rights(rules), &self.0.proof) {
            (Rights::Identity(identity), _) => identity.user().name.clone(),
            (_, Some(Proof::Secret)) => "the cluster secret".to_owned(),
            _ => self.certificate_name(rules).unwrap_or("anonymous").to_owned(),
        }
    }

    /// Returns whether the cluster knows who the caller is.
    pub(crate) fn is_identified(&self, rules: &AccessRules) -> bool {
        matches!(self.rights(rules), Rights::Identity(_)) || self.has_proof_of_member(rules)
    }

    /// Returns whether the caller has the rights of a member or an operator. A token takes them away.
    pub(crate) fn belongs_to_cluster(&self, rules: &AccessRules) -> bool {
        self.has_proof_of_member(rules) && !self.has_token()
    }

    /// Returns whether [`Caller::note_open_home`] was last called with this bucket.
    pub(crate) fn has_open_home(&self, bucket: &BucketName) -> bool {
        self.0.open_home.borrow().as_ref() == Some(bucket)
    }

    /// Notes that the caller's home needs no further preparation.
    pub(crate) fn note_open_home(&self, bucket: &BucketName) {
        self.0.open_home.replace(Some(bucket.clone()));
    }

    /// Returns the permissions of the caller.
    pub(crate) fn permissions(&self, rules: &AccessRules) -> Permissions {
        let rights = self.rights(rules);
        let all = || vec![Grant { buckets: "*".to_owned(), permission: Permission::Admin }];
        let (name, grants) = match &rights {
            Rights::All | Rights::Buckets => (None, all()),
            Rights::Identity(identity) if identity.user().is_admin => (Some(identity.user().name.clone()), all()),
            Rights::Identity(identity) => (
                Some(identity.user().name.clone()),
                identity.privileges.grants().flat_map(KeyGrant::released).collect(),
            ),
            Rights::Status | Rights::None(_) => (None, Vec::new()),
        };
        Permissions {
            name,
            is_served: !matches!(rights, Rights::None(_)),
            is_administrator: match &rights {
                Rights::All => true,
                Rights::Identity(identity) => identity.user().is_admin,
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
            Rights::Identity(identity) => identity.user().owner,
            Rights::All | Rights::Buckets | Rights::Status | Rights::None(_) => Owner::ANONYMOUS,
        }
    }

    pub(crate) fn privileges(&self, rules: &AccessRules) -> Option<Arc<Privileges>> {
        if let Rights::Identity(identity) = self.rights(rules) { Some(Arc::clone(&identity.privileges)) } else { None }
    }

    /// Returns the caller's rights in a bucket, if they may be other than a permission for all of it.
    pub(crate) fn restrictions(&self, rules: &AccessRules, bucket: &str) -> Option<Arc<BucketRights>> {
        if let Rights::Identity(identity) = self.rights(rules) { identity.restrictions(bucket) } else { None }
    }

    /// Returns whether the caller may write to every bucket.
    pub(crate) fn may_write_everywhere(&self, rules: &AccessRules) -> bool {
        match self.rights(rules) {
            // No bucket has the empty name, so only a grant for `*` covers it.
            Rights::Identity(identity) => identity.privileges.may(Permission::Write, ""),
            Rights::All | Rights::Buckets => true,
            Rights::Status | Rights::None(_) => false,
        }
    }

    /// Fails if the caller has no permission for any bucket.
    pub(crate) fn may_use_buckets(&self, rules: &AccessRules) -> Result<(), Error> {
        match self.rights(rules) {
            Rights::Identity(identity)
                if !identity.user().is_admin
                    && !identity.privileges.is_restricted()
                    && identity.privileges.grants().next().is_none() =>
            {
                Err(Error::PermissionDenied(format!("{} has no grant for any bucket", identity.user().name)))
            }
            Rights::Status => Err(awaits_quorum(rules)),
            _ => self.authenticate(rules),
        }
    }

    /// Fails if the caller may only see the state of the node, because that does not know its rights yet.
    pub(crate) fn check_rights_are_known(&self, rules: &AccessRules) -> Result<(), Error> {
        if !rules.is_certain && matches!(self.rights(rules), Rights::Status) {
            return Err(awaits_quorum(rules));
        }
        Ok(())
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
        self.0.token.borrow().is_some()
    }

    /// Returns the token of the request, if it has one.
    pub(crate) fn token(&self) -> Option<String> {
        String::from_utf8(self.0.token.borrow().clone()?).ok().filter(|token| !token.is_empty())
    }

    /// Returns the address of the caller.
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Fails if this node does not serve the caller.
    pub(crate) fn authenticate(&self, rules: &AccessRules) -> Result<(), Error> {
        match self.rights(rules) {
            Rights::None(why @ (NOT_KNOWN_YET | NO_ADMINISTRATOR_YET)) => Err(Error::NotReady(why.to_owned())),
            Rights::None(ONLY_REDIS) => Err(Error::PermissionDenied(ONLY_REDIS.to_owned())),
            Rights::None(why) => Err(Error::Unauthenticated(why.to_owned())),
            rights => {
                if let Rights::Identity(identity) = rights {
                    identity.note_use();
                }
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
        self.check(
            rules,
            operation.permission().map(|(permission, bucket)| (permission, bucket.as_str())),
            Some(operation),
        )?;
        match operation {
            Operation::Write(Command { bucket, write, .. }) if write.can_escape_quota() => {
                self.may_change_quota(rules, bucket)?;
                if let Write::RenameBucket { to, .. } = write { self.may_change_quota(rules, to) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    /// Fails if the quota of a bucket is bound, and the caller is no administrator of the cluster.
    pub(crate) fn may_change_quota(&self, rules: &AccessRules, bucket: &BucketName) -> Result<(), Error> {
        if !rules.identities().is_quota_bound(bucket.as_str()) || self.may_administer(rules).is_ok() {
            return Ok(());
        }
        Err(Error::PermissionDenied(format!(
            "the quota of bucket {bucket} is bound, so only an administrator of the cluster can change its maximum \
             size, create, drop or replace it, or let it follow another store"
        )))
    }

    /// Fails if the caller is not served, or lacks this permission both for a bucket and for the keys of an operation.
    pub(crate) fn check(
        &self,
        rules: &AccessRules,
        required: Option<(Permission, &str)>,
        operation: Option<&Operation>,
    ) -> Result<(), Error> {
        match (self.rights(rules), required) {
            (Rights::None(_), _) => self.authenticate(rules),
            (Rights::Status, Some(_)) => Err(awaits_quorum(rules)),
            (Rights::Identity(identity), Some((permission, bucket))) => {
                // A stream shows its token only once.
                identity.note_use();
                identity.check(permission, bucket, operation)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the caller may use any key of a bucket, and so see it in a list.
    pub(crate) fn uses(&self, rules: &AccessRules, bucket: &str) -> bool {
        if let Rights::Identity(identity) = self.rights(rules) {
            identity.privileges.uses(bucket)
        } else {
            self.may_see(rules, bucket)
        }
    }

    /// Returns whether the caller may read all of a bucket, and so see its size.
    pub(crate) fn may_see(&self, rules: &AccessRules, bucket: &str) -> bool {
        match self.rights(rules) {
            Rights::Identity(identity) => identity.privileges.may(Permission::Read, bucket),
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
            Rights::Identity(identity) if identity.user().is_admin => return Ok(()),
            Rights::None(_) => return self.authenticate(rules),
            Rights::Status => return Err(awaits_quorum(rules)),
            Rights::Identity(identity) => format!("{} is no administrator", identity.user().name),
            Rights::Buckets if rules.has_secret => NEEDS_SECRET.to_owned(),
            Rights::Buckets if rules.requires_certificates => NEEDS_NODE_CERTIFICATE.to_owned(),
            Rights::Buckets => NEEDS_ADMINISTRATOR.to_owned(),
        };
        Err(Error::PermissionDenied(why))
    }
}

/// Returns the token in an authorization header. The name of the scheme is case-insensitive.
fn bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked(b"bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}
