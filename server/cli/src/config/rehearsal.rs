//! Rehearses the start of a new node with a configuration file, for `drey config check`.
//!
//! Several nodes may share a file, and get the rest as options, such as `--name`. So each setting that the file leaves
//! open first gets a value that suits the file. What the start refuses then, it refuses with any other options, too.

use std::net::SocketAddr;

use clap::FromArgMatches;
use drey_tls::SecretSource;

use super::startup::Startup;
use super::{ConfigFile, Origins, Table};
use crate::{CommonArgs, StartArgs, TlsArgs};

/// These values stand in for options that the file leaves open. No connection is made to the addresses.
const ANY_NAME: &str = "n1";
const ANY_LISTEN: &str = "127.0.0.1:0";
const ANY_ADVERTISE: &str = "node.invalid:1";
const ANY_MEMBER: &str = "127.255.255.254:1";
/// This host stands in for a name that only the node's machine can resolve.
const ANY_HOST: &str = "127.255.255.253";

/// The machine on which the node will run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Machine {
    This,
    /// The files and the host names of another machine cannot be checked here.
    Other,
}

/// Returns why `drey start` would refuse the file.
pub(super) fn rehearse(file: &ConfigFile, table: &Table, machine: Machine) -> Result<(), String> {
    let (mut args, mut common) = parse(file, table).map_err(|error| super::table::valid_values(&error))?;
    complete(&mut args, file);
    if machine == Machine::Other {
        leave_out_what_is_local(&mut args, &mut common);
    }
    if common.tls.tls_cert.is_none() || common.tls.tls_key.is_none() {
        // Options can name the other files for TLS.
        let files = std::mem::take(&mut common.tls).files();
        files.read_each().map_err(|error| error.to_string())?;
    }
    // The admission depends on the secret and the certificates, which options can give.
    let mut settings = args.clone();
    settings.security.require_admission = false;
    let mut config = Startup::of(&settings, &common).map_err(|failure| failure.reasons())?.config;
    // The secret in this process's variables is not part of the file.
    config.cluster_secret = common.secret.cluster_secret_file.map(SecretSource::File);
    config.join = args.join;
    drey_node::node::rehearsal::rehearse_start(&config, args.replace_lost).map_err(|error| error.to_string())
}

/// Returns the options of `drey start --config FILE`, without any variables.
fn parse(file: &ConfigFile, table: &Table) -> Result<(StartArgs, CommonArgs), clap::Error> {
    let matches = file.apply(table.start_command()).try_get_matches_from(["start"])?;
    let origins = Origins::new(&[], table, &matches, Some(file));
    Ok((StartArgs { origins, ..StartArgs::from_arg_matches(&matches)? }, CommonArgs::from_arg_matches(&matches)?))
}

/// Adds the options with which the start accepts most files.
fn complete(args: &mut StartArgs, file: &ConfigFile) {
    // Options can also give the node a secret or certificates.
    args.insecure = true;
    if !file.values.contains_key("listen") {
        ANY_LISTEN.clone_into(&mut args.listen);
    }
    if args.name.is_none() {
        let advertised = args.initial_members.iter().find(|member| Some(&member.address) == args.advertise.as_ref());
        let member = advertised.or(args.initial_members.first());
        args.name = Some(member.map_or(ANY_NAME, |member| &member.name).to_owned());
    }
    if args.advertise.is_none() && args.initial_members.is_empty() {
        args.advertise = Some(ANY_ADVERTISE.to_owned());
    }
    let may_join = args.initial_members.is_empty() && args.groups.is_none();
    if args.non_voting && args.join.is_empty() && may_join {
        args.join.push(ANY_MEMBER.to_owned());
    }
}

fn leave_out_what_is_local(args: &mut StartArgs, common: &mut CommonArgs) {
    args.admin_token_file = None;
    common.secret.cluster_secret_file = None;
    common.tls = TlsArgs::default();
    let is_host_name = |host: &str| {
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
    };
    if let Some((host, port)) = args.listen.rsplit_once(':')
        && is_host_name(host)
        && port.parse::<u16>().is_ok()
        && args.listen.parse::<SocketAddr>().is_err()
    {
        args.listen = format!("{ANY_HOST}:{port}");
    }
}
