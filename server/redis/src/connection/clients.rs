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
use drey_service::Call;

use crate::commands::{integer, is};
use crate::databases::database_of;
use crate::lookups;
use crate::refusal::Refusal;
use crate::value::Value;

/// The maximum length of the names of a client and its library.
const NAME_BYTES_MAX: usize = 128;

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
    /// The number of subscribed channels.
    pub channels: usize,
    /// The number of subscribed patterns.
    pub patterns: usize,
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
    let (owner, sees_all) = (call.owner(), call.is_administrator());
    let clients = clients();
    let listed = clients.iter().filter(|(id, client)| (sees_all || client.owner == owner) && is_listed(**id, client));
    Value::Text(listed.map(|(id, client)| client.describe(*id) + "\n").collect())
}

fn clients() -> MutexGuard<'static, BTreeMap<u64, Client>> {
    CLIENTS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Registration {
    pub(crate) fn new(address: SocketAddr) -> Registration {
        let client = Client {
            name: String::new(),
            library: String::new(),
            library_version: String::new(),
            bucket: BucketName::DEFAULT,
            protocol: 2,
            channels: 0,
            patterns: 0,
            address,
            connected_ms: runtime::now().mono_ms,
            owner: Owner::ANONYMOUS,
        };
        let id = CONNECTED.fetch_add(1, Relaxed) + 1;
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
            (b"LIST", [filter, kind]) if is(filter, "TYPE") => match kind.to_ascii_lowercase().as_slice() {
                b"normal" => Ok(list(call, |_, client| !client.is_subscriber())),
                b"pubsub" => Ok(list(call, |_, client| client.is_subscriber())),
                b"master" | b"replica" | b"slave" => Ok(Value::Text(String::new())),
                _ => Err(Refusal::new("ERR Unknown client type: use normal, master, replica or pubsub")),
            },
            (b"LIST", _) => Err(Refusal::SYNTAX),
            (b"ID" | b"GETNAME" | b"SETNAME" | b"SETINFO" | b"INFO", _) => {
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
        self.channels + self.patterns > 0
    }

    fn describe(&self, id: u64) -> String {
        let Client { name, library, library_version, bucket, protocol, channels, patterns, connected_ms, .. } = self;
        let age_s = (runtime::now().mono_ms - connected_ms) / 1_000;
        let (database, address) = (database_of(bucket), self.address);
        let mut line =
            format!("id={id} addr={address} name={name} age={age_s} db={database} bucket={bucket} resp={protocol}");
        // Writing to a string does not fail.
        let _ =
            write!(line, " sub={channels} psub={patterns} user=default lib-name={library} lib-ver={library_version}");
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
