//! Decides whether a connection is from a member, an operator or a client, and what each must
//! prove.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use drey_core::system::Members;
use drey_tls::{Certificates, Credentials, Holder, Keyring, TlsError};
use futures_rustls::rustls::{CommonState, ServerConfig};

use super::access::{AccessRules, AnonymousClients};
use super::admission::KnownCertificates;
use super::last_uses::LastUses;
use crate::net::stream::Proof;
use crate::node::program_state::ProgramState;
use crate::node::quorum_error::Reach;

/// How long before its expiry the node's certificate is mentioned in the log, once a day.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 3600);
const ENDING_CLIENTS_MAX: usize = 1_024;
const MENTION_EVERY: Duration = Duration::from_secs(24 * 3600);

/// The rules of a node for its connections.
#[derive(Debug)]
pub(crate) struct Trust {
    keyring: Option<Arc<Keyring>>,
    certificates: Option<Arc<Certificates>>,
    rules: TrustRules,
    /// What was logged last, to avoid repetitions.
    logged: Mutex<LoggedWarnings>,
    pub last_uses: Arc<LastUses>,
    /// Some if members prove with certificates that they belong to the cluster.
    pub known_certificates: Option<Arc<KnownCertificates>>,
    /// It is here so that the access rules can refer to it.
    pub program_state: Arc<ProgramState>,
    /// For each client whose latest chain ends soon, the certificate that ends first.
    ending_clients: Mutex<BTreeMap<String, Holder>>,
}

/// The settings that decide whom a node trusts without proof.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrustRules {
    /// Members without the cluster secret or a certificate are accepted as well.
    pub insecure: bool,
    /// Clients without TLS are accepted, although the node has a certificate.
    pub plaintext_clients: bool,
    pub anonymous_clients: AnonymousClients,
    /// Only programs on this machine can connect.
    pub is_local: bool,
}

#[derive(Debug, Default)]
struct LoggedWarnings {
    /// Why the secrets and the certificates could not be read again.
    trouble: [String; 2],
    expiry: Option<SystemTime>,
}

/// How a TLS connection is accepted.
pub(crate) enum TlsAcceptance {
    /// With the cluster secret.
    Secret(Arc<ServerConfig>),
    /// With the operator's certificates.
    Certificates(Arc<ServerConfig>),
}

impl Trust {
    /// Returns when the node's own certificate expires.
    pub(crate) fn certificate_end(&self) -> Option<SystemTime> {
        self.certificates.as_ref()?.expires_at()
    }

    /// Returns the certificates of the CAs, and those of clients that end soon.
    pub(crate) fn other_certificates(&self) -> [Vec<Holder>; 2] {
        let mut clients = self.ending_clients.lock().unwrap_or_else(PoisonError::into_inner);
        clients.retain(|_, holder| holder.expires_at > SystemTime::now());
        [self.certificates.as_ref().map(|it| it.authorities()).unwrap_or_default(), clients.values().cloned().collect()]
    }

    fn note_client(&self, name: &str, connection: &CommonState) {
        let chain = connection.peer_certificates().unwrap_or_default().iter().flat_map(Holder::of);
        let ending = chain.min_by_key(|it| it.expires_at).filter(|it| it.expires_at < SystemTime::now() + EXPIRES_SOON);
        let mut clients = self.ending_clients.lock().unwrap_or_else(PoisonError::into_inner);
        clients.remove(name);
        if clients.len() < ENDING_CLIENTS_MAX {
            clients.extend(ending.map(|holder| (name.to_owned(), holder)));
        }
    }

    pub(crate) fn new(
        keyring: Option<Arc<Keyring>>,
        certificates: Option<Arc<Certificates>>,
        rules: TrustRules,
    ) -> Trust {
        let known_certificates = match choose_credentials(keyring.clone(), certificates.clone()) {
            Some(Credentials::Certificates(own)) => Some(Arc::new(KnownCertificates::new(own))),
            Some(Credentials::Secret(_)) | None => None,
        };
        Trust {
            known_certificates,
            program_state: Arc::default(),
            keyring,
            certificates,
            rules,
            logged: Mutex::default(),
            last_uses: Arc::default(),
            ending_clients: Mutex::default(),
        }
    }

