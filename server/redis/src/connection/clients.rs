//! `CLIENT`, and the clients that are connected to this node with the Redis protocol. `LIST` and `KILL` ask all
//! nodes. Only administrators see the clients of other owners.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_core::small_limits::REPLY_BYTES_MAX;
use drey_node::runtime;
use drey_service::Call;

use crate::commands::{integer, is};
use crate::extension::{ask, question};
use crate::lookups;
use crate::node_state::NodeState;
use crate::notices::{Notice, Recipient, Recipients};
use crate::questions::{ClientFilter, Question, Topic};
use crate::refusal::Refusal;
use crate::value::Value;

/// The maximum length of the names of a client and its library.
const NAME_BYTES_MAX: usize = 128;

/// The name of a client without an identity.
const DEFAULT_USER: &str = "default";

/// The lower bits of an id, which count the clients of a node.
const NUMBER_BITS: u32 = 40;

#[derive(Default)]
pub(crate) struct Clients {
    by_id: Mutex<BTreeMap<u64, Client>>,
    connected: AtomicU64,
    commands: AtomicU64,
}

/// The properties of a client.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub name: String,
    pub library: String,
    pub library_version: String,
    pub bucket: BucketName,
    /// The number that selects `bucket`, or -1.
    pub database: i8,
    pub protocol: u8,
    /// The number of subscribed channels, patterns and sharded channels.
    pub subscriptions: [usize; 3],
    pub is_blocked: bool,
    connected_ms: u64,
    address: SocketAddr,
    owner: Owner,
    /// The name of its identity.
    user: String,
}

/// The registration of a connected client. It ends when this is dropped.
pub(crate) struct Registration {
    shared: Arc<NodeState>,
    pub id: u64,
    /// The same as in the list of clients, which needs a lock.
    owner: Owner,
}

/// Counts since the start of the process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts {
    pub connected_now: usize,
    pub connected: u64,
    pub commands: u64,
    /// The keys that reading commands have found, and those that they have not.
    pub hits: u64,
    pub misses: u64,
}

impl Clients {
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            connected_now: self.all().len(),
            connected: self.connected.load(Relaxed),
            commands: self.commands.load(Relaxed),
            hits: lookups::hits(),
            misses: lookups::misses(),
        }
    }

    pub(crate) fn count_commands(&self, count: usize) {
        self.commands.fetch_add(count as u64, Relaxed);
    }

    /// Describes this node's clients of an owner, or of all.
    pub(crate) fn lines(&self, owner: Option<u64>, filter: &ClientFilter) -> Vec<Bytes> {
        self.find(owner, filter, |id, client| client.describe(id).into())
    }

    /// Disconnects them, and returns their number.
    pub(crate) fn kill(&self, recipients: &Recipients, owner: Option<u64>, filter: &ClientFilter) -> u32 {
        self.find(owner, filter, |id, _| id)
            .into_iter()
            .filter_map(|id| recipients.get(id))
            .inspect(Recipient::close)
            .count() as u32
    }

    fn find<T>(&self, owner: Option<u64>, filter: &ClientFilter, visit: impl Fn(u64, &Client) -> T) -> Vec<T> {
        let matches = |id: u64, client: &Client| {
            owner.is_none_or(|owner| owner == client.owner.number())
                && filter.skipped_id != Some(id)
                && filter.address.as_ref().is_none_or(|address| *address == client.address.to_string())
                && filter.user.as_ref().is_none_or(|user| *user == client.user)
                && filter.is_subscriber.is_none_or(|wanted| wanted == client.is_subscriber())
                && client.age_s() >= filter.age_s_min
        };
        let ids = filter.id.map_or(0..=u64::MAX, |id| id..=id);
        self.all()
            .range(ids)
            .filter(|(id, client)| matches(**id, client))
            .map(|(id, client)| visit(*id, client))
            .collect()
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Client>> {
        self.by_id.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lists the clients on all nodes that the caller may see, one per line. `ids` narrows the list further.
async fn list(call: &Call, filter: ClientFilter, ids: Option<BTreeSet<u64>>) -> Result<Value, Refusal> {
    call.reserve_part(REPLY_BYTES_MAX).await?;
    let lines = ask(call, Question { clients: Some(filter), ..question(call, Topic::Clients) }).await?.names;
    let with_id = lines.iter().filter_map(|line| {
        let line = std::str::from_utf8(line).ok()?;
        Some((line.strip_prefix("id=")?.split_once(' ')?.0.parse().ok()?, line))
    });
    let listed: BTreeMap<u64, &str> =
        with_id.filter(|(id, _)| ids.as_ref().is_none_or(|ids| ids.contains(id))).collect();
    Ok(Value::Text(listed.into_values().flat_map(|line| [line, "\n"]).collect()))
}

/// Returns the way to a client that the caller may see, if it passes a test.
fn recipient_if(call: &Call, id: u64, test: impl FnOnce(&Client) -> bool) -> Option<Recipient> {
    let is_seen = |client: &&Client| client.owner == call.owner() || call.is_administrator();
    let shared = NodeState::of(call.backend());
    shared.clients.all().get(&id).filter(is_seen).is_some_and(test).then(|| shared.recipients.get(id))?
}

pub(crate) fn recipient(call: &Call, id: u64) -> Option<Recipient> {
    recipient_if(call, id, |_| true)
}

/// Returns whether the clients of a type are subscribers. None: drey has no such clients.
fn parse_type(name: &[u8]) -> Result<Option<bool>, Refusal> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Some(false)),
        b"pubsub" => Ok(Some(true)),
        b"master" | b"replica" | b"slave" => Ok(None),
        _ => Err(Refusal::new("ERR Unknown client type: use normal, master, replica or pubsub")),
    }
}

