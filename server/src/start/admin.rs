//! Creates the first administrator of a new cluster, from the token in `--admin-token-file`.

use std::time::Duration;

use drey_core::operation::{Command, Operation};
use drey_core::system::{Identity, SystemWrite};
use drey_node::NodeHandle;
use drey_tls::hash_token;
use futures_lite::future::block_on;

/// The name of the administrator's identity.
const NAME: &str = "admin";
const ATTEMPT_TIMEOUT_MS: u64 = 5_000;
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How many attempts may fail before a warning is logged: a new cluster needs some seconds to elect
/// a leader.
const ATTEMPTS_BEFORE_WARNING: u32 = 50;

/// Creates an administrator with this token, unless the cluster already has an identity. A thread
/// repeats the write until the cluster has a leader.
pub(super) fn create(node: NodeHandle, token: &str, now_ms: u64) -> std::io::Result<()> {
    let identity = Identity {
        name: NAME.to_owned(),
        token: Some(hash_token(token.as_bytes())),
        is_admin: true,
        grants: Vec::new(),
        created_ms: now_ms,
        expires_ms: None,
    };
    let write = Command::system(SystemWrite::CreateIdentity { identity, only_first: true });
    let create = move || {
        let mut attempts = 0;
        loop {
            match block_on(node.call(Operation::Write(write.clone()), ATTEMPT_TIMEOUT_MS)) {
                Ok(_) => return,
                Err(_) if node.has_stopped() => return,
                // A repeated write changes nothing, because of `only_first`.
                Err(error) if attempts == ATTEMPTS_BEFORE_WARNING => tracing::warn!(
                    %error,
                    "the first administrator is not created yet: all members must have started once"
                ),
                Err(_) => {}
            }
            attempts += 1;
            std::thread::sleep(RETRY_AFTER);
        }
    };
    std::thread::Builder::new().name("drey-admin".to_owned()).spawn(create).map(drop)
}
