//! Connects to a cluster, and runs a command that talks to it.

use std::process::ExitCode;

use drey_client::Code;
use drey_client::logic::RetryPolicy;

use crate::access::credentials::Login;
use crate::options::address;
use crate::output::Output;
use crate::{ClientCommand, CommonArgs, Failure, LiveCommand, SERVER_DEFAULT, config, live};

/// How often a command tries all addresses before it fails. A restarting node is worth a short
/// wait, a wrong address is not worth the whole timeout.
const UNREACHABLE_ROUNDS_MAX: u32 = 5;

/// What each client command needs: the client, its credentials and the output.
pub(crate) struct Context {
    pub(crate) client: drey_client::Client,
    pub(crate) login: Login,
    pub(crate) output: Output,
    /// The `--server` option of suggested commands. Empty if they reach the same cluster without
    /// it.
    pub(crate) server_option: String,
}

impl Context {
    /// Returns a command to try next, on the same cluster.
    pub(crate) fn suggest(&self, command: &str) -> String {
        format!("drey {command}{}", self.server_option)
    }

    /// Returns the command to try after an error that does not depend on the request.
    pub(crate) fn suggest_for(&self, code: Code) -> String {
        match code {
            Code::Unreachable => "drey start, or --server HOST:PORT with the address of a running node".to_owned(),
            Code::InvalidArgument => "drey help".to_owned(),
            _ => suggest_access(code).map_or_else(|| self.suggest("cluster"), str::to_owned),
        }
    }
}

/// Returns what to try if an error means that the cluster denies access.
pub(crate) fn suggest_access(code: Code) -> Option<&'static str> {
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
            ClientCommand::ReloadConfig => config::command::reload(context).await,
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
