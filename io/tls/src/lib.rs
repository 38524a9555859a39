//! Authentication of nodes and clients.
//!
//! **Members** use mutual TLS 1.3, based on the cluster secret that all of them share. Each member
//! derives the same certificate authority from it, and issues itself a certificate when it starts.
//! So there are no certificates to distribute or renew, and a peer without the secret fails in the
//! TLS handshake.
//!
//! **Clients** use certificates that an operator issues. A cluster without a secret can also use
//! them for its members.

mod authority;
mod certificates;
mod credentials;
mod error;
mod foreign;
mod holder;
mod issue;
mod keyring;
mod login;
mod member_key;
mod pem_files;
mod random;
mod secret;
mod split_session;
mod token;

pub use certificates::require_tls13;
pub use certificates::{CertificateFiles, Certificates};
pub use credentials::Credentials;
pub use error::{explain, explain_certificates, explain_handshake, is_without_tls};
pub use foreign::{ForeignTls, OptionNames};
pub use holder::Holder;
pub use holder::{admission_name, admission_name_in, revocation_of, serial_and_name, serial_and_name_in, spiffe_id};
pub use issue::{Ca, Issued, Subject};
pub use keyring::{Keyring, TlsError};
pub use login::Login;
pub use member_key::{MemberKey, PublicKey, SIGNATURE_BYTES};
pub use random::random_bytes;
pub use secret::{ClusterSecret, SecretError, SecretSource};
pub use split_session::SplitSession;
pub use token::{derive_token, generate_token, hash_token, is_generated_token};

/// The maximum size of a file. All public authorities together take less than a tenth of it.
const FILE_BYTES_MAX: usize = 4 << 20;
