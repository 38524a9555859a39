//! TLS to other products: Redis, etcd and S3.
//!
//! Their certificates are often made with one line of `openssl`, and break rules of the web. So with a CA that the user
//! names, a certificate may be that CA itself, have version 1, or have its host only as its common name. Its issuer,
//! its time and its name are always verified, unless its fingerprint is pinned.

use std::path::Path;
use std::sync::Arc;

use ring::digest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use crate::error::explain_certificate;
use crate::keyring::provider;
use crate::pem_files::{read_certificates, read_own, unreadable};
use crate::{CertificateFiles, Certificates, Credentials, TlsError};

/// How to verify another product's server, and how to log in there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignTls {
    /// Without a CA, those of the system count.
    pub files: CertificateFiles,
    /// The name that the certificate must have, instead of the host.
    pub server_name: Option<String>,
    /// The SHA-256 fingerprints of the only certificates to accept, separated by commas.
    pub fingerprints: Option<String>,
    /// What the user calls these settings.
    pub options: OptionNames,
}

/// The names of options, for errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OptionNames {
    /// That of the file with the CA.
    pub ca: &'static str,
    /// That of the server's name.
    pub server_name: &'static str,
    /// That of the fingerprints. It is empty if the user can set neither them nor the server's name.
    pub fingerprint: &'static str,
}

/// Why a certificate is refused, and what would help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Rejection(String);

#[derive(Debug)]
struct Verifier {
    settings: ForeignTls,
    provider: Arc<CryptoProvider>,
    roots: RootCertStore,
    /// The certificates of the user's file.
    named: Vec<CertificateDer<'static>>,
    pinned: Vec<String>,
}

impl ForeignTls {
    /// Reads the files.
    pub fn config(&self) -> Result<ClientConfig, TlsError> {
        self.config_trusting(self.files.ca.as_deref().map(read_certificates).transpose()?)
    }

    /// Like [`ForeignTls::config`], with the certificate authorities in a text instead of a file.
    pub fn config_with_authorities(&self, pem: &str) -> Result<ClientConfig, TlsError> {
        match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
            Ok(named) if !named.is_empty() => self.config_trusting(Some(named)),
            _ => Err(TlsError::Files(format!("{} has no certificates in PEM", self.options.ca))),
        }
    }

    fn config_trusting(&self, named: Option<Vec<CertificateDer<'static>>>) -> Result<ClientConfig, TlsError> {
        let provider = Arc::new(provider());
        let pinned = self.fingerprints.iter().flat_map(|list| list.split(',')).map(|text| self.fingerprint_in(text));
        let pinned = pinned.collect::<Result<_, _>>()?;
        let mut roots = RootCertStore::empty();
        // webpki would let the certificate of a server issue others.
        let may_issue = |named: &&CertificateDer<'_>| parse(named).is_ok_and(|parsed| is_authority(&parsed));
        roots.add_parsable_certificates(match &named {
            Some(named) => named.iter().filter(may_issue).cloned().collect(),
            None => rustls_native_certs::load_native_certs().certs,
        });
        let named = named.unwrap_or_default();
        let verifier = Verifier { settings: self.clone(), provider: Arc::clone(&provider), roots, named, pinned };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder =
            builder.map_err(TlsError::setup)?.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(match self.files.certificate.as_ref().zip(self.files.key.as_ref()) {
            Some((chain, key)) => builder.with_client_cert_resolver(Arc::new(own_certificate(chain, key)?)),
            None => builder.with_no_client_auth(),
        })
    }

    /// Returns the same for drey's own clients, which also send the server's name.
    pub fn credentials(&self) -> Result<Credentials, TlsError> {
        let name = self.server_name.clone().and_then(|name| ServerName::try_from(name).ok());
        Ok(Credentials::Certificates(Arc::new(Certificates::of_foreign(self.config()?, name)?)))
    }

    /// Also takes the whole output of `openssl x509 -fingerprint -sha256`.
    fn fingerprint_in(&self, text: &str) -> Result<String, TlsError> {
        let text = text.rsplit('=').next().unwrap_or_default().trim().to_ascii_lowercase();
        let digits = text.trim_start_matches("sha256:").replace(':', "");
        if digits.len() == 2 * digest::SHA256_OUTPUT_LEN && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Ok(digits);
        }
        Err(TlsError::Files(format!(
            "{} needs 64 hexadecimal digits, as openssl x509 -noout -fingerprint -sha256 prints them",
            self.options.fingerprint
        )))
    }
}

