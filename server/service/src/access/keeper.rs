//! The thread that stores what a node learns by itself: new keys of issuers, the certificates of members, and its region.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use drey_core::Error;
use drey_core::format::FORMAT_WITH_HOMES;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Write};
use drey_core::system::access::{AccessChange, Record};
use drey_node::NodeHandle;
use drey_node::auth::admission::unstored_admissions;
use drey_node::calls::Ask;
use drey_node::node::instruments::{access_rules, members};
use futures_lite::future::block_on;

use super::issuers::refresh;
use crate::audit::ADMINISTERED;

const INTERVAL: Duration = Duration::from_millis(250);
/// Without a quorum, a write gives up after this time, and is tried again later.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps the records of access current until it is dropped.
#[derive(Debug)]
pub struct Keeper {
    _stop: mpsc::Sender<()>,
}

impl Keeper {
    /// Starts the thread.
    pub fn start(node: NodeHandle) -> std::io::Result<Keeper> {
        let (stop, stopped) = mpsc::channel();
        let keep = move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let rules = access_rules(&node);
                if rules.is_current() && rules.format() >= FORMAT_WITH_HOMES {
                    refresh::begin_due(&node);
                    store_admissions(&node);
                    // The key comes first, so that a member can be promoted only once it can sign a fence.
                    crate::regions::store_key(&node);
                    crate::regions::store_region(&node);
                }
            }
        };
        std::thread::Builder::new().name("drey-access".to_owned()).spawn(keep)?;
        Ok(Keeper { _stop: stop })
    }
}

fn store_admissions(node: &NodeHandle) {
    let names = unstored_admissions(node);
    if names.is_empty() {
        return;
    }
    let action = format!("admit the certificates of members: {}", names.join(", "));
    let members = members(node);
    let stored = store(node, &action, |change| {
        names.iter().for_each(|name| change.put(members.identities(), Record::AdmittedNode(name.clone())));
    });
    if let Err(error) = stored {
        tracing::debug!(%error, "cannot store the certificates of members yet");
    }
}

/// Stores the change that `plan` makes. It fails if the records that the plan has read are out of date.
pub(super) fn store(node: &NodeHandle, action: &str, plan: impl FnOnce(&mut AccessChange)) -> Result<(), Error> {
    let mut change = AccessChange::default();
    plan(&mut change);
    if change.is_empty() {
        return Ok(());
    }
    let command = Command { bucket: BucketName::DEFAULT, id: None, write: Write::ChangeAccess(change.into()) };
    command.validate()?;
    block_on(node.with_timeout(WRITE_TIMEOUT).request(Operation::Write(command)))?;
    tracing::info!(target: ADMINISTERED, identity = "this node", action, "audit: done");
    Ok(())
}
