//! A served call in words. The texts come from a node, so the caller must make them printable.

use drey_client::proto::{BusyClient, ServedCall};

use super::formats::latency;

/// Returns the command as its client sent it. One without arguments gets its key.
pub(crate) fn command(call: &ServedCall) -> String {
    // An older node knows only the operation.
    let name = if call.command.is_empty() { &call.operation } else { &call.command };
    let rest = if call.arguments.is_empty() { call.key.clone() } else { call.arguments.join(" ") };
    let together = if call.together > 0 { format!(" (and {} in its pipeline)", call.together) } else { String::new() };
    format!("{}{together}", format!("{name} {rest}").trim_end())
}

/// Returns who has made a call.
pub(crate) fn client(call: &ServedCall) -> String {
    who(&call.client_name, &call.identity, &call.client)
}

pub(crate) fn busy_client(client: &BusyClient) -> String {
    who(&client.name, &client.identity, &client.host)
}

fn who(name: &str, identity: &str, address: &str) -> String {
    match (name, identity) {
        ("", "") => address.to_owned(),
        ("", one) | (one, "") => format!("{one} at {address}"),
        _ => format!("{name} ({identity}) at {address}"),
    }
}

/// Returns where the time of a call went, the largest part first. Parts below a tenth are left out.
pub(crate) fn time_spent(call: &ServedCall) -> String {
    let mut parts = [
        (call.waited_us, "limits"),
        (call.sync_us, "disk"),
        (call.cluster_us.saturating_sub(call.sync_us), "cluster"),
        (call.duration_us.saturating_sub(call.waited_us.saturating_add(call.cluster_us)), "protocol"),
    ];
    parts.sort_by_key(|(us, _)| std::cmp::Reverse(*us));
    let large = parts.into_iter().filter(|(us, _)| *us > call.duration_us / 10);
    large.map(|(us, part)| format!("{part} {}", latency(us))).collect::<Vec<_>>().join(", ")
}
