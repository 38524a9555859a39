//! Certificates that an operator issues: for clients, and for members without a cluster secret.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::SystemTime;

use ring::digest;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::holder::Holder;
use crate::keyring::{PEER_PROTOCOL, TlsError, provider};
use crate::pem_files::{read_certificates, read_file, read_key, read_own, unreadable};

/// The maximum size of the list of CA names that clients get, in bytes.
const CA_NAMES_BYTES_MAX: usize = 16 << 10;

static REQUIRES_TLS13: AtomicBool = AtomicBool::new(false);

/// Lets the nodes that this process starts from now on refuse TLS 1.2.
pub fn require_tls13() {
    REQUIRES_TLS13.store(true, Relaxed);
}

/// The files of a node or a client, in PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The own certificate, followed by those between it and the CA.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The CAs that must have issued the certificates of others.
    pub ca: Option<PathBuf>,
}

/// The TLS settings for these files. They are renewed when the files change.
pub struct Certificates {
    files: CertificateFiles,
    /// The fingerprint of the files when they were last read.
    seen: Mutex<Fingerprint>,
    current: RwLock<Current>,
    /// The name to ask another product's server for, instead of its host.
    pub(crate) server_name: Option<ServerName<'static>>,
}

type Fingerprint = Vec<u8>;

struct Current {
    fingerprint: Fingerprint,
    server: Option<Arc<ServerConfig>>,
    client: Option<Arc<ClientConfig>>,
    peer: Option<Arc<ClientConfig>>,
    own: Option<Holder>,
    admission_name: Option<String>,
    authorities: Vec<Holder>,
}

/// The contents of the files at one moment.
struct Contents {
    own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    roots: Option<Arc<RootCertStore>>,
    authorities: Vec<Holder>,
}

impl Certificates {
    /// Reads the files. A node needs a certificate with its key, and a client needs a CA.
    pub fn open(files: CertificateFiles) -> Result<Certificates, TlsError> {
        if files.certificate.is_some() != files.key.is_some() {
            return Err(TlsError::Files("--tls-cert and --tls-key belong together: set both".to_owned()));
        }
        let fingerprint = files.fingerprint()?;
        let current = Current::of(&files, fingerprint.clone())?;
        Ok(Certificates { files, seen: Mutex::new(fingerprint), current: RwLock::new(current), server_name: None })
    }

    /// Returns settings that never change.
    pub(crate) fn of_foreign(
        client: ClientConfig,
        server_name: Option<ServerName<'static>>,
    ) -> Result<Certificates, TlsError> {
        let mut certificates = Certificates { server_name, ..Certificates::open(CertificateFiles::default())? };
        certificates.current.get_mut().unwrap_or_else(PoisonError::into_inner).client = Some(Arc::new(client));
        Ok(certificates)
    }

    /// Reads the files of a node, which needs a certificate.
    pub fn open_for_node(files: CertificateFiles) -> Result<Certificates, TlsError> {
        if files.certificate.is_none() && files.key.is_none() {
            return Err(TlsError::Files(
                "--tls-ca needs --tls-cert and --tls-key, the node's own certificate".to_owned(),
            ));
        }
        Certificates::open(files)
    }

    /// Reads the files of a client, which needs a CA.
    pub fn open_for_client(files: CertificateFiles) -> Result<Certificates, TlsError> {
        if files.ca.is_none() {
            return Err(TlsError::Files("TLS needs --tls-ca, the CA that the nodes' certificates are from".to_owned()));
        }
        Certificates::open(files)
    }

    /// Reads the files again. Returns whether they have changed. A change only counts once two
    /// calls read the same content, because the files may just be written. Existing connections are
    /// not affected.
    pub fn refresh(&self) -> Result<bool, TlsError> {
        let fingerprint = self.files.fingerprint()?;
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let is_half_written = *seen != fingerprint;
        (*seen).clone_from(&fingerprint);
        if is_half_written || self.with(|current| current.fingerprint == fingerprint) {
            return Ok(false);
        }
        let renewed = Current::of(&self.files, fingerprint)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = renewed;
        Ok(true)
    }

    /// Returns the settings for a connection that was accepted.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.with(|current| current.server.clone())
    }

    /// Returns the settings for a connection to a node, as a client.
    pub fn client(&self) -> Option<Arc<ClientConfig>> {
        self.with(|current| current.client.clone())
    }

    /// Returns the settings for a connection to a member, as a member.
    pub fn peer(&self) -> Option<Arc<ClientConfig>> {
        self.with(|current| current.peer.clone())
    }

    /// Returns whether the other side must present a certificate.
    pub fn is_mutual(&self) -> bool {
        self.files.ca.is_some()
    }

    /// Returns when the own certificate expires.
    pub fn expires_at(&self) -> Option<SystemTime> {
        self.with(|current| current.own.as_ref().map(|own| own.expires_at))
    }

    /// Returns the name under which the holder of the own certificate is admitted as a node.
    pub fn admission_name(&self) -> Option<String> {
        self.with(|current| current.admission_name.clone())
    }

    /// Returns the trusted CAs, and the intermediate ones of the own chain.
    pub fn authorities(&self) -> Vec<Holder> {
        self.with(|current| current.authorities.clone())
    }

    fn with<T>(&self, read: impl FnOnce(&Current) -> T) -> T {
        read(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Certificates").field("files", &self.files).finish_non_exhaustive()
    }
}

