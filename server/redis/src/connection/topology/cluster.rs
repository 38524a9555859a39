//! `CLUSTER`. The named node has all slots, and the other nodes are its replicas. A client needs these
//! in order to ask again. They also take writes, so no command is ever redirected.

use bytes::Bytes;
use drey_service::Call;

use crate::failover::{self, Mode, host_and_port};
use crate::questions::Place;
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

const SLOTS: i64 = 16_384;

/// Some clients become clients of a cluster wherever they do not get this error.
const DISABLED: Refusal = Refusal::new("ERR This instance has cluster support disabled");

/// A node that has a port for this mode.
struct Node {
    id: String,
    host: String,
    port: u16,
    is_own: bool,
}

/// The only shard. Its master is the first node.
struct Shard {
    nodes: Vec<Node>,
    epoch: u64,
}

/// Fails unless the client has come to the port for this mode.
pub(crate) fn accept(mode: Mode) -> Result<Value, Refusal> {
    if mode == Mode::Cluster { Ok(Value::OK) } else { Err(DISABLED) }
}

pub(crate) async fn run(call: &Call, mode: Mode, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
    accept(mode)?;
    let shard = Shard::of(call).await?;
    let subcommand = subcommand.to_ascii_uppercase();
    Ok(match (subcommand.as_slice(), arguments) {
        (b"SLOTS", []) => {
            let range = [Value::Integer(0), Value::Integer(SLOTS - 1)];
            let nodes = shard.nodes.iter().map(Node::in_slots);
            Value::Array(vec![Value::Array(range.into_iter().chain(nodes).collect())])
        }
        (b"SHARDS", []) => {
            let slots = Value::Array(vec![Value::Integer(0), Value::Integer(SLOTS - 1)]);
            let nodes = shard.nodes.iter().enumerate().map(|(place, node)| node.in_shards(place == 0)).collect();
            Value::Array(vec![Value::fields([("slots", slots), ("nodes", Value::Array(nodes))])])
        }
        (b"NODES", []) => Value::Text(shard.lines().map(|line| line + "\n").collect()),
        (b"REPLICAS" | b"SLAVES", [id]) if *id == shard.nodes[0].id => {
            Value::Array(shard.lines().skip(1).map(Value::text).collect())
        }
        (b"REPLICAS" | b"SLAVES", [_]) => return Err(Refusal::new("ERR The specified node is not a master")),
        (b"INFO", []) => Value::Text(format!(
            "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{SLOTS}\r\ncluster_slots_pfail:0\r\n\
             cluster_slots_fail:0\r\ncluster_known_nodes:{}\r\ncluster_size:1\r\ncluster_current_epoch:{1}\r\n\
             cluster_my_epoch:{1}\r\n",
            shard.nodes.len(),
            shard.epoch
        )),
        (b"MYID", []) => Value::of_bytes(shard.nodes.into_iter().find(|node| node.is_own).map(|own| own.id.into())),
        (b"MYSHARDID", []) => Value::text(Place::default().run_id()),
        (b"KEYSLOT", [key]) => Value::Integer(redis_protocol::redis_keyslot(key).into()),
        (b"SLOTS" | b"SHARDS" | b"NODES" | b"REPLICAS" | b"SLAVES" | b"INFO" | b"MYID" | b"MYSHARDID", _)
        | (b"KEYSLOT", _) => return Err(Refusal::arity(&format!("cluster|{}", repeat(&subcommand)))),
        _ => {
            let what = format_args!("CLUSTER {}", repeat(&subcommand));
            return Err(Refusal::unsupported(what, "every node has all keys. `drey cluster` shows the members"));
        }
    })
}

impl Shard {
    async fn of(call: &Call) -> Result<Shard, Refusal> {
        let topology = failover::topology(call).await?;
        // This node has the port, so it can stand in for a named one that lacks it.
        let rest = [&topology.own].into_iter().chain(&topology.others).filter(|place| place.id != topology.named.id);
        let nodes = [&topology.named].into_iter().chain(rest).filter_map(|place| {
            let (host, port) = host_and_port(place.cluster_address.as_ref()?);
            Some(Node { id: place.run_id(), host: host.to_owned(), port, is_own: place.id == topology.own.id })
        });
        let mut nodes: Vec<Node> = nodes.collect();
        let Some((_, replicas)) = nodes.split_first_mut() else { return Err(DISABLED) };
        replicas.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(Shard { nodes, epoch: topology.epoch })
    }

    /// Returns the lines of `CLUSTER NODES`.
    fn lines(&self) -> impl Iterator<Item = String> {
        self.nodes.iter().enumerate().map(|(place, Node { id, host, port, is_own })| {
            let (myself, epoch) = (if *is_own { "myself," } else { "" }, self.epoch);
            match place {
                0 => format!("{id} {host}:{port}@0 {myself}master - 0 0 {epoch} connected 0-{}", SLOTS - 1),
                _ => format!("{id} {host}:{port}@0 {myself}slave {} 0 0 {epoch} connected", self.nodes[0].id),
            }
        })
    }
}

impl Node {
    fn in_slots(&self) -> Value {
        let (host, id) = (Value::text(&self.host), Value::text(&self.id));
        Value::Array(vec![host, Value::Integer(self.port.into()), id, Value::Map(Vec::new())])
    }

    fn in_shards(&self, is_master: bool) -> Value {
        Value::fields([
            ("id", Value::text(&self.id)),
            ("port", Value::Integer(self.port.into())),
            ("ip", Value::text(&self.host)),
            ("endpoint", Value::text(&self.host)),
            ("role", Value::text(if is_master { "master" } else { "replica" })),
            ("replication-offset", Value::Integer(0)),
            ("health", Value::text("online")),
        ])
    }
}