    /// Returns whether members have certificates, and a node without one can be a member all the same.
    pub(crate) fn waives_admissions(&self) -> bool {
        self.known_certificates.is_some() && !self.is_required()
    }

    /// Logs whom the node trusts although its operator may not expect it, at each start.
    pub(crate) fn warn(&self, address: SocketAddr) {
        match self.credentials() {
            Some(_) if self.rules.insecure => tracing::warn!(
                "insecure: members without the cluster secret or a certificate are accepted too; start without \
                 --insecure when all have it"
            ),
            None if !address.ip().is_loopback() => tracing::warn!(
                %address,
                "insecure: there is no cluster secret, so the links of members are not encrypted, and until there is \
                 a token, anyone who can connect to this address can read and change all data"
            ),
            _ => {}
        }
    }

    /// Returns how this node authenticates itself to members, and verifies them. The cluster secret
    /// comes first.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        choose_credentials(self.keyring.clone(), self.certificates.clone())
    }

    /// Returns the credentials for requests to other members, and whether they are optional.
    #[cfg(feature = "join")]
    pub(crate) fn as_client(&self) -> (Option<Credentials>, bool) {
        (self.credentials(), self.rules.insecure)
    }

    /// Returns whether peers and administrators must prove that they belong to the cluster. On a
    /// loopback address, `--allow-plaintext` exempts members with certificates, so that they can
    /// change over to TLS.
    pub(crate) fn is_required(&self) -> bool {
        let is_changing_over = self.keyring.is_none() && self.rules.plaintext_clients && self.rules.is_local;
        self.credentials().is_some() && !self.rules.insecure && !is_changing_over
    }

    /// Returns whether every link of this node has the cluster secret.
    pub(crate) fn requires_secret(&self) -> bool {
        self.keyring.is_some() && self.is_required()
    }

    /// Returns the access rules of a cluster with these members. `is_known` means that they are
    /// from the system group, and `has_caught_up` that this node has applied everything that the group
    /// had decided before it started.
    pub(crate) fn access(
        &self,
        members: Arc<Members>,
        is_known: bool,
        has_caught_up: bool,
        reach: Reach,
    ) -> AccessRules {
        let TrustRules { insecure, anonymous_clients, is_local, .. } = self.rules;
        let is_open_without_identities = match anonymous_clients {
            AnonymousClients::IfLocal => is_local || insecure,
            AnonymousClients::UntilFirstIdentity | AnonymousClients::Allowed => true,
            AnonymousClients::Refused => false,
        };
        let is_always_open = anonymous_clients == AnonymousClients::Allowed;
        let refuses_anonymous = anonymous_clients == AnonymousClients::Refused;
        let knows_no_identity = is_known && !refuses_anonymous && members.identities().is_empty();
        let may_be_open = knows_no_identity && is_open_without_identities;
        AccessRules {
            changes: members.changes(),
            allows_anonymous: is_always_open || (may_be_open && has_caught_up),
            knows_no_identity,
            may_be_open,
            is_always_open,
            requires_certificates: self.requires_certificates(),
            requires_proof: self.is_required(),
            has_secret: self.keyring.is_some(),
            awaits_administrator: refuses_anonymous && members.identities().is_empty(),
            // After a downtime, the node may not know yet that a token was revoked, or that the first one exists.
            is_certain: is_known && (has_caught_up || (is_always_open && knows_no_identity)),
            has_caught_up,
            last_uses: Arc::clone(&self.last_uses),
            known_certificates: self.known_certificates.clone(),
            program_state: Arc::clone(&self.program_state),
            members,
            reach,
        }
    }

    /// Returns whether clients must use TLS.
    pub(crate) fn requires_tls(&self) -> bool {
        self.certificates.is_some() && !self.rules.plaintext_clients
    }

    /// Returns whether a certificate can authenticate a client.
    pub(crate) fn verifies_certificates(&self) -> bool {
        self.certificates.as_ref().is_some_and(|certificates| certificates.is_mutual())
    }

    /// Returns whether clients must present a certificate.
    fn requires_certificates(&self) -> bool {
        self.requires_tls() && self.verifies_certificates()
    }

    /// Returns the settings for a TLS connection whose client asks for the server `name`. Only
    /// clients with the cluster secret ask for the name in the members' certificates.
    pub(crate) fn accept(&self, name: Option<&str>) -> Result<TlsAcceptance, &'static str> {
        let certificates = self.certificates.as_ref().and_then(|certificates| certificates.server());
        match (&self.keyring, certificates) {
            (Some(keyring), None) => Ok(TlsAcceptance::Secret(keyring.server())),
            (Some(keyring), _) if Keyring::is_member_name(name) => Ok(TlsAcceptance::Secret(keyring.server())),
            (_, Some(config)) => Ok(TlsAcceptance::Certificates(config)),
            (None, None) => Err("it uses TLS, but this node has neither a certificate nor a cluster secret"),
        }
    }

    /// Returns how the other side authenticated itself in a connection with the operator's
    /// certificates.
    pub(crate) fn judge(&self, connection: &CommonState) -> Result<Proof, String> {
        let Some(certificate) = connection.peer_certificates().and_then(<[_]>::first) else {
            return Ok(Proof::Nothing);
        };
        let holder = Holder::of(certificate).map_err(|error| error.to_string())?;
        let is_member = self.keyring.is_none() && holder.is_server;
        if Keyring::is_peer(connection.alpn_protocol()) && !is_member {
            let name = holder.name;
            return Err(match self.keyring {
                Some(_) => "members of this cluster need its secret: start with --cluster-secret-file".to_owned(),
                None => format!("{name} has a client's certificate, and members need one for nodes"),
            });
        }
        Ok(if is_member {
            Proof::NodeCertificate(holder.name.into())
        } else {
            self.note_client(&holder.name, connection);
            Proof::ClientCertificate(holder.name.into())
        })
    }

    /// Reads the files again if they have changed. If that fails, the previous secrets and
    /// certificates stay in use.
    pub(crate) fn refresh(&self) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keyring) = &self.keyring {
            reload("cluster secrets", keyring.refresh(), &mut logged.trouble[0]);
        }
        if let Some(certificates) = &self.certificates {
            reload("certificates", certificates.refresh(), &mut logged.trouble[1]);
            mention_expiry(certificates, &mut logged.expiry);
        }
    }
}

