//! Tests who may reach a cluster and its data: secrets, certificates and tokens.

mod admissions;
mod audit;
mod audit_file;
mod backups;
mod changes;
mod hidden_past;
mod homes;
mod issuers;
mod logouts;
mod owners;
mod passwords;
mod published_rules;
mod rotations;
mod secret;
mod tls;
mod tokens;
mod unauthenticated_peers;
mod web_pages;
