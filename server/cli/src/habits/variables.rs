//! Names the variables of etcdctl, Consul and redis-cli where their users expect an effect on drey's commands.

use std::env;

use crate::SERVER_DEFAULT;
use crate::output::note::Note;
use crate::output::shell_word;

/// The variables with the address of a server.
const ADDRESSES: [&str; 2] = ["ETCDCTL_ENDPOINTS", "CONSUL_HTTP_ADDR"];

/// The variables with credentials, and the ones that drey reads instead.
const CREDENTIALS: [(&str, &str); 11] = [
    ("ETCDCTL_USER", "DREY_TOKEN"),
    ("ETCDCTL_CACERT", "DREY_TLS_CA"),
    ("ETCDCTL_CERT", "DREY_TLS_CERT"),
    ("ETCDCTL_KEY", "DREY_TLS_KEY"),
    ("CONSUL_HTTP_TOKEN", "DREY_TOKEN"),
    ("CONSUL_HTTP_TOKEN_FILE", "DREY_TOKEN_FILE"),
    ("CONSUL_CACERT", "DREY_TLS_CA"),
    ("CONSUL_CLIENT_CERT", "DREY_TLS_CERT"),
    ("CONSUL_CLIENT_KEY", "DREY_TLS_KEY"),
    ("REDISCLI_AUTH", "DREY_TOKEN"),
    ("VALKEYCLI_AUTH", "DREY_TOKEN"),
];

fn value_of(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the host and the port of a URL or an address, without a login.
fn address_in(url: &str) -> &str {
    let rest = url.trim().split_once("://").map_or(url.trim(), |(_, rest)| rest);
    rest.rsplit_once('@').map_or(rest, |(_, address)| address).trim_end_matches('/')
}

fn is_default(address: &str) -> bool {
    let (default_host, default_port) = SERVER_DEFAULT.split_once(':').unwrap_or_default();
    let hosts = [default_host, "localhost", "0.0.0.0", ""];
    address.rsplit_once(':').is_some_and(|(host, port)| hosts.contains(&host) && port == default_port)
}

/// Returns the notes for a command that talks to the default address, while a variable names another.
pub(crate) fn unread_addresses() -> impl Iterator<Item = Note> {
    ADDRESSES.into_iter().filter_map(|name| {
        let value = value_of(name)?;
        let addresses: Vec<&str> = value.split(',').map(address_in).collect();
        if addresses.iter().any(|address| is_default(address)) {
            return None;
        }
        let servers = shell_word(addresses.join(",").as_bytes(), "HOST:PORT");
        let note = Note::new(format!("drey does not read {name}, so this command talks to {SERVER_DEFAULT}"));
        Some(
            note.suggest(format!(
                "export DREY_SERVER={servers}, if that is drey; otherwise DREY_SERVER={SERVER_DEFAULT}"
            )),
        )
    })
}

/// Returns the note for a command that lacks credentials, while the variables of other programs have some.
pub(crate) fn unread_credentials() -> Option<Note> {
    let unread = CREDENTIALS.iter().filter(|(theirs, ours)| value_of(theirs).is_some() && value_of(ours).is_none());
    let unread: Vec<String> = unread.map(|(theirs, ours)| format!("{theirs} (use {ours})")).collect();
    if unread.is_empty() {
        return None;
    }
    Some(Note::new(format!("drey does not read {}", unread.join(", "))))
}
