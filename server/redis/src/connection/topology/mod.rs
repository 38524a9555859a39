//! The commands with which clients find a node, and learn how it replicates.
//!
//! [`sentinel`] answers as a Sentinel, and [`cluster`] as a Redis Cluster of one shard.

pub(super) mod cluster;
pub(super) mod sentinel;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::placement::group_of;
use drey_service::{Call, status};

use crate::commands::{integer, invocation};
use crate::failover::{Failover, Mode, host_and_port};
use crate::refusal::Refusal;
use crate::value::Value;

/// `ROLE`. Every node takes writes, so each is a master. Some clients refuse a replica that says so.
pub(super) fn role(failover: &Failover, mode: Mode) -> Value {
    Value::Array(match mode {
        Mode::Sentinel => {
            vec![Value::text("sentinel"), Value::Array(failover.listed_names().into_iter().map(Value::text).collect())]
        }
        Mode::Standalone | Mode::Cluster => vec![Value::text("master"), Value::Integer(0), Value::Array(Vec::new())],
    })
}

/// Returns the error of a node without a majority. Some clients of a cluster leave it only if they
/// are redirected.
pub(super) fn send_away(failover: &Failover, mode: Mode, request: &[Bytes]) -> Refusal {
    let key = invocation(request).ok().and_then(|one| one.command.keys(one.arguments).next());
    if let (Mode::Cluster, Some(key), Some(address)) = (mode, key, failover.other_cluster_address()) {
        let (host, port) = host_and_port(&address);
        return Refusal::of_text(format!("MOVED {} {host}:{port}", redis_protocol::redis_keyslot(key)));
    }
    Error::NotReady("this node has no majority: use another one".into()).into()
}

/// `WAIT` and `WAITAOF`. An acknowledged write is on the disks of a majority, so there is nothing to
/// wait for. One of these members counts as the master.
pub(super) async fn wait(call: &Call, bucket: &BucketName, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let numbers = arguments.iter().map(|argument| integer(argument)).collect::<Result<Vec<_>, _>>()?;
    if numbers.last().is_some_and(|timeout| *timeout < 0) {
        return Err(Refusal::new("ERR timeout is negative"));
    }
    let (node, own) = (status::status(call).await?, group_of(bucket, call.groups()));
    let group = node.groups.iter().map(|(_, group)| group).find(|group| group.group == own);
    let replicas = group.map_or(0, |group| group.voters.len() as i64 / 2);
    let disks = i64::from(node.engine != drey_node::Engine::Memory.to_string());
    Ok(match numbers[..] {
        [_, _] => Value::Integer(replicas),
        _ => Value::Array(vec![Value::Integer(disks), Value::Integer(disks * replicas)]),
    })
}