fn reload(what: &str, refreshed: Result<bool, TlsError>, last: &mut String) {
    let trouble = match refreshed {
        Ok(false) => String::new(),
        Ok(true) => {
            tracing::info!("the {what} have changed: new connections use them");
            String::new()
        }
        Err(error) => error.to_string(),
    };
    if !trouble.is_empty() && *last != trouble {
        tracing::error!(error = trouble, "cannot reload the {what}: the previous ones stay in use");
    }
    *last = trouble;
}

fn mention_expiry(certificates: &Certificates, last: &mut Option<SystemTime>) {
    let now = SystemTime::now();
    let Some(expires) = certificates.expires_at().filter(|expires| *expires < now + EXPIRES_SOON) else { return };
    if last.is_some_and(|last| now < last + MENTION_EVERY) {
        return;
    }
    *last = Some(now);
    match expires.duration_since(now) {
        Ok(left) => {
            let days = left.as_secs() / (24 * 3600);
            tracing::warn!(days, "the certificate of this node expires soon: replace the file of --tls-cert");
        }
        Err(_) => tracing::error!("the certificate of this node has expired: replace the file of --tls-cert"),
    }
}

/// Returns the credentials of a member: the cluster secret, or without one its certificate, if
/// there is a CA for those of the others.
pub(crate) fn choose_credentials(
    keyring: Option<Arc<Keyring>>,
    certificates: Option<Arc<Certificates>>,
) -> Option<Credentials> {
    let certificates = certificates.filter(|certificates| certificates.is_mutual()).map(Credentials::Certificates);
    keyring.map(Credentials::Secret).or(certificates)
}
