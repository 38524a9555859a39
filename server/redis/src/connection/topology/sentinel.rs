//! `SENTINEL`. A service may have any name, and all names have the same master.

use std::fmt::Write;

use bytes::Bytes;
use drey_service::Call;

use crate::commands::REDIS_VERSION;
use crate::failover::{self, Topology, host_and_port};
use crate::node_state::NodeState;
use crate::questions::Place;
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

pub(crate) async fn run(call: &Call, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let topology = failover::topology(call).await?;
    if topology.named.address.is_empty() {
        return Err(Refusal::limit("the node has no address for clients: start it with --redis-advertise"));
    }
    let subcommand = subcommand.to_ascii_uppercase();
    Ok(match (subcommand.as_slice(), arguments) {
        (b"GET-MASTER-ADDR-BY-NAME", [_]) => {
            let (host, port) = host_and_port(&topology.named.address);
            Value::Array(vec![Value::text(host), Value::text(port.to_string())])
        }
        (b"MASTER", [name]) => master(&topology, repeat(name)),
        (b"MASTERS", []) => Value::Array(
            NodeState::of(call.backend())
                .failover
                .listed_names()
                .into_iter()
                .map(|name| master(&topology, name))
                .collect(),
        ),
        (b"SENTINELS", [_]) => Value::Array(topology.others.iter().map(|other| sentinel(&topology, other)).collect()),
        // Clients would refuse them, because each node calls itself a master.
        (b"REPLICAS" | b"SLAVES", [_]) => Value::Array(Vec::new()),
        (b"MYID", []) => Value::text(topology.own.run_id()),
        (b"CKQUORUM", [_]) => Value::Status(format!("OK {} usable Sentinels", topology.others.len() + 1)),
        (b"GET-MASTER-ADDR-BY-NAME" | b"MASTER" | b"MASTERS" | b"SENTINELS" | b"REPLICAS" | b"SLAVES", _)
        | (b"MYID" | b"CKQUORUM", _) => return Err(Refusal::arity(&format!("sentinel|{}", repeat(&subcommand)))),
        _ => {
            let what = format_args!("SENTINEL {}", repeat(&subcommand));
            return Err(Refusal::unsupported(
                what,
                "the nodes watch each other, and one that stops hands its clients over",
            ));
        }
    })
}

fn master(topology: &Topology, name: String) -> Value {
    let mut fields = place_fields(name, &topology.named, &topology.named.address, "master");
    let others = topology.others.len();
    let numbers = [
        ("num-slaves", 0),
        ("num-other-sentinels", others as u64),
        ("quorum", others.div_ceil(2) as u64 + 1),
        ("config-epoch", topology.epoch),
    ];
    fields.extend(numbers.map(|(name, number)| (Value::text(name), Value::text(number.to_string()))));
    Value::Map(fields)
}

fn sentinel(topology: &Topology, other: &Place) -> Value {
    // Only a node that has a port for Sentinel has clients that rely on it.
    let own_port = other.sentinel_address.as_ref().filter(|_| topology.own.sentinel_address.is_some());
    Value::Map(place_fields(other.run_id(), other, own_port.unwrap_or(&other.address), "sentinel"))
}

fn place_fields(name: String, place: &Place, address: &str, flags: &str) -> Vec<(Value, Value)> {
    let (host, port) = host_and_port(address);
    let fields = [
        ("name", name),
        ("ip", host.to_owned()),
        ("port", port.to_string()),
        ("runid", place.run_id()),
        ("flags", flags.to_owned()),
    ];
    fields.into_iter().map(|(name, value)| (Value::text(name), Value::text(value))).collect()
}

/// `INFO` on the port for Sentinel.
pub(crate) async fn info(call: &Call) -> Result<Value, Refusal> {
    let topology = failover::topology(call).await?;
    let names = NodeState::of(call.backend()).failover.listed_names();
    let mut text = format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\r\n\
         # Sentinel\r\nsentinel_masters:{}\r\n",
        topology.own.run_id(),
        names.len()
    );
    let (address, sentinels) = (&topology.named.address, topology.others.len() + 1);
    for (number, name) in names.iter().enumerate() {
        // Writing to a string does not fail.
        let _ =
            write!(text, "master{number}:name={name},status=ok,address={address},slaves=0,sentinels={sentinels}\r\n");
    }
    Ok(Value::Text(text))
}

impl Place {
    /// Returns the member's id in the form that Redis gives its nodes.
    pub(super) fn run_id(&self) -> String {
        format!("{:040x}", self.id)
    }
}
