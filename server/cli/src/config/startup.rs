//! Turns the settings of a node into what its start needs. `drey start` and `drey config check` both do this, so they
//! refuse the same settings.

use std::path::Path;

use drey_node::runtime::{RuntimeChoice, RuntimeKind};
use drey_node::{AnonymousClients, Config, FoundingMember};
use drey_tls::ClusterSecret;

use crate::StartArgs;
use crate::{CommonArgs, Engine, Exit, Failure, Runtime, read_token};

/// What a node starts with.
pub struct Startup {
    /// The node's settings, without the members to join, the handler of connections, and the settings that can change
    /// while it runs.
    pub config: Config,
    /// The token of the first administrator.
    pub admin_token: Option<String>,
}

impl Startup {
    /// Checks the settings that only the program `drey` has, and converts the others for the node.
    ///
    /// # Errors
    /// The settings contradict each other, or the administrator's token is unusable.
    pub fn of(args: &StartArgs, common: &CommonArgs) -> Result<Startup, Failure> {
        if args.name.is_none() && !args.initial_members.is_empty() {
            let why = "--initial-members needs --name, the name of this node in the list";
            return Err(refusal(Exit::Usage, why, "drey start --help"));
        }
        check_ports(args)?;
        let admin_token = args.admin_token_file.as_deref().map(read_admin_token).transpose();
        let admin_token =
            admin_token.map_err(|why| refusal(Exit::Usage, &why, "drey secret > FILE, which makes a good token"))?;
        let mut config = node_config(args, common);
        check_security(args, &config)?;
        // The file of the token may be for commands, and not exist before the cluster has its first administrator.
        let token =
            if args.join.is_empty() { common.token.token().unwrap_or_default() } else { common.token.token()? };
        config.join_token = token.or_else(|| admin_token.clone());
        Ok(Startup { config, admin_token })
    }
}

fn refusal(exit: Exit, why: &str, next: &str) -> Failure {
    Failure::new(exit, "the node cannot run", why, next)
}

fn check_security(args: &StartArgs, config: &Config) -> Result<(), Failure> {
    let has_member_certificates = config.certificates.ca.is_some() && config.certificates.certificate.is_some();
    if args.security.require_admission && config.cluster_secret.is_none() && !has_member_certificates {
        let why = "--require-admission admits nodes by their certificates, so it needs --tls-ca and --tls-cert";
        return Err(refusal(Exit::Usage, why, "drey cert --help"));
    }
    if args.security.require_admission && args.insecure {
        let why = "--insecure lets anybody act as a member, which --require-admission is meant to prevent";
        return Err(refusal(Exit::Usage, why, "drey start, with only one of them"));
    }
    if let Some(path) = &args.security.audit_log {
        let has_directory = path.parent().is_some_and(|parent| parent.as_os_str().is_empty() || parent.is_dir());
        if !has_directory || path.is_dir() {
            let why = format!("--audit-log needs a file in a directory that exists, and {} is none", path.display());
            return Err(refusal(Exit::Usage, &why, "another --audit-log"));
        }
    }
    Ok(())
}

/// Fails if two options name the same port. All ports have the host of `--listen`.
fn check_ports(args: &StartArgs) -> Result<(), Failure> {
    let main_port = args.listen.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let mut ports = Vec::from_iter(main_port.map(|port| ("--listen", port)));
    for (option, port) in args.further_ports() {
        if let Some((other, _)) = ports.iter().find(|(_, taken)| *taken == port) {
            let why = format!("the port {port} is in use for {other}: choose another {option}");
            return Err(refusal(Exit::Refused, &why, ""));
        }
        ports.push((option, port));
    }
    Ok(())
}

/// Reads the token of the first administrator. It must be as hard to guess as a generated one.
fn read_admin_token(path: &Path) -> Result<String, String> {
    let token = read_token(path)?;
    match ClusterSecret::new(&token) {
        Ok(_) => Ok(token),
        Err(_) => Err(format!("the token in {} could be guessed: it needs at least 43 characters", path.display())),
    }
}

fn node_config(args: &StartArgs, common: &CommonArgs) -> Config {
    let members = args
        .initial_members
        .iter()
        .map(|member| FoundingMember { name: member.name.clone(), address: member.address.clone() })
        .collect();
    Config {
        name: args.name.clone(),
        listen: Some(args.listen.clone()),
        advertise: args.advertise.clone(),
        peers: args.peers.clone(),
        non_voting: args.non_voting,
        log_dir: args.log_dir.clone(),
        engine: args.engine.map(|engine| match engine {
            Engine::Lsm => drey_node::Engine::Lsm,
            Engine::Btree => drey_node::Engine::Btree,
            Engine::Memory => drey_node::Engine::Memory,
        }),
        runtime: match args.runtime {
            Runtime::Auto => RuntimeChoice::Auto,
            Runtime::IoUring => RuntimeChoice::Only(RuntimeKind::IoUring),
            Runtime::Epoll => RuntimeChoice::Only(RuntimeKind::Epoll),
        },
        watch_memory: args.watch_memory,
        connections_max: args.max_connections.map(|max| usize::try_from(max.get()).unwrap_or(usize::MAX)),
        shards: args.shards.map(Into::into),
        groups: args.groups.map(Into::into),
        initial_members: members,
        cluster_secret: common.secret.source(),
        certificates: common.tls.files(),
        plaintext_clients: args.allow_plaintext,
        anonymous_clients: match (args.allow_anonymous, &args.admin_token_file) {
            (true, _) => AnonymousClients::Allowed,
            (false, Some(_)) => AnonymousClients::Refused,
            (false, None) if args.anonymous_until_token => AnonymousClients::UntilFirstIdentity,
            (false, None) => AnonymousClients::IfLocal,
        },
        insecure: args.insecure,
        ..Config::new(&args.data_dir)
    }
}
