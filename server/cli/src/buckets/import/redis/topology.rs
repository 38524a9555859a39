//! Finds the servers that have the data: the one of a URL, the primary that a Sentinel names, or the
//! primaries of a cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use redis_protocol::resp2::types::OwnedFrame::{self, Array, BulkString, Integer};
use xxhash_rust::xxh3::xxh3_64;

use super::link::{Info, Link, Server, words};
use super::url::{RedisUrl, SENTINEL_PASSWORD_VARIABLE, SENTINEL_USAGE};
use crate::output::printable;
use crate::{Exit, Failure};

const SLOTS: i64 = 16_384;
/// How long a replica may need for the writes that its primary has.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(1);

/// The number of the primary for each range of slots, by its last slot.
type Slots = BTreeMap<u16, u16>;

pub(super) struct Topology {
    pub primaries: Vec<Server>,
    /// What each of them has said about itself.
    pub infos: Vec<Info>,
    slots: Slots,
    /// Those with keys, and the numbers of these. None if the user lacks the permission for `INFO`.
    pub databases: Option<BTreeMap<u32, u64>>,
    /// A hash that changes when a primary restarts, or another server becomes one.
    pub incarnation: u64,
}

fn text(frame: &OwnedFrame) -> Option<String> {
    match frame {
        BulkString(bytes) => Some(printable(bytes)),
        Integer(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Returns the address in a list that begins with a host and a port. Without a host, it is that of `asked`.
fn address_in(frame: &OwnedFrame, asked: &Server) -> Option<String> {
    let Array(fields) = frame else { return None };
    let port = text(fields.get(1)?)?;
    Some(match text(&fields[0]).filter(|host| !host.is_empty() && host != "?") {
        Some(host) if host.contains(':') => format!("[{host}]:{port}"),
        Some(host) => format!("{host}:{port}"),
        None => format!("{}:{port}", asked.address.rsplit_once(':')?.0),
    })
}

impl Topology {
    /// Asks the servers of a URL in their order, until one is reached.
    pub(super) fn find(url: &RedisUrl) -> Result<Topology, Failure> {
        let mut found = Topology::find_at(url, &url.servers[0]);
        for server in &url.servers[1..] {
            if found.as_ref().is_err_and(|failure| failure.exit == Exit::Unavailable) {
                found = Topology::find_at(url, server);
            }
        }
        found
    }

    fn find_at(url: &RedisUrl, server: &Server) -> Result<Topology, Failure> {
        let behind_sentinel = named_primary(url, server)?;
        let mut link = behind_sentinel.as_ref().unwrap_or(server).connect()?;
        let Some(info) = link.info("INFO")? else {
            // Each user may send `HELLO`.
            let is_cluster =
                matches!(link.try_ask("HELLO 2")?, Array(fields) if fields.contains(&BulkString("cluster".into())));
            let (primaries, slots) = primaries_at(link, is_cluster)?;
            return Ok(Topology { primaries, slots, infos: Vec::new(), databases: None, incarnation: 0 });
        };
        let what = format!("cannot import from Redis at {}", link.server.address);
        if behind_sentinel.is_some() && info.get("role") != "master" {
            let why = "Sentinel names it as the primary, but it is a replica";
            return Err(Failure::new(Exit::Unavailable, what, why, "the same command, after the failover"));
        }
        let (primaries, slots) = primaries_at(link, info.get("cluster_enabled") == "1")?;
        Topology::of(primaries, slots)
    }

    fn of(primaries: Vec<Server>, slots: Slots) -> Result<Topology, Failure> {
        let mut infos = Vec::new();
        let (mut databases, mut incarnation) = (BTreeMap::new(), 0);
        for primary in &primaries {
            let info = primary.connect()?.info("INFO")?.unwrap_or_default();
            if info.get("loading") == "1" {
                return Err(primary.refusal("LOADING it is still reading its data"));
            }
            if info.is_shutting_down() {
                return Err(primary.lost(&"it is shutting down"));
            }
            if info.get("master_link_status") == "down" {
                let what = format!("cannot import from Redis at {}", primary.address);
                let why = "it is a replica without a link to its primary, so it may lack the latest writes";
                let failure = Failure::new(primary.exit_in_transition(), what, why, "the address of the primary");
                return Err(failure.or("REPLICAOF NO ONE there, if the primary is gone"));
            }
            incarnation ^= xxh3_64(info.get("run_id").as_bytes());
            info.databases().for_each(|(number, keys)| *databases.entry(number).or_default() += keys);
            infos.push(info);
        }
        Ok(Topology { primaries, infos, slots, databases: Some(databases), incarnation })
    }

    /// Asks the same primaries again. Fails if one has restarted.
    pub(super) fn refreshed(&self) -> Result<Topology, Failure> {
        let latest = Topology::of(self.primaries.clone(), self.slots.clone())?;
        self.check_same(&latest).map(|()| latest)
    }

    pub(super) fn check_same(&self, latest: &Topology) -> Result<(), Failure> {
        match latest.incarnation == self.incarnation {
            true => Ok(()),
            false => Err(self.primaries[0].lost(&"it has restarted, or another server is the primary now")),
        }
    }

    /// If the source is a replica, waits until it has all that its own primary has. Returns a note if that cannot be
    /// asked.
    pub(super) fn wait_for_own_primary(&self) -> Result<Option<String>, Failure> {
        let ([replica], [info]) = (&self.primaries[..], &self.infos[..]) else { return Ok(None) };
        if info.get("role") != "slave" {
            return Ok(None);
        }
        let offset_of = |server: &Server| {
            let own = server.connect().ok()?.info("INFO replication").ok()??;
            let offset = own.get("master_repl_offset").parse::<u64>().ok()?;
            (own.get("master_replid") == info.get("master_replid")).then_some(offset)
        };
        let fields = ["master_host", "master_port"].map(|name| BulkString(info.get(name).into()));
        let address = address_in(&Array(fields.into()), replica).unwrap_or_default();
        let Some(goal) = offset_of(&Server { address: address.clone(), timeout: REPLICA_LAG_MAX, ..replica.clone() })
        else {
            return Ok(Some(format!(
                "the source is a replica, and its primary at {address} did not say whether it lags"
            )));
        };
        let began = Instant::now();
        while offset_of(replica) < Some(goal) {
            if began.elapsed() > REPLICA_LAG_MAX {
                return Err(replica.lost(&"it is a replica, and lacks the latest writes of its primary"));
            }
            std::thread::sleep(REPLICA_LAG_MAX / 20);
        }
        Ok(None)
    }

    /// Groups keys by the numbers of their primaries.
    pub(super) fn by_primary(&self, keys: impl Iterator<Item = Bytes>) -> BTreeMap<u16, Vec<Bytes>> {
        let mut groups = BTreeMap::<u16, Vec<Bytes>>::new();
        for key in keys {
            let range = self.slots.range(redis_protocol::redis_keyslot(&key)..).next();
            groups.entry(range.map_or(0, |(_, primary)| *primary)).or_default().push(key);
        }
        groups
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.databases.iter().flat_map(BTreeMap::keys).copied()
    }
}

/// Returns the primary that a server names, if it is a Sentinel.
fn named_primary(url: &RedisUrl, server: &Server) -> Result<Option<Server>, Failure> {
    let password =
        std::env::var(SENTINEL_PASSWORD_VARIABLE).ok().filter(|password| url.is_sentinel && !password.is_empty());
    let mut link = server.connect_as_guest()?;
    let needs_login = matches!(link.try_ask("PING")?, OwnedFrame::Error(error) if error.starts_with("NOAUTH"));
    if needs_login {
        let login = password.map_or_else(|| server.login.clone(), |password| vec![password.into()]);
        let logged_in = Server { login, ..server.clone() }.connect();
        link = logged_in.map_err(|failure| match url.is_sentinel {
            true => failure.or(format!("the password of the Sentinel in {SENTINEL_PASSWORD_VARIABLE}")),
            false => failure,
        })?;
    }
    let service = match &url.service {
        Some(service) => service.clone(),
        None => match only_service(&mut link)? {
            Some(service) => service,
            None => return Ok(None),
        },
    };
    let named = link.ask([words("SENTINEL GET-MASTER-ADDR-BY-NAME"), vec![service.clone().into()]].concat())?;
    let address = address_in(&named, server).ok_or_else(|| {
        let why = format!("it knows no service `{}`", printable(service.as_bytes()));
        Failure::usage(&format!("cannot ask the Sentinel at {}", server.address), &why, SENTINEL_USAGE)
    })?;
    Ok(Some(Server { address, ..server.clone() }))
}

/// Returns the service that a server watches, if it is a Sentinel.
fn only_service(link: &mut Link) -> Result<Option<String>, Failure> {
    let info = link.info("INFO")?.unwrap_or_default();
    let name = info.get("master0").strip_prefix("name=").and_then(|rest| rest.split(',').next());
    match (info.get("sentinel_masters"), name) {
        ("", _) => Ok(None),
        ("1", Some(name)) => Ok(Some(name.to_owned())),
        _ => {
            let what = format!("cannot ask the Sentinel at {}", link.server.address);
            Err(Failure::usage(&what, "it does not watch exactly one service, so the URL must name it", SENTINEL_USAGE))
        }
    }
}

fn primaries_at(mut link: Link, is_cluster: bool) -> Result<(Vec<Server>, Slots), Failure> {
    if !is_cluster {
        return Ok((vec![link.server], Slots::new()));
    }
    let ranges = link.ask(words("CLUSTER SLOTS"));
    let ranges = ranges.map_err(|failure| failure.or("for a cluster, also the right +cluster|slots"))?;
    let server = &link.server;
    let mut last_slots = BTreeMap::<String, Vec<u16>>::new();
    let mut slots = 0;
    let Array(ranges) = ranges else { return Err(server.unexpected()) };
    for range in &ranges {
        let Array(fields) = range else { return Err(server.unexpected()) };
        let [Integer(first @ 0..SLOTS), Integer(last @ 0..SLOTS), primary, ..] = &fields[..] else {
            return Err(server.unexpected());
        };
        last_slots
            .entry(address_in(primary, server).ok_or_else(|| server.unexpected())?)
            .or_default()
            .push(*last as u16);
        slots += last - first + 1;
    }
    if slots != SLOTS {
        return Err(server.refusal(&format!("CLUSTERDOWN only {slots} of the {SLOTS} slots have a primary")));
    }
    let slots =
        (0..).zip(last_slots.values()).flat_map(|(primary, lasts)| lasts.iter().map(move |last| (*last, primary)));
    let primaries = last_slots.keys().map(|address| Server { address: address.clone(), ..server.clone() });
    Ok((primaries.collect(), slots.collect()))
}
