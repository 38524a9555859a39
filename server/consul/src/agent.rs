//! `/v1/status` and `/v1/agent/self`. The servers are the voters of the bucket's group.

use drey_core::NodeId;
use drey_service::keyspace::consul::datacenter;
use serde_json::json;

use crate::request::Request;
use crate::response::Served;
use crate::session_id;
use crate::sessions::TTL_MIN_NS;

/// The release of Consul whose responses drey gives.
const VERSION: &str = "1.7.3";

/// Returns the addresses of the leader, if there is one, and of the voters. A caller without credentials learns only
/// that of this node, in place of the others.
async fn servers(request: &Request<'_>) -> Served<(Option<String>, Vec<String>)> {
    let node = request.call().backend().status().await?;
    let sees_all = request.call().permissions()?.is_served;
    let address = |id: &NodeId| {
        let shown = if sees_all { *id } else { node.node };
        node.members.iter().find(|member| member.id == shown).map(|member| member.address.to_string())
    };
    let group = node.groups.iter().map(|(_, group)| group).find(|group| group.group == request.keyspace.0.group());
    let mut voters: Vec<_> = group.iter().flat_map(|group| &group.voters).filter_map(address).collect();
    voters.dedup();
    Ok((group.and_then(|group| address(&group.leader?)), voters))
}

pub(crate) async fn leader(request: &Request<'_>) -> Served {
    Ok(request.json(&servers(request).await?.0.unwrap_or_default()))
}

pub(crate) async fn peers(request: &Request<'_>) -> Served {
    Ok(request.json(&servers(request).await?.1))
}

pub(crate) async fn describe(request: &Request<'_>) -> Served {
    let node = request.call().backend().status().await?;
    let own = node.members.iter().find(|member| member.id == node.node);
    let address = own.map(|member| member.address.to_string()).unwrap_or_default();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let datacenter = datacenter(request.call());
    let id = session_id::format(node.node.0);
    Ok(request.json(&json!({
        "Config": {
            "Datacenter": datacenter,
            "PrimaryDatacenter": datacenter,
            "NodeName": node.name,
            "NodeID": id,
            "Revision": "",
            "Server": true,
            "Version": VERSION,
            "SessionTTLMin": TTL_MIN_NS,
        },
        "DebugConfig": { "Datacenter": datacenter, "NodeName": node.name, "SessionTTLMin": "10s" },
        "Member": {
            "Name": node.name,
            "Addr": host.trim_matches(['[', ']']),
            "Port": port.parse::<u16>().unwrap_or_default(),
            "Tags": { "dc": datacenter, "id": id, "role": "consul", "build": format!("{VERSION}:") },
            "Status": 1,
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        },
        "Coord": null,
        "Stats": {},
        "Meta": { "drey-version": env!("CARGO_PKG_VERSION") },
    })))
}