impl CertificateFiles {
    /// Returns whether no file is named.
    pub fn is_empty(&self) -> bool {
        *self == CertificateFiles::default()
    }

    /// Reads each file by itself, for settings that do not name all of them yet.
    pub fn read_each(&self) -> Result<(), TlsError> {
        self.certificate.as_deref().map(read_certificates).transpose()?;
        self.key.as_deref().map(read_key).transpose()?;
        CertificateFiles { ca: self.ca.clone(), ..CertificateFiles::default() }.read().map(drop)
    }

    fn fingerprint(&self) -> Result<Fingerprint, TlsError> {
        let mut context = digest::Context::new(&digest::SHA256);
        for path in [&self.certificate, &self.key, &self.ca].into_iter().flatten() {
            let bytes = read_file(path)?;
            context.update(&(bytes.len() as u64).to_le_bytes());
            context.update(&bytes);
        }
        Ok(context.finish().as_ref().to_vec())
    }

    fn read(&self) -> Result<Contents, TlsError> {
        let own = match (&self.certificate, &self.key) {
            (Some(certificate), Some(key)) => Some(read_own(certificate, key)?),
            _ => None,
        };
        let mut authorities = Vec::<Holder>::new();
        let roots = self.ca.as_ref().map(|path| {
            let mut roots = RootCertStore::empty();
            for root in read_certificates(path)? {
                authorities.extend(Holder::of(&root));
                roots.add(root).map_err(|_| unreadable(path, &"one of its certificates is damaged"))?;
            }
            Ok::<_, TlsError>(Arc::new(roots))
        });
        // A renewed CA can stand beside its former certificate.
        authorities.sort_by(|one, other| one.name.cmp(&other.name).then(other.expires_at.cmp(&one.expires_at)));
        authorities.dedup_by(|one, other| one.name == other.name);
        authorities.extend(own.iter().flat_map(|(chain, _)| chain.iter().skip(1)).flat_map(Holder::of));
        Ok(Contents { own, roots: roots.transpose()?, authorities })
    }
}

impl Current {
    fn of(files: &CertificateFiles, fingerprint: Fingerprint) -> Result<Current, TlsError> {
        let Contents { own, roots, authorities } = files.read()?;
        let provider = Arc::new(provider());
        let wrong_key = |error: rustls::Error| {
            let named = |path: &Option<PathBuf>| path.as_deref().unwrap_or(Path::new("")).display().to_string();
            let (certificate, key) = (named(&files.certificate), named(&files.key));
            let why = match error {
                rustls::Error::InconsistentKeys(_) => "they do not belong together".to_owned(),
                rustls::Error::General(_) => {
                    "drey takes keys of RSA with 2048 bits or more, P-256, P-384 and Ed25519".to_owned()
                }
                rustls::Error::InvalidCertificate(wrong) => {
                    crate::error::explain_certificate(&wrong).replacen("its ", "the ", 1)
                }
                _ => "TLS does not support them".to_owned(),
            };
            TlsError::Files(format!("cannot use {certificate} with the key {key}: {why}"))
        };
        let admission_name = own.as_ref().and_then(|(chain, _)| crate::holder::admission_name(chain.first()?));
        let holder = own.as_ref().and_then(|(chain, _)| chain.first()).map(Holder::of).transpose()?;
        let client = match &roots {
            Some(roots) => Some(client_config(Arc::clone(roots), &provider, &own, wrong_key)?),
            None => None,
        };
        let peer = client.clone().filter(|_| own.is_some()).map(|mut peer| {
            peer.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
            Arc::new(peer)
        });
        let server = own.map(|own| server_config(roots, &provider, own, wrong_key)).transpose()?.map(Arc::new);
        Ok(Current {
            fingerprint,
            server,
            client: client.map(Arc::new),
            peer,
            own: holder,
            admission_name,
            authorities,
        })
    }
}

fn server_config(
    roots: Option<Arc<RootCertStore>>,
    provider: &Arc<CryptoProvider>,
    (chain, key): (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>),
    wrong_key: impl FnOnce(rustls::Error) -> TlsError,
) -> Result<ServerConfig, TlsError> {
    let only_tls13 = [&rustls::version::TLS13];
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(if REQUIRES_TLS13.load(Relaxed) { &only_tls13 } else { rustls::DEFAULT_VERSIONS })
        .map_err(TlsError::setup)?;
    let builder = match roots {
        Some(roots) => {
            let names: usize = roots.subjects().iter().map(|name| name.as_ref().len() + 2).sum();
            let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(provider));
            // A TLS message has no space for the names of many CAs. Clients can do without them.
            let verifier = if names > CA_NAMES_BYTES_MAX { verifier.clear_root_hint_subjects() } else { verifier };
            // Clients without a certificate get an error reply that says so, and health checks need
            // none.
            let verifier = verifier.allow_unauthenticated().build().map_err(TlsError::setup)?;
            builder.with_client_cert_verifier(verifier)
        }
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_single_cert(chain, key).map_err(wrong_key)?;
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec(), b"h2".to_vec(), b"http/1.1".to_vec()];
    // There are no sessions to resume: otherwise a client could reconnect although its CA was
    // removed.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn client_config(
    roots: Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    own: &Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    wrong_key: impl FnOnce(rustls::Error) -> TlsError,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::setup)?
        .with_root_certificates(roots);
    let mut config = match own {
        Some((chain, key)) => builder.with_client_auth_cert(chain.clone(), key.clone_key()).map_err(wrong_key)?,
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}
