//! Resolves host names without blocking an executor.
//!
//! The system's resolver blocks, for up to half a minute if its servers do not answer. So each
//! lookup has its own thread. Numeric addresses need none.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::atomic::{AtomicUsize, Ordering},
};

use crate::threads;
use crate::threads::mailbox::reply;

/// The maximum number of lookups at the same time in this process. There are few peers, and each
/// needs one at a time.
const LOOKUPS_MAX: usize = 64;

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// Resolves `host:port` to at least one address, on any runtime. Dropping the future does not
/// cancel the lookup.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let lookup = Lookup::start()?;
    let (sender, answer) = reply();
    let name = address.to_owned();
    threads::spawn("drey-resolve", move || {
        let found = name.to_socket_addrs().map(|addresses| addresses.collect::<Vec<_>>());
        drop(lookup);
        // The caller may no longer wait.
        let _ = sender.send(found);
    })?;
    let found = answer.await.map_err(io::Error::other)??;
    if found.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{address} has no address")));
    }
    Ok(found)
}

/// Returns the address at which other machines reach a node that listens at `address`. For an
/// unspecified address, this is the host name, if it has an address that is not loopback, as in a
/// container. Blocks.
pub fn reachable_at(address: SocketAddr) -> String {
    if address.ip().is_unspecified() && address.port() != 0 {
        let named = format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), address.port());
        let found = futures_lite::future::block_on(resolve(&named)).unwrap_or_default();
        if found.iter().any(|address| !address.ip().is_loopback()) {
            return named;
        }
    }
    address.to_string()
}

struct Lookup;

impl Lookup {
    fn start() -> io::Result<Lookup> {
        let lookup = Lookup;
        if LOOKUPS.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_MAX {
            return Err(io::Error::other("too many names are being looked up"));
        }
        Ok(lookup)
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;

    #[test]
    fn all_addresses_of_a_machine_are_reached_by_its_name() {
        let reachable = |address: &str| reachable_at(address.parse().unwrap());
        assert_eq!(reachable("127.0.0.1:9000"), "127.0.0.1:9000");
        assert_eq!(reachable("0.0.0.0:0"), "0.0.0.0:0");
        let named = reachable("0.0.0.0:9000");
        // Many machines know their own name as a loopback address only.
        assert!(named == "0.0.0.0:9000" || block_on(resolve(&named)).is_ok(), "{named}");
    }

    #[test]
    fn numbers_and_names_are_resolved_and_nonsense_is_an_error() {
        assert_eq!(block_on(resolve("127.0.0.1:9000")).unwrap(), ["127.0.0.1:9000".parse().unwrap()]);
        assert_eq!(block_on(resolve("[::1]:9000")).unwrap(), ["[::1]:9000".parse().unwrap()]);
        let local = block_on(resolve("localhost:9000")).unwrap();
        assert!(local.iter().all(|address| address.ip().is_loopback() && address.port() == 9_000), "{local:?}");
        assert!(!local.is_empty());
        block_on(resolve("no port")).unwrap_err();
        block_on(resolve("localhost:99999")).unwrap_err();
    }

    #[test]
    fn a_lookup_that_has_ended_does_not_count_toward_the_limit() {
        for _ in 0..=LOOKUPS_MAX {
            block_on(resolve("no port")).unwrap_err();
            block_on(resolve("localhost:9000")).unwrap();
        }
    }
}
