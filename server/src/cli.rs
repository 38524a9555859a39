//! The `drey` command: its command line, and the commands that talk to a running cluster.
//!
//! These commands are ordinary clients. Each makes one or two calls through drey-client and prints
//! one reply to stdout: text on a terminal, one JSON object per line otherwise. Errors go to
//! stderr, and the exit code tells scripts how the command ended: see [`Exit`].

mod address;
mod archive;
mod backup;
mod bench;
mod buckets;
mod cert;
mod checkpoint;
mod child;
mod cluster;
mod command_line;
mod config;
mod credentials;
mod delete;
mod duration;
mod export;
mod failure;
mod folders;
mod former_names;
mod import;
mod key_path;
mod keys;
mod latency;
mod live;
mod lock;
mod manual;
mod members;
mod offline;
mod other_systems;
mod output;
mod progress;
mod recovered;
mod recovery_plan;
mod rows;
mod scan;
mod scrub;
mod secret;
mod shell;
pub(crate) mod size;
mod snapshot;
mod spinner;
mod start_args;
mod stat;
mod tail;
mod tokens;
mod txn;
mod watch;
mod watch_exec;

pub use bench::run as bench;
pub use buckets::BucketCommand;
pub use cert::{CertCommand, cert};
pub use child::run_with_parent;
pub(crate) use cluster::{ClusterView, MemberView, NodeView, cluster_view, node_view};
pub(crate) use command_line::command_groups;
pub(crate) use command_line::parse_start_args;
pub use command_line::{command, parse};
pub use config::{ConfigCommand, config};
use credentials::Login;
pub(crate) use credentials::read_token;
pub use credentials::{TlsArgs, TokenArgs};
pub(crate) use duration::{format as format_duration, parse_ttl_ms};
pub use failure::{Exit, Failure};
pub(crate) use former_names::WithFormerNames;
pub use keys::KeyCommand;
pub use live::LiveCommand;
pub use manual::{CompletionsArgs, ManArgs, ReferenceArgs, completions, man, reference};
pub use members::ClusterCommand;
pub use offline::{CheckArgs, LogCommand, RecoverArgs, check, log, recover};
pub(crate) use output::{JsonBytes, format_bytes, format_count, printable};
pub(crate) use recovery_plan::describe as describe_survivor;
pub use secret::{SecretArgs, secret};
pub use shell::shell;
pub use start_args::{DemoArgs, Engine, InitialMember, LiveArgs, Runtime, StartArgs};

use clap::{Args, Parser, Subcommand};
use drey_client::Code;
use drey_client::logic::RetryPolicy;
use output::{Format, Output};
use std::process::ExitCode;
use std::time::Duration;

/// The address that a command connects to by default.
pub const SERVER_DEFAULT: &str = "127.0.0.1:9000";

/// How often a command tries all addresses before it fails. A restarting node is worth a short
/// wait, a wrong address is not worth the whole timeout.
const UNREACHABLE_ROUNDS_MAX: u32 = 5;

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
    /// Type commands of the Redis protocol
    ///
    /// It completes commands, buckets and keys with Tab, and shows the arguments that are to come.
    #[command(after_help = shell::EXAMPLES)]
    Shell,
    /// Measure the throughput and latency of a running cluster
    ///
    /// The benchmark writes up to 100,000 keys of 16 bytes to a bucket, and leaves them there.
    Bench(Box<drey_bench::LoadArgs>),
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
    /// Save all buckets to a file, and restore them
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

/// What each client command needs: the client, its credentials and the output.
struct Context {
    client: drey_client::Client,
    login: Login,
    output: Output,
    /// The `--server` option of suggested commands. Empty if they reach the same cluster without
    /// it.
    server_option: String,
}

impl Context {
    /// Returns a command to try next, on the same cluster.
    fn suggest(&self, command: &str) -> String {
        format!("drey {command}{}", self.server_option)
    }