/// `CLIENT UNBLOCK`.
fn unblock(call: &Call, id: &Bytes, how: Option<&Bytes>) -> Result<Value, Refusal> {
    let fails = how.is_some_and(|how| is(how, "ERROR"));
    if !fails && how.is_some_and(|how| !is(how, "TIMEOUT")) {
        return Err(Refusal::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
    }
    let blocked = recipient_if(call, integer(id)?.cast_unsigned(), |client| client.is_blocked);
    Ok(Value::Integer(blocked.is_some_and(|blocked| blocked.offer(Notice::Unblock { fails })).into()))
}

/// `CLIENT KILL`, with pairs of filter and value. Returns the number of clients on all nodes.
async fn kill_all(call: &Call, own_id: u64, conditions: &[[Bytes; 2]]) -> Result<u32, Refusal> {
    let mut filter = ClientFilter { skipped_id: Some(own_id), ..ClientFilter::default() };
    let mut can_match = true;
    for [name, value] in conditions {
        match name.to_ascii_uppercase().as_slice() {
            b"ID" => filter.id = Some(integer(value)?.cast_unsigned()),
            b"ADDR" => filter.address = Some(value.clone()),
            b"USER" => filter.user = Some(value.clone()),
            b"TYPE" => {
                filter.is_subscriber = parse_type(value)?;
                can_match = filter.is_subscriber.is_some();
            }
            b"MAXAGE" => filter.age_s_min = integer(value)?.cast_unsigned(),
            b"SKIPME" if is(value, "YES") || is(value, "NO") => filter.skipped_id = is(value, "YES").then_some(own_id),
            b"LADDR" => return Err(Refusal::unsupported("this filter", "use ID or ADDR")),
            _ => return Err(Refusal::SYNTAX),
        }
    }
    if !can_match || filter.address.iter().chain(&filter.user).any(|text| text.len() > NAME_BYTES_MAX) {
        return Ok(0);
    }
    Ok(ask(call, Question { clients: Some(filter), ..question(call, Topic::KillClients) }).await?.counts.iter().sum())
}

impl Registration {
    pub(crate) fn new(call: &Call) -> Registration {
        let client = Client {
            name: String::new(),
            library: String::new(),
            library_version: String::new(),
            bucket: BucketName::DEFAULT,
            database: 0,
            protocol: 2,
            subscriptions: [0; 3],
            is_blocked: false,
            address: call.caller().address(),
            connected_ms: runtime::now().mono_ms,
            owner: Owner::ANONYMOUS,
            user: DEFAULT_USER.to_owned(),
        };
        // Behind a proxy, an id can be sent to another node. It must not name a client there.
        let node = call.backend().node().node_id().0.saturating_sub(1);
        let shared = NodeState::of(call.backend());
        let id = (node << NUMBER_BITS) + shared.clients.connected.fetch_add(1, Relaxed) + 1;
        shared.clients.all().insert(id, client);
        Registration { shared, id, owner: Owner::ANONYMOUS }
    }

    /// Notes who uses the connection.
    pub(crate) fn set_owner(&mut self, call: &Call) {
        let owner = call.owner();
        if std::mem::replace(&mut self.owner, owner) != owner {
            let user = call.permissions().ok().and_then(|permissions| permissions.name);
            self.change(|client| {
                client.owner = owner;
                client.user = user.unwrap_or_else(|| DEFAULT_USER.to_owned());
            });
        }
    }

    /// Changes the properties of the client.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Client)) {
        if let Some(client) = self.shared.clients.all().get_mut(&self.id) {
            change(client);
        }
    }

    pub(crate) fn name(&self) -> String {
        self.shared.clients.all().get(&self.id).map(|client| client.name.clone()).unwrap_or_default()
    }

    /// `CLIENT`.
    pub(crate) async fn run(&self, call: &Call, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
        match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
            (b"ID", []) => Ok(Value::Integer(self.id as i64)),
            (b"GETNAME", []) => Ok(match self.name() {
                name if name.is_empty() => Value::Null,
                name => Value::text(name),
            }),
            (b"SETNAME", [name]) => {
                let name = checked_name(name)?;
                self.change(|client| client.name = name);
                Ok(Value::OK)
            }
            (b"SETINFO", [attribute, value]) => {
                let value = checked_name(value)?;
                match attribute.to_ascii_uppercase().as_slice() {
                    b"LIB-NAME" => self.change(|client| client.library = value),
                    b"LIB-VER" => self.change(|client| client.library_version = value),
                    _ => return Err(Refusal::new("ERR Unrecognized option: use LIB-NAME or LIB-VER")),
                }
                Ok(Value::OK)
            }
            (b"INFO", []) => Ok(Value::Text(self.describe() + "\n")),
            (b"LIST", []) => list(call, ClientFilter::default(), None).await,
            (b"LIST", [filter, ids @ ..]) if is(filter, "ID") && !ids.is_empty() => {
                let ids: BTreeSet<u64> =
                    ids.iter().map(|id| integer(id).map(i64::cast_unsigned)).collect::<Result<_, _>>()?;
                let id = if ids.len() == 1 { ids.first().copied() } else { None };
                list(call, ClientFilter { id, ..ClientFilter::default() }, Some(ids)).await
            }
            (b"LIST", [filter, kind]) if is(filter, "TYPE") => match parse_type(kind)? {
                None => Ok(Value::Text(String::new())),
                is_subscriber => list(call, ClientFilter { is_subscriber, ..ClientFilter::default() }, None).await,
            },
            (b"KILL", [address]) => {
                match kill_all(call, self.id, &[["ADDR".into(), address.clone()], ["SKIPME".into(), "NO".into()]])
                    .await?
                {
                    0 => Err(Refusal::new("ERR No such client")),
                    _ => Ok(Value::OK),
                }
            }
            (b"KILL", [_, ..]) if arguments.len().is_multiple_of(2) => {
                Ok(Value::Integer(kill_all(call, self.id, arguments.as_chunks().0).await?.into()))
            }
            (b"UNBLOCK", [id] | [id, _]) => unblock(call, id, arguments.get(1)),
            (b"LIST" | b"KILL", _) => Err(Refusal::SYNTAX),
            (b"ID" | b"GETNAME" | b"SETNAME" | b"SETINFO" | b"INFO" | b"UNBLOCK" | b"TRACKINGINFO", _)
            | (b"GETREDIR" | b"CACHING" | b"REPLY" | b"NO-EVICT" | b"NO-TOUCH", _) => {
                let subcommand = String::from_utf8_lossy(subcommand);
                Err(Refusal::arity(&format!("client|{subcommand}")))
            }
            _ => Err(Refusal::unknown_subcommand("CLIENT", subcommand)),
        }
    }

    /// Describes the client in one line.
    fn describe(&self) -> String {
        self.shared.clients.all().get(&self.id).map(|client| client.describe(self.id)).unwrap_or_default()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shared.clients.all().remove(&self.id);
    }
}

