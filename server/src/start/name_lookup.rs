//! Waits for the name in `--listen`, because a machine that boots may be up before its name server.

use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use super::stopper::Stopper;

const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Waits until `listen` has an address. Returns false if a signal to stop came first. It does not wait for a malformed
/// address, which the start then refuses.
pub(super) fn await_address(listen: &str, stopper: &Stopper) -> bool {
    let mut reported: Option<Instant> = None;
    loop {
        let Err(error) = listen.to_socket_addrs() else { return true };
        if error.kind() == ErrorKind::InvalidInput || !has_host_name(listen) {
            return true;
        }
        let until = Instant::now() + LOOKUP_INTERVAL;
        let has_paused = || {
            if reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
                tracing::warn!(listen, %error, "the name in --listen has no address: the node starts once it has one");
                reported = Some(Instant::now());
            }
            Instant::now() >= until
        };
        if !stopper.wait_until(has_paused) {
            return false;
        }
    }
}

/// Returns whether the part before the port could be the name of a host.
fn has_host_name(listen: &str) -> bool {
    let (host, _) = listen.rsplit_once(':').unwrap_or_default();
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    is_plain && host.bytes().any(|byte| byte.is_ascii_alphabetic())
}
