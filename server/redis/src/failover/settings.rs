//! What an operator can set for the failover of Redis clients.

/// The ports and the addresses of a node for Redis clients.
#[derive(Clone, Debug, Default)]
pub struct FailoverSettings {
    /// The address that clients are sent to, if it is not the member's.
    pub advertise: Option<String>,
    /// The port on which the node is only a Sentinel.
    pub sentinel: Option<ExtraPort>,
    /// The port on which the node is a part of a Redis Cluster.
    pub cluster: Option<ExtraPort>,
    /// The services that `SENTINEL MASTERS` lists.
    pub names: Vec<String>,
}

/// A port besides that of `--listen`.
#[derive(Clone, Debug)]
pub struct ExtraPort {
    /// Its number on this machine.
    pub port: u16,
    /// The address that clients are sent to, if it is not the node's host with this port.
    pub advertise: Option<String>,
}

/// What a node is for the clients on a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Standalone,
    Sentinel,
    Cluster,
}

impl Mode {
    /// Returns its name in `INFO` and `HELLO`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Mode::Standalone => "standalone",
            Mode::Sentinel => "sentinel",
            Mode::Cluster => "cluster",
        }
    }
}

impl FailoverSettings {
    pub(super) fn mode_of(&self, port: u16) -> Mode {
        let is_at = |extra: &Option<ExtraPort>| extra.as_ref().is_some_and(|extra| extra.port == port);
        match (is_at(&self.sentinel), is_at(&self.cluster)) {
            (true, _) => Mode::Sentinel,
            (_, true) => Mode::Cluster,
            _ => Mode::Standalone,
        }
    }
}

impl ExtraPort {
    /// Returns the address for clients, on a node whose main port has this one.
    pub(super) fn address_beside(&self, address: &str) -> String {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.advertise.clone().unwrap_or_else(|| format!("{host}:{}", self.port))
    }
}

/// Splits an address. Redis writes IPv6 without brackets.
pub(crate) fn host_and_port(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port.parse().unwrap_or_default())
}