/// Unlike rustls, this takes a certificate of version 1.
fn own_certificate(chain_path: &Path, key_path: &Path) -> Result<SingleCertAndKey, TlsError> {
    let (chain, key) = read_own(chain_path, key_path)?;
    let key = provider().key_provider.load_private_key(key);
    let key = key.map_err(|_| {
        unreadable(key_path, &"drey takes keys of RSA with 2048 bits or more, P-256, P-384 and Ed25519")
    })?;
    if public_key(&chain[0]).ok() != key.public_key() {
        return Err(unreadable(chain_path, &format_args!("it does not belong to the key {}", key_path.display())));
    }
    Ok(CertifiedKey::new(chain, key).into())
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, CertificateError> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|_| CertificateError::BadEncoding)
}

fn public_key<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, CertificateError> {
    Ok(parse(certificate)?.tbs_certificate.subject_pki.raw.into())
}

/// An old root does not say that it is one.
fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca()
        || (matches!(certificate.basic_constraints(), Ok(None)) && certificate.subject() == certificate.issuer())
}

/// Returns whether a CA has directly issued a certificate for servers that webpki refuses for its form.
fn has_issued(ca: &X509Certificate<'_>, leaf: &X509Certificate<'_>) -> bool {
    (leaf.version() == X509Version::V1 || leaf.is_ca())
        && leaf.extended_key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.server_auth))
        && is_authority(ca)
        && matches!(ca.name_constraints(), Ok(None))
        && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&leaf.signature_algorithm.algorithm)
        && leaf.verify_signature(Some(ca.public_key())).is_ok()
}

impl Verifier {
    fn check_issuer(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = parse(leaf)?;
        let vouches =
            |named: &CertificateDer<'_>| named == leaf || parse(named).is_ok_and(|ca| has_issued(&ca, &parsed));
        match now.as_secs().cast_signed() {
            now_s if now_s < parsed.validity().not_before.timestamp() => Err(CertificateError::NotValidYet.into()),
            now_s if now_s > parsed.validity().not_after.timestamp() => Err(CertificateError::Expired.into()),
            _ if self.named.iter().any(vouches) => Ok(()),
            _ if parsed.version() == X509Version::V1 || parsed.is_ca() => Err(CertificateError::UnknownIssuer.into()),
            _ => {
                let algorithms = self.provider.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&leaf.try_into()?, &self.roots, chain, now, algorithms)
            }
        }
    }

    fn check_name(&self, leaf: &CertificateDer<'_>, expected: &str) -> Result<(), String> {
        let parsed = parse(leaf).map_err(|wrong| explain_certificate(&wrong))?;
        if !self.named.is_empty() && matches!(parsed.subject_alternative_name(), Ok(None)) {
            return match parsed.subject().iter_common_name().find_map(|name| name.as_str().ok()) {
                Some(name) if name.eq_ignore_ascii_case(expected) => Ok(()),
                name => Err(format!(
                    "its certificate is for {}, not for {expected}",
                    name.unwrap_or("no name").escape_debug()
                )),
            };
        }
        let name = ServerName::try_from(expected).map_err(|_| format!("its certificate is not for {expected}"))?;
        ParsedCertificate::try_from(leaf)
            .and_then(|leaf| verify_server_name(&leaf, &name))
            .map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &Error) -> String {
        let option = self.settings.options.ca;
        match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) if self.named.is_empty() => {
                format!("its certificate is not from a CA of this system, and {option} names no other")
            }
            Error::InvalidCertificate(wrong) => explain_certificate(wrong).replace("--tls-ca", option),
            _ => "its certificate cannot be verified".to_owned(),
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let OptionNames { server_name, fingerprint, .. } = self.settings.options;
        let own: String =
            digest::digest(&digest::SHA256, leaf).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let pin = format!("if you have checked this certificate, set {fingerprint} to {own}");
        let advise = |why: String, advice: &str| if fingerprint.is_empty() { why } else { format!("{why}; {advice}") };
        let why = if self.pinned.contains(&own) {
            return Ok(ServerCertVerified::assertion());
        } else if !self.pinned.is_empty() {
            format!("its certificate has the fingerprint {own}, which {fingerprint} does not name")
        } else if let Err(error) = self.check_issuer(leaf, chain, now) {
            advise(self.explain(&error), &pin)
        } else if let Err(why) = self.check_name(leaf, self.settings.server_name.as_deref().unwrap_or(&host.to_str())) {
            advise(why, &format!("set {server_name} to its name, or, {pin}"))
        } else {
            return Ok(ServerCertVerified::assertion());
        };
        Err(Error::Other(OtherError(Arc::new(Rejection(why)))))
    }

    /// The functions of rustls for these signatures refuse a certificate of version 1, so both use its key alone.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(leaf)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.provider.signature_verification_algorithms.mapping.iter();
        let mut algorithms =
            schemes.filter(|(scheme, _)| *scheme == signed.scheme).flat_map(|(_, algorithms)| *algorithms);
        match algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &public_key(leaf)?,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
