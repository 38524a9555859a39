//! `CLIENT`, and the clients that are connected to this process with the Redis protocol. Only
//! administrators see the clients of other owners.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_io::runtime;
use drey_service::{Backend, Call};

use crate::commands::{integer, is};
use crate::databases::database_of;
use crate::lookups;
use crate::notices::{Notice, Recipient};
use crate::refusal::Refusal;
use crate::value::Value;

/// The maximum length of the names of a client and its library.
const NAME_BYTES_MAX: usize = 128;

/// The lower bits of an id, which count the clients of a node.
const NUMBER_BITS: u32 = 40;

static CLIENTS: Mutex<BTreeMap<u64, Client>> = Mutex::new(BTreeMap::new());
static CONNECTED: AtomicU64 = AtomicU64::new(0);
static COMMANDS: AtomicU64 = AtomicU64::new(0);

/// The properties of a client.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub name: String,
    pub library: String,
    pub library_version: String,
    pub bucket: BucketName,
    pub protocol: u8,
    /// The number of subscribed channels, patterns and sharded channels.
    pub subscriptions: [usize; 3],
    pub is_blocked: bool,
    connected_ms: u64,
    address: SocketAddr,
    owner: Owner,
}

/// The registration of a connected client. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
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

pub(crate) fn counts() -> Counts {
    Counts {
        connected_now: clients().len(),
        connected: CONNECTED.load(Relaxed),
        commands: COMMANDS.load(Relaxed),
        hits: lookups::hits(),
        misses: lookups::misses(),
    }
}

pub(crate) fn count_commands(count: usize) {
    COMMANDS.fetch_add(count as u64, Relaxed);
}

/// Lists the clients that the caller may see and that pass a filter, one per line.
fn list(call: &Call, is_listed: impl Fn(u64, &Client) -> bool) -> Value {
    let lines = find(call, |id, client| is_listed(id, client).then(|| client.describe(id) + "\n"));
    Value::Text(lines.concat())
}

/// Visits the clients that the caller may see.
fn find<T>(call: &Call, mut visit: impl FnMut(u64, &Client) -> Option<T>) -> Vec<T> {
    let (owner, sees_all) = (call.owner(), call.is_administrator());
    let clients = clients();
    let seen = clients.iter().filter(|(_, client)| sees_all || client.owner == owner);
    seen.filter_map(|(id, client)| visit(*id, client)).collect()
}

