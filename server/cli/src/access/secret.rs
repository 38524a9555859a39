//! The cluster secret on the command line: `drey secret`, and the option that names its file.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use drey_client::{ClusterSecret, Keyring, SecretSource};

use crate::output::Output;
use crate::{CommonArgs, Exit, Failure};

/// The environment variable that holds the secret itself. There is no such option, because every
/// user of a machine can see the arguments of its processes.
pub(crate) const VARIABLE: &str = "DREY_CLUSTER_SECRET";

/// How a node or a command proves that it belongs to a cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct SecretArgs {
    /// File with the cluster secret, for clusters that have one
    ///
    /// Members need it, and so do the commands that change the members. DREY_CLUSTER_SECRET can
    /// hold the secret itself.
    #[arg(long, global = true, value_name = "FILE", env = "DREY_CLUSTER_SECRET_FILE", hide_env = true)]
    pub cluster_secret_file: Option<PathBuf>,
}

impl SecretArgs {
    /// Returns the source of the secret, if the user set one.
    pub fn source(&self) -> Option<SecretSource> {
        let file = self.cluster_secret_file.clone().map(SecretSource::File);
        let text = || std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()).map(SecretSource::Text);
        if crate::contexts::replaces_variables() { file } else { file.or_else(text) }
    }

    /// Reads the keys for a client.
    pub(crate) fn keyring(&self) -> Result<Option<Arc<Keyring>>, Failure> {
        let keyring = self.source().map(Keyring::open).transpose();
        let keyring = keyring.map_err(|error| {
            Failure::usage(
                "cannot use the cluster secret",
                &error.to_string(),
                "drey node --cluster-secret-file FILE, with the same file as the nodes",
            )
        })?;
        Ok(keyring.map(Arc::new))
    }
}

/// Runs `drey secret`.
pub fn secret(common: &CommonArgs) -> Exit {
    let printed = ClusterSecret::generate()
        .map_err(|error| Failure::local("cannot generate a secret", &std::io::Error::other(error)))
        .and_then(|secret| {
            let mut output = Output::stdout(common.output);
            output.make_private();
            output.line(secret.reveal())?;
            Ok(output.finish()?)
        });
    match printed {
        Ok(()) => Exit::Success,
        Err(failure) => {
            failure.report();
            failure.exit
        }
    }
}
