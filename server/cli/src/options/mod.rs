//! The commands and options of `drey`, as clap parses them.
//!
//! - [`start`] has the options of a node;
//! - [`mod@parse`] parses a command line and explains its errors, also those that come from the habits
//!   of [`other_systems`];
//! - [`address`] parses addresses, and [`paths`] paths.

pub(crate) mod address;
mod apis;
mod etcd_flags;
pub(crate) mod failover;
pub(crate) mod other_systems;
pub(crate) mod parse;
pub(crate) mod paths;
mod security;
pub(crate) mod start;

use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use drey_service::text::duration;

use crate::access::admit::AdmitArgs;
use crate::access::cert;
use crate::access::issuers::IssuerCommand;
use crate::access::roles::RoleCommand;
use crate::access::tenants::TenantCommand;
use crate::backup::{self, snapshot};
use crate::buckets::import::CompareCommand;
use crate::buckets::update::UpdateArgs;
use crate::cluster::promote::PromoteArgs;
use crate::contexts::command::ContextCommand;
use crate::contexts::{self, Given};
use crate::history::HistoryCommand;
use crate::live::load::LoadCommand;
use crate::output::Format;
use crate::{
    BucketCommand, CertCommand, CheckArgs, ClusterCommand, CompletionsArgs, ConfigCommand, DemoArgs, KeyCommand,
    LiveCommand, LogCommand, ManArgs, RecoverArgs, ReferenceArgs, SecretArgs, StartArgs, TlsArgs, TokenArgs, child,
    manual, shell,
};

/// The address that a command connects to by default.
pub const SERVER_DEFAULT: &str = "127.0.0.1:9000";

/// A replicated, ordered key-value store
#[derive(Debug, Parser)]
#[command(name = "drey", version, arg_required_else_help = true, max_term_width = 100, after_help = EXAMPLES)]
pub struct Cli {
    /// The options of all commands.
    #[command(flatten)]
    pub common: CommonArgs,
    /// The command.
    #[command(subcommand)]
    pub command: Command,
    /// The options that the user has given, which a context does not replace.
    #[arg(skip)]
    pub given: Given,
}

const EXAMPLES: &str = "\
Examples:
  drey start                    Start a node on 127.0.0.1:9000, in this terminal
  drey set greeting hello       Write a key, in another terminal
  drey get greeting             Read it";

/// The commands of `drey`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a node
    ///
    /// Without options, it is a node of its own on 127.0.0.1:9000 with its data in ./drey-data.
    /// Other nodes can join it later. The node runs until Ctrl-C.
    Start(Box<StartArgs>),
    /// Start three nodes under load on this machine, and let them fail
    ///
    /// Press `k` to kill the leader, `p` to freeze it, `r` to restart it, and `q` to stop. Then the
    /// demo reads every key back, and counts the lost ones.
    Demo(DemoArgs),
    /// The commands that talk to a running cluster.
    #[command(flatten)]
    Client(ClientCommand),
    /// Type commands of the Redis protocol, and drey's own
    ///
    /// It completes commands, buckets and keys with Tab, and shows the arguments that are to come.
    #[command(after_help = shell::EXAMPLES)]
    Shell,
    /// Measure the throughput and latency of a running cluster
    ///
    /// The benchmark writes up to 100,000 keys of 16 bytes to a bucket, and leaves them there.
    Bench(Box<drey_load::LoadArgs>),
    /// Check, show and reload the settings of a node
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Generate a cluster secret
    ///
    /// Write it to a file, and start all members with --cluster-secret-file FILE.
    Secret,
    /// Create certificates for TLS
    #[command(subcommand, after_help = cert::EXAMPLES)]
    Cert(CertCommand),
    /// Verify the files of a stopped node
    ///
    /// It verifies every checksum, and changes nothing.
    Check(CheckArgs),
    /// Save the readable data of a stopped node with damaged files
    ///
    /// It changes none of the node's files, and needs space for a copy of them.
    Recover(RecoverArgs),
    /// Print a node's write-ahead log as text
    #[command(subcommand)]
    Log(LogCommand),
    /// Print the completions for a shell
    #[command(after_help = manual::EXAMPLES)]
    Completions(CompletionsArgs),
    /// Write the man pages
    Man(ManArgs),
    /// Save the address and the credentials of a cluster under a name
    #[command(after_help = contexts::command::EXAMPLES)]
    Context {
        /// Without one, it lists the contexts.
        #[command(subcommand)]
        command: Option<ContextCommand>,
    },
    /// Print the version of this program, its commit and its data format
    Version,
    /// Print a page of the reference in docs/.
    #[command(hide = true)]
    Reference(ReferenceArgs),
    /// Run a command that ends with its parent.
    #[command(hide = true)]
    RunWithParent(child::RunWithParentArgs),
}

