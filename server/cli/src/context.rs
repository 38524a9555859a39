//! Connects to a cluster, and runs a command that talks to it.

use std::process::ExitCode;

use drey_client::Code;
use drey_client::logic::RetryPolicy;

use crate::access::admit;
use crate::access::credentials::Login;
use crate::access::tokens::TokenCommand;
use crate::buckets::update;
use crate::cluster::promote;
use crate::contexts::connection_options;
use crate::history::HistoryCommand;
use crate::output::Output;
use crate::resp::Connection;
use crate::{ClientCommand, ClusterCommand, CommonArgs, Failure, LiveCommand, config, live};

/// How often a command tries all addresses before it fails. A restarting node is worth a short
/// wait, a wrong address is not worth the whole timeout.
const UNREACHABLE_ROUNDS_MAX: u32 = 5;

/// What each client command needs: the client, its credentials and the output.
pub(crate) struct Context {
    pub(crate) client: drey_client::Client,
    pub(crate) login: Login,
    pub(crate) output: Output,
    pub(crate) servers: Vec<String>,
    /// The options with which suggested commands reach the same cluster.
    pub(crate) connection_options: String,
}

impl Context {
    /// Returns a connection to the cluster in the Redis protocol. Its first command opens it.
    pub(crate) fn redis_connection(&self) -> Connection {
        Connection::new(self.servers.clone(), self.login.clone(), self.client.timeout())
    }

    /// Returns a command to try next, on the same cluster.
    pub(crate) fn suggest(&self, command: &str) -> String {
        format!("drey {command}{}", self.connection_options)
    }

    /// Returns the command to try after an error that does not depend on the request.
    pub(crate) fn suggest_for(&self, code: Code) -> String {
        match code {
            Code::InvalidArgument => "drey help COMMAND, and the same command with valid arguments".to_owned(),
            Code::NoLeader => format!("{}, to see which members are missing", self.suggest("cluster")),
            Code::Overloaded => format!("{}, to see which limit is reached", self.suggest("node")),
            Code::QuotaExceeded => {
                format!(
                    "{} for the sizes of buckets, and {} for the free disk space",
                    self.suggest("ls"),
                    self.suggest("node")
                )
            }
            Code::DataLoss | Code::Internal => format!("{}, to see the nodes' logs", self.suggest("tail")),
            Code::Unimplemented => format!("{}, to see which members run an older version", self.suggest("cluster")),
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
    let makes_many_calls = command.makes_many_calls();
    let may_end_at_closed_pipe = command.may_end_at_closed_pipe();
    let outcome = match command {
        ClientCommand::Live(LiveCommand::Top) => {
            block_on(async { live::top(connect(common, makes_many_calls)?.0).await })
        }
        command => run_with(common, makes_many_calls, async |context| command.run(context).await),
    };
    match outcome {
        Err(failure) if !may_end_at_closed_pipe => {
            failure.report();
            failure.exit.into()
        }
        outcome => exit_code(outcome),
    }
}

/// Reports the failure of a command, and returns its exit code.
pub(crate) fn exit_code(outcome: Result<ExitCode, Failure>) -> ExitCode {
    outcome.unwrap_or_else(|failure| {
        // `drey scan | head` closes the pipe, which is not an error.
        if failure.is_closed_pipe() {
            return ExitCode::SUCCESS;
        }
        failure.report();
        failure.exit.into()
    })
}

/// Runs a function with a connection to the cluster.
fn run_with<T>(
    common: &CommonArgs,
    makes_many_calls: bool,
    command: impl AsyncFnOnce(&mut Context) -> Result<T, Failure>,
) -> Result<T, Failure> {
    block_on(async {
        let (client, login) = connect(common, makes_many_calls)?;
        let (output, connection_options) = (Output::stdout(common.output), connection_options(common, &common.server));
        let mut context = Context { client, login, output, servers: common.server.clone(), connection_options };
        let result = command(&mut context).await?;
        context.output.finish()?;
        Ok(result)
    })
}

fn block_on<T>(command: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::local("cannot start", &error))?.block_on(command)
}

fn connect(common: &CommonArgs, makes_many_calls: bool) -> Result<(drey_client::Client, Login), Failure> {
    let addresses = common.server.iter().filter(|address| !address.is_empty()).cloned();
    let login = common.login()?;
    // A command with one call uses only the given addresses. With many calls, it is worth finding
    // the leaders first, and opening a session, which makes each write repeatable.
    let client = login
        .client(addresses)?
        .timeout(common.timeout)
        .retry_policy(RetryPolicy { unreachable_rounds_max: Some(UNREACHABLE_ROUNDS_MAX), ..RetryPolicy::default() })
        .discover(makes_many_calls)
        .sessions(makes_many_calls)
        .connect()
        .map_err(|error| Failure::usage("invalid --server", &error.message, "drey node --server HOST:PORT"))?;
    Ok((client, login))
}

impl ClientCommand {
    async fn run(self, context: &mut Context) -> Result<ExitCode, Failure> {
        match self {
            ClientCommand::Keys(command) => return command.run(context).await,
            ClientCommand::Buckets(command) => command.run(context).await,
            ClientCommand::Backup(command) => command.run(context).await,
            ClientCommand::Snapshot(args) => args.run(context).await,
            ClientCommand::Cluster(command) => return command.run(context).await.map(ExitCode::from),
            ClientCommand::Live(command) => command.run(context).await,
            ClientCommand::Load(command) => command.run(context).await,
            ClientCommand::History(command) => command.run(context).await,
            ClientCommand::Compare(command) => Box::pin(command.run(context)).await,
            ClientCommand::Update(args) => update::run(context, args).await,
            ClientCommand::Role(command) => command.run(context).await,
            ClientCommand::Issuer(command) => command.run(context).await,
            ClientCommand::Tenant(command) => command.run(context).await,
            ClientCommand::Admit(args) => admit::run(context, args).await,
            ClientCommand::Promote(args) => promote::run(context, args).await,
            ClientCommand::ReloadConfig => config::command::reload(context).await,
        }
        .map(|()| ExitCode::SUCCESS)
    }

