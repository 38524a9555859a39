//! The certificate authority that all members derive from the cluster secret.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, SerialNumber, date_time_ymd,
};
use ring::hkdf;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::secret::ClusterSecret;

/// The name in the certificates of all members. A certificate only proves that its owner knows the
/// secret. The handshake of the peer protocol identifies the member.
pub(crate) const MEMBER_NAME: &str = "member.drey";

/// The bytes before the 32 bytes of an Ed25519 private key in PKCS #8 (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// The authority of one secret.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The root certificate, with which others verify members.
    pub root: CertificateDer<'static>,
}

/// A certificate and its key.
pub(crate) struct Issued {
    pub certificate: CertificateDer<'static>,
    pub key: PrivateKeyDer<'static>,
}

impl Authority {
    /// Derives the authority from the secret. The same secret gives the same key everywhere.
    pub(crate) fn of(secret: &ClusterSecret) -> Result<Authority, rcgen::Error> {
        let mut pkcs8 = ED25519_PKCS8_PREFIX.to_vec();
        pkcs8.extend_from_slice(&derive_key(secret));
        let key = KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8))?;
        let mut params = params("drey cluster", Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.serial_number = Some(SerialNumber::from(1));
        let root = params.self_signed(&key)?.der().clone();
        Ok(Authority { issuer: Issuer::new(params, key), root })
    }

    /// Issues a certificate for this process, with a key of its own.
    pub(crate) fn issue(&self) -> Result<Issued, rcgen::Error> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = params("drey member", vec![MEMBER_NAME.to_owned()])?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &self.issuer)?.der().clone();
        Ok(Issued { certificate, key: PrivatePkcs8KeyDer::from(key.serialize_der()).into() })
    }
}

/// Returns the parameters of a certificate, with the longest validity that X.509 allows. Only the
/// secret decides who is a member, and a wrong wall clock must not split a cluster.
fn params(name: &str, subject_names: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(subject_names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    Ok(params)
}

fn derive_key(secret: &ClusterSecret) -> [u8; 32] {
    let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"drey cluster secret, version 1");
    let extracted = salt.extract(secret.reveal().as_bytes());
    let mut key = [0; 32];
    extracted
        .expand(&[b"certificate authority"], hkdf::HKDF_SHA256)
        .and_then(|expanded| expanded.fill(&mut key))
        .expect("HKDF-SHA256 gives up to 8,160 bytes");
    key
}