impl Client {
    /// Returns whether the client has subscribed to notifications.
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    fn age_s(&self) -> u64 {
        runtime::now().mono_ms.saturating_sub(self.connected_ms) / 1_000
    }

    fn describe(&self, id: u64) -> String {
        let Client { name, library, library_version, bucket, database, protocol, user, address, .. } = self;
        let [channels, patterns, shards] = self.subscriptions;
        let flags = if self.is_blocked {
            "b"
        } else if self.is_subscriber() {
            "P"
        } else {
            "N"
        };
        let age_s = self.age_s();
        let mut line =
            format!("id={id} addr={address} name={name} age={age_s} db={database} bucket={bucket} resp={protocol}");
        // Writing to a string does not fail.
        let _ = write!(
            line,
            " flags={flags} sub={channels} psub={patterns} ssub={shards} user={user} lib-name={library} lib-ver={library_version}"
        );
        line
    }
}

/// Returns the name of a client or its library. Fails if Redis would not accept it.
pub(crate) fn checked_name(name: &Bytes) -> Result<String, Refusal> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Refusal::error(format_args!("Client names can have at most {NAME_BYTES_MAX} bytes.")));
    }
    let is_allowed = name.iter().all(u8::is_ascii_graphic);
    match std::str::from_utf8(name) {
        Ok(name) if is_allowed => Ok(name.to_owned()),
        _ => Err(Refusal::new("ERR Client names cannot contain spaces, newlines or special characters.")),
    }
}