/// The commands that talk to a running cluster. Each is declared in the module that runs it.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// About keys.
    #[command(flatten)]
    Keys(KeyCommand),
    /// About buckets.
    #[command(flatten)]
    Buckets(BucketCommand),
    /// Back up continuously or to a file, and restore
    #[command(subcommand, after_help = backup::EXAMPLES)]
    Backup(backup::BackupCommand),
    /// Make a snapshot that the node keeps
    ///
    /// The snapshot is in the data directory of the node that --server names.
    Snapshot(snapshot::SnapshotArgs),
    /// About nodes and members.
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// About what the cluster does now.
    #[command(flatten)]
    Live(LiveCommand),
    /// About the load of the cluster.
    #[command(flatten)]
    Load(LoadCommand),
    /// About the history of buckets.
    #[command(flatten)]
    History(HistoryCommand),
    /// `drey compare`.
    #[command(flatten)]
    Compare(CompareCommand),
    /// Change the maximum size, the default TTL or the eviction policy of a bucket
    Update(UpdateArgs),
    /// Manage roles, which are named sets of grants
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage identity providers, whose JSON Web Tokens serve as tokens and passwords
    #[command(subcommand)]
    Issuer(IssuerCommand),
    /// Set up a team with its own bucket
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Let a node with this certificate join a cluster that has certificates and no secret
    Admit(AdmitArgs),
    /// Make a region the one that votes
    ///
    /// The members of other regions become standby members. The command waits until the region has caught up, and loses
    /// nothing. Once the promotion has begun, it continues without the command. --force is only for a primary region that is lost.
    Promote(PromoteArgs),
    /// `drey config reload`, which [`ConfigCommand`] declares.
    #[command(skip)]
    ReloadConfig,
}

/// The options of all commands that talk to a cluster.
#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
pub struct CommonArgs {
    /// Address of any running node; with several, the first that answers
    #[arg(
        long,
        global = true,
        env = "DREY_SERVER",
        value_name = "ADDR[,ADDR]",
        value_delimiter = ',',
        value_parser = address::parse,
        default_value = SERVER_DEFAULT,
        hide_env_values = true
    )]
    pub server: Vec<String>,
    /// Output format
    #[arg(long, global = true, value_name = "FORMAT", value_enum, env = "DREY_OUTPUT", default_value = "auto")]
    #[arg(hide_env_values = true)]
    pub output: Format,
    /// Time after which the command gives up, such as 500ms, 5s or 2m
    #[arg(long, global = true, value_name = "TIME", env = "DREY_TIMEOUT", default_value = "5s")]
    #[arg(value_parser = duration::parse, allow_hyphen_values = true, hide_env_values = true)]
    pub timeout: Duration,
    /// The cluster secret.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// The files for TLS.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// The token.
    #[command(flatten)]
    pub token: TokenArgs,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_stand_before_or_after_the_command() {
        for line in ["drey --server a:1,b:2 node", "drey node --server a:1,b:2"] {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            assert_eq!(cli.common.server, ["a:1", "b:2"]);
        }
        for line in ["drey --server a:1,b:2 bench", "drey bench --server a:1,b:2 --puts 50"] {
            let cli = Cli::try_parse_from(line.split(' ')).expect(line);
            let Command::Bench(load) = cli.command else { panic!("{line}") };
            assert_eq!(load.endpoints, ["a:1", "b:2"]);
        }
    }
}
