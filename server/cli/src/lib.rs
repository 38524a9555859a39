//! The `drey` command: its command line, and the commands that talk to a running cluster.
//!
//! These commands are ordinary clients. Each makes one or two calls through drey-client and prints
//! one reply to stdout: text on a terminal, one JSON object per line otherwise. Errors go to
//! stderr, and the exit code tells scripts how the command ended: see [`Exit`].
//!
//! - [`options`] parses the command line, [`mod@config`] the settings of a node, and [`context`]
//!   connects to the cluster, with the options that [`contexts`] has saved;
//! - [`keys`], [`buckets`], [`history`], [`backup`], [`cluster`], [`access`] and [`live`] have the
//!   commands, by subject, and [`offline`] those for the files of a stopped node;
//! - [`mod@shell`], `top` and [`demo`] are interactive;
//! - [`habits`] notices commands that are meant as for etcdctl, Consul or redis-cli;
//! - [`output`] prints results and errors, and [`child`] runs the user's commands.

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![cfg_attr(not(feature = "terminal-ui"), allow(dead_code, reason = "only the UIs use some functions"))]

mod access;
mod backup;
mod bench;
mod buckets;
mod child;
mod cluster;
pub mod config;
mod context;
mod contexts;
pub mod demo;
mod habits;
mod history;
mod keys;
pub mod limited_input;
mod live;
mod manual;
mod offline;
mod options;
mod output;
mod resp;
mod shell;
#[cfg(feature = "terminal-ui")]
mod top;
mod version;

pub use access::cert::{CertCommand, cert};
pub use access::credentials::{TlsArgs, TokenArgs, read_token};
pub use access::secret::{SecretArgs, secret};
pub use bench::run as bench;
pub use buckets::BucketCommand;
pub use child::run_with_parent;
pub use cluster::ClusterCommand;
pub use config::command::{ConfigCommand, config};
pub use config::startup::Startup;
pub use config::stray_variables::stray_variables;
pub use context::run;
use context::{Context, suggest_access};
pub use contexts::command::context;
pub use keys::KeyCommand;
pub use live::LiveCommand;
pub use manual::{CompletionsArgs, ManArgs, ReferenceArgs, completions, man, print_page};
pub use offline::recovery_plan::describe as describe_survivor;
pub use offline::{CheckArgs, LogCommand, RecoverArgs, check, log, recover};
pub use options::failover::FailoverArgs;
pub use options::parse::{command, command_groups, parse, parse_start_args};
pub use options::start::{DemoArgs, Engine, InitialMember, LiveArgs, Runtime, StartArgs};
pub use options::{Cli, ClientCommand, Command, CommonArgs, SERVER_DEFAULT};
pub use output::failure::{Exit, Failure};
pub use shell::shell;
pub use version::{set_commit, version};
