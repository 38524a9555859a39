//! The program that a member runs.

/// The version of this program. The handshake tells it to peers, so that any node knows what all
/// members run.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The program that a member runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Program {
    /// Its version; empty if the member did not report it.
    pub version: String,
    /// The newest data format that it reads.
    pub format: u16,
}
