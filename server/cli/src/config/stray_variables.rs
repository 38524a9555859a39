//! Finds environment variables that look like settings, and have no effect.

use std::collections::BTreeSet;
use std::env;

use clap::Command;

use crate::options::other_systems;

/// drey reads or sets these, and they belong to no option.
const WITHOUT_OPTION: [&str; 12] = [
    "DREY_TOKEN",
    "DREY_S3_SERVER_NAME",
    "DREY_S3_FINGERPRINT",
    crate::access::secret::VARIABLE,
    crate::keys::key_path::SELECTED_VARIABLE,
    crate::buckets::import::SENTINEL_PASSWORD_VARIABLE,
    "DREY_BUCKET",
    "DREY_KEY",
    "DREY_KIND",
    "DREY_VALUE",
    "DREY_VERSION",
    "DREY_LOCK_VERSION",
];
/// The most edits between a mistyped name and the right one.
const EDITS_MAX: usize = 2;

fn names_with(prefix: &str) -> Vec<String> {
    // Kubernetes describes each service in such variables, also one named `drey` or `etcd`.
    let is_of_service =
        |name: &str, value: &str| value.starts_with("tcp://") || name.contains("_SERVICE_") || name.contains("_TCP_");
    let set = env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().unwrap_or("?".to_owned()))));
    let own = set.filter(|(name, value)| name.starts_with(prefix) && !value.is_empty() && !is_of_service(name, value));
    own.map(|(name, _)| crate::output::printable(name.as_bytes())).collect()
}

fn add_known(command: &Command, known: &mut BTreeSet<String>) {
    for option in command.get_arguments() {
        let Some(variable) = option.get_env() else { continue };
        known.insert(variable.to_string_lossy().into_owned());
    }
    command.get_subcommands().for_each(|command| add_known(command, known));
}

/// Returns a warning for each variable that is nearly one of drey's. With `all`, also for any other with its prefix.
pub(crate) fn of_drey(all: bool) -> Vec<String> {
    let (set, mut known) = (names_with("DREY_"), BTreeSet::from(WITHOUT_OPTION.map(str::to_owned)));
    if !set.is_empty() {
        add_known(&crate::command(), &mut known);
    }
    let warning = |name: &String| {
        let nearest = known.iter().map(|known| (strsim::damerau_levenshtein(known, name), known)).min();
        match nearest.filter(|(edits, _)| *edits <= EDITS_MAX) {
            Some((_, meant)) => Some(format!("the variable {name} has no effect: did you mean {meant}?")),
            None => {
                all.then(|| format!("the variable {name} has no effect: `drey start --help` lists those of a node"))
            }
        }
    };
    set.iter().filter(|name| !known.contains(*name)).filter_map(warning).collect()
}

/// Returns the warnings for a node: also about the variables that would configure an etcd.
pub fn stray_variables() -> Vec<String> {
    let of_etcd = |name: String| {
        let flag = name.trim_start_matches("ETCD_").replace('_', "-").to_lowercase();
        other_systems::advice_for_flag_of_etcd(&flag).map(|advice| format!("drey does not read {name}: {advice}"))
    };
    names_with("ETCD_").into_iter().filter_map(of_etcd).chain(of_drey(true)).collect()
}
