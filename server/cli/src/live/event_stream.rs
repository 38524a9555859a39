//! Merges the log lines and calls of all members into one stream.

use std::collections::BTreeMap;
use std::time::Duration;

use drey_client::proto::{TailItem, TailRequest};
use drey_client::{Client, Code, Error};
use tokio::sync::mpsc::Sender;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// How often to check for new members.
const MEMBER_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The pause before the next attempt to watch a member after an error.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How many earlier lines to request after a connection was lost, to get the lines that were logged
/// meanwhile.
const LINES_AFTER_LOSS: u32 = 1_000;

/// An update from one member.
#[derive(Debug)]
pub(crate) struct MemberUpdate {
    pub(crate) member: String,
    pub(crate) update: StreamUpdate,
}

#[derive(Debug)]
pub(crate) enum StreamUpdate {
    Items(Vec<TailItem>),
    /// The member dropped this many events.
    Dropped(u64),
    /// The member cannot be watched at the moment.
    Lost(Error),
}

/// Watches these members, or all reachable ones if the list is empty. A lost member is watched
/// again when it returns. Without `follow` in the request, this ends when all members have sent
/// their earlier lines.
///
/// # Errors
/// If no node answers at the start.
pub(crate) async fn watch(
    client: Client,
    members: Vec<String>,
    request: TailRequest,
    sender: Sender<MemberUpdate>,
) -> Result<(), Error> {
    let follows = request.follow.unwrap_or(true);
    let mut tasks = JoinSet::new();
    let mut watched: BTreeMap<String, AbortHandle> = BTreeMap::new();
    loop {
        let status = client.status().await;
        let reachable: Vec<String> = match status {
            Ok(status) => {
                let is_wanted = |name: &String| members.is_empty() || members.contains(name);
                let reachable = status.members.into_iter().filter(|member| member.reachable);
                reachable.map(|member| member.name).filter(is_wanted).collect()
            }
            // At the start, this is an error for the user. Later, members may return.
            Err(error) if watched.is_empty() => return Err(error),
            Err(_) => Vec::new(),
        };
        while tasks.try_join_next().is_some() {}
        for member in reachable {
            watched.entry(member.clone()).or_insert_with(|| {
                let request = TailRequest { member, ..request.clone() };
                tasks.spawn(watch_member(client.clone(), request, sender.clone()))
            });
        }
        if !follows {
            while tasks.join_next().await.is_some() {}
            return Ok(());
        }
        sleep(MEMBER_POLL_INTERVAL).await;
        if sender.is_closed() {
            return Ok(());
        }
    }
}

async fn watch_member(client: Client, mut request: TailRequest, sender: Sender<MemberUpdate>) {
    let member = request.member.clone();
    let send = async |update| sender.send(MemberUpdate { member: member.clone(), update }).await.is_ok();
    let mut last_ms = 0;
    let mut is_lost = false;
    loop {
        let lost = match client.tail(request.clone()).await {
            Err(error) => error,
            Ok(mut tail) => loop {
                match tail.next().await {
                    Ok(Some(response)) => {
                        let dropped = response.dropped;
                        let mut items = response.items;
                        // After a reconnect, skip the lines that were received before.
                        if std::mem::take(&mut is_lost) {
                            items.retain(|item| item.at_ms > last_ms);
                        }
                        last_ms = items.last().map_or(last_ms, |item| item.at_ms);
                        let is_received = (items.is_empty() || send(StreamUpdate::Items(items)).await)
                            && (dropped == 0 || send(StreamUpdate::Dropped(dropped)).await);
                        if !is_received {
                            return;
                        }
                    }
                    Ok(None) if request.follow == Some(false) => return,
                    Ok(None) => break Error::new(Code::Unavailable, "the node has stopped"),
                    Err(error) => break error,
                }
            },
        };
        let is_final = request.follow == Some(false) || is_permanent(lost.code);
        // Report a loss only once.
        if !is_lost && !send(StreamUpdate::Lost(lost)).await || is_final {
            return;
        }
        is_lost = true;
        if last_ms > 0 {
            request.recent = LINES_AFTER_LOSS;
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Returns whether a retry would fail with the same error.
pub(crate) fn is_permanent(code: Code) -> bool {
    matches!(
        code,
        Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument | Code::Refused | Code::Unimplemented
    )
}
