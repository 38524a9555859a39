//! Decides the identity of a node when it starts: an existing node keeps it, and a new one gets it
//! from its settings.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;

use drey_core::limits;
use drey_core::system::check_name;

use crate::config::Config;
use crate::files::identity::{FoundingMember, Identity, IdentityError, StandaloneNode, check_no_store};
use crate::net::resolve::reachable_at;

const NAME_DEFAULT: &str = "n1";
pub(super) const GROUPS_DEFAULT: u32 = 16;

/// Returns the identity of the node in the data directory. Creates one if the directory is empty.
/// `listen` is the address that the node listens on.
pub(super) fn load_or_create(
    config: &Config,
    listen: Option<SocketAddr>,
    log_dir: &Path,
) -> Result<Identity, IdentityError> {
    if let Some(identity) = Identity::of(&config.data_dir)? {
        identity.check_usable(&config.data_dir)?;
        check_settings(&identity, config)?;
        identity.check_log_owner(log_dir).map_err(|error| maybe_not_mounted(error, config))?;
        return Ok(identity);
    }
    check_no_store(&config.data_dir)?;
    let identity = create(config, listen)?;
    // The log is marked first, so that every node with an identity has a log.
    identity.mark_log(log_dir, &config.data_dir).map_err(|error| maybe_not_mounted(error, config))?;
    identity.save(&config.data_dir)?;
    Ok(identity)
}

/// Returns the identity of a new node.
pub(super) fn create(config: &Config, listen: Option<SocketAddr>) -> Result<Identity, IdentityError> {
    match &config.joined {
        Some(joined) => Identity::join(joined, config.new_engine()),
        None => found(config, listen),
    }
}

/// If the log has a directory of its own, that may be on a disk that is not mounted. So a missing
/// log is not treated as lost then.
fn maybe_not_mounted(error: IdentityError, config: &Config) -> IdentityError {
    match error {
        IdentityError::Lost(why) if config.log_dir.is_some() => IdentityError::Log(why),
        error => error,
    }
}

/// Checks the settings of a new cluster, and returns the identity of this node in it.
fn found(config: &Config, listen: Option<SocketAddr>) -> Result<Identity, IdentityError> {
    let invalid = |text: String| Err(IdentityError::Invalid(text));
    if config.non_voting {
        return invalid("--non-voting needs --join: the nodes that form a cluster vote".to_owned());
    }
    let name = config.name.clone().unwrap_or_else(|| NAME_DEFAULT.to_owned());
    for name in config.initial_members.iter().map(|member| &member.name).chain([&name]) {
        check_name(name).map_err(|error| IdentityError::Invalid(error.to_string()))?;
    }
    let groups = config.groups.unwrap_or(GROUPS_DEFAULT);
    if groups == 0 || groups > limits::GROUPS_MAX {
        return invalid(format!("--groups must be from 1 to {}", limits::GROUPS_MAX));
    }
    let mut founders = match config.initial_members.is_empty() {
        true => {
            // A node that does not listen has no address.
            let address = config.advertise.clone().or_else(|| listen.map(reachable_at)).unwrap_or_default();
            vec![FoundingMember { name: name.clone(), address }]
        }
        false => config.initial_members.clone(),
    };
    // Every founder must compute the same identity, whatever the order in its settings.
    founders.sort_by(|a, b| a.name.cmp(&b.name));
    let own = check_founders(config, &founders, &name)?;
    Identity::found(founders, own, groups, config.new_engine())
}

/// Checks the founding members, and returns the index of this node.
fn check_founders(config: &Config, founders: &[FoundingMember], name: &str) -> Result<usize, IdentityError> {
    let invalid = |text: String| Err(IdentityError::Invalid(text));
    if founders.windows(2).any(|pair| pair[0].name == pair[1].name) {
        return invalid("--initial-members must have unique names".to_owned());
    }
    if founders.len() > limits::VOTERS_MAX {
        return invalid(format!(
            "--initial-members has {} members, but at most {} can vote: start the others with --join",
            founders.len(),
            limits::VOTERS_MAX
        ));
    }
    if let Some(twice) = founders
        .iter()
        .enumerate()
        .find_map(|(at, one)| founders[..at].iter().any(|other| other.address == one.address).then_some(&one.address))
    {
        return invalid(format!("--initial-members has the address {twice} twice"));
    }
    let Some(own) = founders.iter().position(|founder| founder.name == name) else {
        return invalid(format!("--initial-members does not include this node, {name:?} (--name)"));
    };
    if let Some(advertised) = config.advertise.as_ref().filter(|advertised| **advertised != founders[own].address) {
        let known = &founders[own].address;
        return invalid(format!(
            "--advertise {advertised} differs from the address of {name} in --initial-members, {known}"
        ));
    }
    let unspecified = |address: &str| address.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
    if let Some(FoundingMember { name, address }) = founders.iter().find(|founder| unspecified(&founder.address)) {
        return invalid(format!(
            "other nodes cannot connect to {name} at {address}: set --advertise, or its address in \
             --initial-members"
        ));
    }
    Ok(own)
}

/// Checks that the settings do not contradict the identity of an existing node.
fn check_settings(identity: &Identity, config: &Config) -> Result<(), IdentityError> {
    let contradicts = |flag: &str, is: &dyn fmt::Display, wanted: &dyn fmt::Display| {
        let directory = config.data_dir.display();
        Err(IdentityError::Contradiction(format!(
            "{directory} was created with --{flag} {is}, which cannot change: start without --{flag} {wanted}"
        )))
    };
    // A node that was invited is still started with its earlier settings.
    let was = |is_so: &dyn Fn(&StandaloneNode) -> bool| identity.former.as_ref().is_some_and(is_so);
    match config {
        Config { name: Some(name), .. } if *name != identity.name && !was(&|former| former.name == *name) => {
            contradicts("name", &identity.name, name)
        }
        Config { engine: Some(engine), .. } if *engine != identity.engine => {
            contradicts("engine", &identity.engine, engine)
        }
        Config { groups: Some(groups), .. }
            if *groups != identity.groups && !was(&|former| former.groups == *groups) =>
        {
            contradicts("groups", &identity.groups, groups)
        }
        // A node that joined again for a repair, or was invited, is also started with its earlier
        // settings.
        Config { initial_members, .. }
            if !initial_members.is_empty() && identity.joined && (identity.repaired || identity.former.is_some()) =>
        {
            Ok(())
        }
        Config { initial_members, .. } if !initial_members.is_empty() && identity.joined => {
            let directory = config.data_dir.display();
            Err(IdentityError::Contradiction(format!(
                "the node in {directory} has joined a cluster: start without --initial-members"
            )))
        }
        // Only the names must match, because the members may have moved.
        Config { initial_members, .. } if !initial_members.is_empty() && !identity.has_founders(initial_members) => {
            let list = |members: Vec<String>| members.join(",");
            let wanted = initial_members.iter().map(|member| format!("{}={}", member.name, member.address));
            let is = identity.members.iter().map(|member| format!("{}={}", member.name, member.address));
            contradicts("initial-members", &list(is.collect()), &list(wanted.collect()))
        }
        _ => Ok(()),
    }
}
