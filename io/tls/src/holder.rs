//! The holder of a certificate.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::keyring::TlsError;
use crate::pem_files::{read_certificates, unreadable};

/// The holder, as the certificate names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The common name; without one, the first DNS name.
    pub name: String,
    /// Whether the certificate is for a server. Members need such a certificate, so that no client
    /// can act as one.
    pub is_server: bool,
    /// When the certificate expires.
    pub expires_at: SystemTime,
}

impl Holder {
    /// Reads a certificate. TLS has already verified its issuer.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Holder, TlsError> {
        let damaged = || TlsError::Files("cannot read a certificate: it is damaged".to_owned());
        let (_, certificate) = X509Certificate::from_der(certificate).map_err(|_| damaged())?;
        let common_name = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok());
        let others = certificate.subject_alternative_name().ok().flatten();
        let dns_name = others.and_then(|others| {
            others.value.general_names.iter().find_map(|name| match name {
                GeneralName::DNSName(name) => Some(*name),
                _ => None,
            })
        });
        let usage = certificate.extended_key_usage().map_err(|_| damaged())?;
        let expires = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or_default();
        Ok(Holder {
            name: common_name.or(dns_name).unwrap_or_default().to_owned(),
            is_server: usage.is_some_and(|usage| usage.value.server_auth || usage.value.any),
            expires_at: SystemTime::UNIX_EPOCH + Duration::from_secs(expires),
        })
    }
}

/// Returns the SPIFFE ID of a certificate. The standard allows such a certificate only one URI.
pub fn spiffe_id(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let names = &parsed.subject_alternative_name().ok()??.value.general_names;
    let mut uris = names.iter().filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None });
    match (uris.next(), uris.next()) {
        (Some(uri), None) if uri.starts_with("spiffe://") => Some(uri.to_owned()),
        _ => None,
    }
}

/// Returns the name under which a node with this certificate is admitted. A renewal keeps it.
pub fn admission_name(certificate: &CertificateDer<'_>) -> Option<String> {
    spiffe_id(certificate).or_else(|| Some(Holder::of(certificate).ok()?.name))
}

/// Like [`admission_name`], for the first certificate in a file.
pub fn admission_name_in(path: &Path) -> Result<String, TlsError> {
    read_holder(path, admission_name)
}

/// Returns the serial number of a certificate in hexadecimal, and the name of its holder.
pub fn serial_and_name(certificate: &CertificateDer<'_>) -> Option<(String, String)> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some((parsed.raw_serial_as_string(), Holder::of(certificate).ok()?.name))
}

/// Like [`serial_and_name`], for the first certificate in a file.
pub fn serial_and_name_in(path: &Path) -> Result<(String, String), TlsError> {
    read_holder(path, serial_and_name)
}

fn read_holder<T>(path: &Path, read: fn(&CertificateDer<'_>) -> Option<T>) -> Result<T, TlsError> {
    let certificates = read_certificates(path)?;
    if certificates.first().is_some_and(|first| X509Certificate::from_der(first).is_ok_and(|(_, it)| it.is_ca())) {
        return Err(unreadable(path, &"it belongs to an authority, which only --tls-ca adds or removes"));
    }
    certificates.first().and_then(read).ok_or_else(|| unreadable(path, &"it is damaged"))
}

/// Returns the text under which a cluster revokes a certificate. A fingerprint would not do, because the holder of a
/// certificate can change its ECDSA signature into another valid one.
pub fn revocation_of(serial: &str, name: &str) -> Option<String> {
    let digits = serial.replace(':', "").to_ascii_lowercase();
    let is_number = !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_number.then(|| format!("{:0>1} {name}", digits.trim_start_matches('0')))
}
