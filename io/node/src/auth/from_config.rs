//! Reads the secret and the certificates that the settings of a node name.

use std::net::SocketAddr;
use std::sync::Arc;

use drey_tls::{Certificates, Keyring};

use super::trust::{Trust, TrustRules};
use crate::config::Config;
use crate::error::StartError;

/// Returns the rules for the connections of a node that listens on `address`. Without a secret or a
/// CA, members cannot authenticate each other. Other machines must not reach the node then, unless
/// the operator allows this.
pub(crate) fn trust(config: &Config, address: Option<SocketAddr>) -> Result<Trust, StartError> {
    let rules = TrustRules {
        insecure: config.insecure,
        plaintext_clients: config.plaintext_clients,
        anonymous_clients: config.anonymous_clients,
        is_local: address.is_none_or(|address| address.ip().is_loopback()),
    };
    let trust = Trust::new(keyring(config)?, certificates(config)?, rules);
    let reachable = address.filter(|address| !address.ip().is_loopback());
    if let Some(address) = reachable.filter(|_| trust.credentials().is_none() && !config.insecure) {
        return Err(StartError::Insecure { address });
    }
    Ok(trust)
}

/// Reads the secret of the cluster, if the settings name one.
pub(crate) fn keyring(config: &Config) -> Result<Option<Arc<Keyring>>, StartError> {
    Ok(config.cluster_secret.clone().map(Keyring::open).transpose()?.map(Arc::new))
}

/// Reads the certificates of the node, if the settings name any.
pub(crate) fn certificates(config: &Config) -> Result<Option<Arc<Certificates>>, StartError> {
    let files = config.certificates.clone();
    Ok(Some(files).filter(|files| !files.is_empty()).map(Certificates::open_for_node).transpose()?.map(Arc::new))
}
