//! Tests who may reach a cluster and its data: secrets, certificates and tokens.

mod audit;
mod backups;
mod changes;
mod owners;
mod passwords;
mod secret;
mod tls;
mod tokens;
mod unauthenticated_peers;