/// Returns the way to a client that the caller may see, if it passes a test.
fn recipient_if(call: &Call, id: u64, test: impl FnOnce(&Client) -> bool) -> Option<Recipient> {
    let is_seen = |client: &&Client| client.owner == call.owner() || call.is_administrator();
    clients().get(&id).filter(is_seen).is_some_and(test).then(|| Recipient::of(id))?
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

/// `CLIENT KILL`, with pairs of filter and value. Returns the number of clients.
fn kill(call: &Call, own_id: u64, filters: &[[Bytes; 2]]) -> Result<usize, Refusal> {
    let (mut id, mut address, mut kind, mut age_s_min, mut skips_own) = (None, None, None, 0, true);
    for [filter, value] in filters {
        match filter.to_ascii_uppercase().as_slice() {
            b"ID" => id = Some(integer(value)?.cast_unsigned()),
            b"ADDR" => address = Some(value),
            b"TYPE" => kind = Some(parse_type(value)?),
            b"MAXAGE" => age_s_min = integer(value)?.cast_unsigned(),
            b"SKIPME" if is(value, "YES") || is(value, "NO") => skips_own = is(value, "YES"),
            b"USER" | b"LADDR" => {
                return Err(Refusal::unsupported("this filter", "use ID, or end an identity with `drey token revoke`"));
            }
            _ => return Err(Refusal::SYNTAX),
        }
    }
    let found = find(call, |other, client| {
        let matches = id.is_none_or(|id| id == other)
            && address.is_none_or(|address| *address == client.address.to_string())
            && kind.is_none_or(|kind| kind == Some(client.is_subscriber()))
            && client.age_s() >= age_s_min;
        (matches && !(skips_own && other == own_id)).then_some(other)
    });
    Ok(found.into_iter().filter_map(Recipient::of).inspect(Recipient::close).count())
}

fn clients() -> MutexGuard<'static, BTreeMap<u64, Client>> {
    CLIENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Registration {
    pub(crate) fn new(call: &Call) -> Registration {
        let client = Client {
            name: String::new(),
            library: String::new(),
            library_version: String::new(),
            bucket: BucketName::DEFAULT,
            protocol: 2,
            subscriptions: [0; 3],
            is_blocked: false,
            address: call.caller().address(),
            connected_ms: runtime::now().mono_ms,
            owner: Owner::ANONYMOUS,
        };
        // Behind a proxy, an id can be sent to another node. It must not name a client there.
        let node = call.backend().node().map_or(0, |node| node.node_id().0.saturating_sub(1));
        let id = (node << NUMBER_BITS) + CONNECTED.fetch_add(1, Relaxed) + 1;
        clients().insert(id, client);
        Registration { id, owner: Owner::ANONYMOUS }
    }

    /// Notes who uses the connection.
    pub(crate) fn set_owner(&mut self, owner: Owner) {
        if std::mem::replace(&mut self.owner, owner) != owner {
            self.change(|client| client.owner = owner);
        }
    }

    /// Changes the properties of the client.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Client)) {
        if let Some(client) = clients().get_mut(&self.id) {
            change(client);
        }
    }

    pub(crate) fn name(&self) -> String {
        clients().get(&self.id).map(|client| client.name.clone()).unwrap_or_default()
    }

    /// `CLIENT`.
    pub(crate) fn run(&self, call: &Call, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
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
            (b"LIST", []) => Ok(list(call, |_, _| true)),
            (b"LIST", [filter, ids @ ..]) if is(filter, "ID") && !ids.is_empty() => {
                let ids: BTreeSet<i64> = ids.iter().map(|id| integer(id)).collect::<Result<_, _>>()?;
                Ok(list(call, |id, _| ids.contains(&(id as i64))))
            }
            (b"LIST", [filter, kind]) if is(filter, "TYPE") => {
                let kind = parse_type(kind)?;
                Ok(list(call, |_, client| kind == Some(client.is_subscriber())))
            }
            (b"KILL", [address]) => {
                match kill(call, self.id, &[["ADDR".into(), address.clone()], ["SKIPME".into(), "NO".into()]])? {
                    0 => Err(Refusal::new("ERR No such client")),
                    _ => Ok(Value::OK),
                }
            }
            (b"KILL", [_, ..]) if arguments.len().is_multiple_of(2) => {
                Ok(Value::Integer(kill(call, self.id, arguments.as_chunks().0)? as i64))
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
        clients().get(&self.id).map(|client| client.describe(self.id)).unwrap_or_default()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        clients().remove(&self.id);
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
        let Client { name, library, library_version, bucket, protocol, .. } = self;
        let [channels, patterns, shards] = self.subscriptions;
        let flags = if self.is_blocked {
            "b"
        } else if self.is_subscriber() {
            "P"
        } else {
            "N"
        };
        let age_s = self.age_s();
        let (database, address) = (database_of(bucket), self.address);
        let mut line =
            format!("id={id} addr={address} name={name} age={age_s} db={database} bucket={bucket} resp={protocol}");
        // Writing to a string does not fail.
        let _ = write!(
            line,
            " flags={flags} sub={channels} psub={patterns} ssub={shards} user=default lib-name={library} lib-ver={library_version}"
        );
        line
    }
}

/// Returns the name of a client or its library. Fails if Redis would not accept it.
pub(crate) fn checked_name(name: &Bytes) -> Result<String, Refusal> {
    let is_allowed = name.iter().all(u8::is_ascii_graphic) && name.len() <= NAME_BYTES_MAX;
    match std::str::from_utf8(name) {
        Ok(name) if is_allowed => Ok(name.to_owned()),
        _ => Err(Refusal::new("ERR Client names cannot contain spaces, newlines or special characters.")),
    }
}