    /// Returns the command to try after an error that does not depend on the request.
    fn suggest_for(&self, code: Code) -> String {
        match code {
            Code::Unreachable => "drey start, or --server HOST:PORT with the address of a running node".to_owned(),
            Code::InvalidArgument => "drey help".to_owned(),
            _ => suggest_access(code).map_or_else(|| self.suggest("cluster"), str::to_owned),
        }
    }
}

/// Returns what to try if an error means that the cluster denies access.
fn suggest_access(code: Code) -> Option<&'static str> {
    match code {
        Code::Unauthenticated => {
            Some("--token-file FILE with a token, or --tls-cert FILE and --tls-key FILE with a certificate")
        }
        Code::PermissionDenied => Some("drey token ls, as an administrator, to see who may do what"),
        _ => None,
    }
}

/// Runs a command that talks to a cluster.
pub fn run(common: &CommonArgs, command: ClientCommand) -> ExitCode {
    let outcome = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::local("cannot start", &error))
        .and_then(|runtime| runtime.block_on(dispatch(common, command)));
    match outcome {
        Ok(exit) => exit,
        Err(failure) => {
            failure.report();
            failure.exit.into()
        }
    }
}

async fn dispatch(common: &CommonArgs, command: ClientCommand) -> Result<ExitCode, Failure> {
    let addresses = common.server.iter().filter(|address| !address.is_empty()).cloned();
    let login = common.login()?;
    // A command with one call uses only the given addresses. With many calls, it is worth finding
    // the leaders first, and opening a session, which makes each write repeatable.
    let makes_many_calls = command.makes_many_calls();
    let client = login
        .client(addresses)?
        .timeout(common.timeout)
        .retry_policy(RetryPolicy { unreachable_rounds_max: Some(UNREACHABLE_ROUNDS_MAX), ..RetryPolicy::default() })
        .discover(makes_many_calls)
        .sessions(makes_many_calls)
        .connect()
        .map_err(|error| Failure::usage("invalid --server", &error.message, "drey node --server HOST:PORT"))?;
    if let ClientCommand::Live(LiveCommand::Top) = command {
        return live::top(client).await;
    }
    let mut context =
        Context { client, login, output: Output::stdout(common.output), server_option: server_option(&common.server) };
    let outcome = command.run(&mut context).await;
    match outcome.and_then(|exit| context.output.finish().map(|()| exit).map_err(Failure::from)) {
        // `drey scan | head` closes the pipe, which is not an error.
        Err(failure) if failure.is_closed_pipe() => Ok(ExitCode::SUCCESS),
        outcome => outcome,
    }
}

impl ClientCommand {
    async fn run(self, context: &mut Context) -> Result<ExitCode, Failure> {
        match self {
            ClientCommand::Keys(command) => return command.run(context).await,
            ClientCommand::Buckets(command) => command.run(context).await,
            ClientCommand::Backup(command) => command.run(context).await,
            ClientCommand::Snapshot(args) => args.run(context).await,
            ClientCommand::Cluster(command) => command.run(context).await,
            ClientCommand::Live(command) => command.run(context).await,
            ClientCommand::ReloadConfig => config::reload(context).await,
        }
        .map(|()| ExitCode::SUCCESS)
    }

    /// Returns whether the command makes many calls.
    fn makes_many_calls(&self) -> bool {
        match self {
            ClientCommand::Keys(command) => command.makes_many_calls(),
            ClientCommand::Buckets(command) => command.makes_many_calls(),
            ClientCommand::Live(command) => command.makes_many_calls(),
            ClientCommand::Backup(_)
            | ClientCommand::Snapshot(_)
            | ClientCommand::Cluster(_)
            | ClientCommand::ReloadConfig => false,
        }
    }
}

/// Returns the `--server` option for suggested commands, or an empty string if the default or
/// `DREY_SERVER` names the same addresses.
fn server_option(servers: &[String]) -> String {
    let implied = std::env::var("DREY_SERVER").unwrap_or_else(|_| SERVER_DEFAULT.to_owned());
    let implied = implied.split(',').map(|address| address::parse(address).unwrap_or_default());
    if implied.eq(servers.iter().cloned()) { String::new() } else { format!(" --server {}", servers.join(",")) }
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
