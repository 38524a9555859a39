//! Reads certificates and keys in PEM.

use std::fmt;
use std::fs::File;
use std::path::Path;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::keyring::{TlsError, provider};

/// Reads a chain and its key. The key's certificate comes first, wherever the file has it.
pub(crate) fn read_own(
    chain: &Path,
    key: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let key = read_key(key)?;
    let mut chain = read_certificates(chain)?;
    if let Ok(signer) = provider().key_provider.load_private_key(key.clone_key()) {
        let is_own =
            |it: &CertificateDer<'static>| CertifiedKey::new(vec![it.clone()], signer.clone()).keys_match().is_ok();
        let place = chain.iter().position(is_own).unwrap_or(0);
        chain[..=place].reverse();
    }
    Ok((chain, key))
}

pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let file = read_file(path)?;
    PrivateKeyDer::from_pem_slice(&file).map_err(|error| match String::from_utf8_lossy(&file) {
        text if text.contains("ENCRYPTED") => unreadable(path, &"its key needs a password: openssl pkey removes that"),
        text if text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY") => {
            unreadable(path, &"it has a certificate, and no PEM section with a key")
        }
        _ => unusable(path, &error),
    })
}

pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes = File::open(path).and_then(|file| drey_text::read_bytes(file, crate::FILE_BYTES_MAX));
    let bytes = bytes.map_err(|error| unreadable(path, &error))?;
    if matches!(bytes[..], [0x30, 0x81..=0x83, ..]) {
        let why = "it is DER or PKCS #12, and not PEM: openssl x509, pkey or pkcs12 converts it";
        return Err(unreadable(path, &why));
    }
    // The text between the sections may have any encoding. Pasted lines are often indented, and
    // joined files have their byte order marks, and may lack a line break between them.
    let text = drey_text::decode_lossy(&bytes).replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes())
}

pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_slice_iter(&read_file(path)?).collect::<Result<Vec<_>, _>>();
    match read {
        Ok(certificates) if certificates.is_empty() => Err(unreadable(path, &"it has no certificate")),
        Ok(certificates) => Ok(certificates),
        Err(error) => Err(unusable(path, &error)),
    }
}

/// Describes an error of a PEM file in words.
fn unusable(path: &Path, error: &pem::Error) -> TlsError {
    match error {
        pem::Error::NoItemsFound => unreadable(path, &"it has no PEM section with a key"),
        pem::Error::MissingSectionEnd { .. } => unreadable(path, &"the end of a PEM section is missing"),
        pem::Error::Io(error) => unreadable(path, error),
        _ => unreadable(path, &"it is not a PEM file, or it needs a password"),
    }
}

pub(crate) fn unreadable(path: &Path, why: &dyn fmt::Display) -> TlsError {
    TlsError::Files(format!("cannot use {}: {why}", path.display()))
}