    /// Returns whether a reader that closes the pipe loses only output. Other commands print a preview before their
    /// work, a verdict, or a secret that nobody can read later.
    fn may_end_at_closed_pipe(&self) -> bool {
        match self {
            ClientCommand::History(command) => !matches!(command, HistoryCommand::Revert(_) | HistoryCommand::Copy(_)),
            ClientCommand::Cluster(ClusterCommand::Cluster(args)) => !args.has_verdict(),
            ClientCommand::Cluster(ClusterCommand::Token(command)) => !matches!(command, TokenCommand::Change(_)),
            ClientCommand::Keys(_)
            | ClientCommand::Buckets(_)
            | ClientCommand::Backup(_)
            | ClientCommand::Snapshot(_)
            | ClientCommand::Cluster(_)
            | ClientCommand::Live(_)
            | ClientCommand::Load(_)
            | ClientCommand::ReloadConfig => true,
            ClientCommand::Compare(_)
            | ClientCommand::Update(_)
            | ClientCommand::Role(_)
            | ClientCommand::Issuer(_)
            | ClientCommand::Tenant(_)
            | ClientCommand::Admit(_)
            | ClientCommand::Promote(_) => false,
        }
    }

    /// Returns whether the command makes many calls.
    fn makes_many_calls(&self) -> bool {
        match self {
            ClientCommand::Keys(command) => command.makes_many_calls(),
            ClientCommand::Buckets(command) => command.makes_many_calls(),
            ClientCommand::Live(command) => command.makes_many_calls(),
            ClientCommand::History(command) => command.makes_many_calls(),
            ClientCommand::Compare(_) => true,
            ClientCommand::Backup(_)
            | ClientCommand::Load(_)
            | ClientCommand::Update(_)
            | ClientCommand::Role(_)
            | ClientCommand::Issuer(_)
            | ClientCommand::Tenant(_)
            | ClientCommand::Admit(_)
            | ClientCommand::Promote(_)
            | ClientCommand::Snapshot(_)
            | ClientCommand::Cluster(_)
            | ClientCommand::ReloadConfig => false,
        }
    }
}
