//! A certificate authority for clusters whose operator has none: it issues certificates for nodes
//! and clients.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use time::{Duration, OffsetDateTime};

use crate::keyring::TlsError;

/// How long before its creation a certificate is already valid, because clocks differ.
const VALID_BEFORE: Duration = Duration::HOUR;

/// A certificate authority with its key.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
}

/// The subject of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A node, which clients and members reach under these names and IP addresses.
    Node {
        /// The name of the node.
        name: String,
        /// DNS names and IP addresses.
        hosts: Vec<String>,
    },
    /// A client. Members do not accept it as a member.
    Client {
        /// The name by which the cluster knows the client.
        name: String,
    },
}

/// A certificate with its private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl Ca {
    /// Creates an authority that is valid for this number of days.
    pub fn generate(name: &str, days: u32) -> Result<(Ca, Issued), TlsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = params(name, Vec::new(), days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let issued = Issued { certificate: params.self_signed(&key)?.pem(), key: key.serialize_pem() };
        Ok((Ca { issuer: Issuer::new(params, key) }, issued))
    }

    /// Reads an authority from its files.
    pub fn open(certificate: &Path, key: &Path) -> Result<Ca, TlsError> {
        let read = |path: &Path| {
            drey_text::read_file(path, crate::FILE_BYTES_MAX)
                .map_err(|error| TlsError::Files(format!("cannot read {}: {error}", path.display())))
        };
        let unusable =
            |path: &Path, error: rcgen::Error| TlsError::Files(format!("cannot use {}: {error}", path.display()));
        let private = KeyPair::from_pem(&read(key)?).map_err(|error| unusable(key, error))?;
        let issuer = Issuer::from_ca_cert_pem(&read(certificate)?, private);
        Ok(Ca { issuer: issuer.map_err(|error| unusable(certificate, error))? })
    }

    /// Issues a certificate that is valid for this number of days.
    pub fn issue(&self, subject: &Subject, days: u32) -> Result<Issued, TlsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let (name, hosts) = match subject {
            Subject::Node { name, hosts } => (name, hosts.clone()),
            Subject::Client { name } => (name, Vec::new()),
        };
        let mut params = params(name, hosts, days)?;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(subject, Subject::Node { .. }) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(Issued { certificate: params.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn params(name: &str, hosts: Vec<String>, days: u32) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    params.not_before = now - VALID_BEFORE;
    params.not_after = now + Duration::days(days.into());
    Ok(params)
}
