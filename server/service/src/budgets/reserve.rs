//! Takes from the budgets that calls can wait for: first from that of the client, then from the share
//! of its identity, and then from that of the node. So a call that waits holds nothing that others
//! than its own client or identity need.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use drey_core::Error;
use drey_core::operation::cost::Cost;
use drey_node::runtime;

use super::budget::{Budget, Limit, Permit};
use super::client::Client;
use super::in_transit::Reserved;
use super::shares::{Share, Tenant};

/// How long a call waits for memory before the node looks for stalled clients that hold it.
const STALLED_CHECK_AFTER: Duration = Duration::from_secs(1);

/// A larger request or reply is *oversized*: it may exceed its budgets.
pub const USUAL_BYTES_MAX: usize = Cost::USUAL_BYTES_MAX;

/// Returns how much of a budget an amount takes. An oversized one leaves a third to others, so a budget
/// has one such amount above its size at a time.
pub(super) fn part_of(budget_bytes: u64, amount: u64) -> u64 {
    if amount > USUAL_BYTES_MAX as u64 { amount.min(budget_bytes / 3 * 2) } else { amount }
}

/// The purpose of memory that is reserved.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Request,
    Reply,
}

/// Whose budget it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Client,
    Identity,
    Node,
}

impl Client {
    /// Returns a budget. That of the identity is `None` if there are no identities.
    fn budget<'a>(&'a self, share: &'a Share, purpose: Purpose, scope: Scope) -> Option<&'a Budget> {
        Some(match (purpose, scope) {
            (_, Scope::Identity) if share.tenant == Tenant::Everybody => return None,
            (Purpose::Request, Scope::Client) => &self.counts.requests,
            (Purpose::Request, Scope::Identity) => &share.requests,
            (Purpose::Request, Scope::Node) => &self.budgets.requests,
            (Purpose::Reply, Scope::Client) => &self.counts.replies,
            (Purpose::Reply, Scope::Identity) => &share.replies,
            (Purpose::Reply, Scope::Node) => &self.budgets.replies,
        })
    }

    /// Returns how much of the client's budget and of the others a request or a reply takes.
    pub(super) fn parts(&self, purpose: Purpose, bytes: usize) -> (u64, u64) {
        let limits = self.limits();
        let (own, common) = match purpose {
            Purpose::Request => (&limits.client_request_bytes, &limits.request_bytes),
            Purpose::Reply => (&limits.client_reply_bytes, &limits.reply_bytes),
        };
        (part_of(own.max(), bytes as u64), part_of(common.max(), bytes as u64))
    }

    /// Takes `own` bytes from the client's budget, and `common` bytes from the others, if they are
    /// available now. Otherwise returns whose budget lacks them.
    pub(super) fn try_reserve(&self, purpose: Purpose, own: u64, common: u64) -> Result<Reserved, Scope> {
        let share = self.share();
        let take = |scope, bytes| {
            self.budget(&share, purpose, scope).map(|budget| budget.try_take(bytes).ok_or(scope)).transpose()
        };
        let own = take(Scope::Client, own)?;
        let of_identity = take(Scope::Identity, common)?;
        Ok(Reserved::of(own, of_identity, take(Scope::Node, common)?))
    }

    /// Like [`Client::try_reserve`], and waits for at most `left_ms`.
    pub(super) async fn reserve(
        &self,
        purpose: Purpose,
        own: u64,
        common: u64,
        left_ms: &mut u64,
    ) -> Result<Reserved, Error> {
        let (share, mut permits) = (self.share(), [None, None, None]);
        let parts = [(Scope::Client, own), (Scope::Identity, common), (Scope::Node, common)];
        for (permit, (scope, bytes)) in permits.iter_mut().zip(parts) {
            let Some(budget) = self.budget(&share, purpose, scope) else { continue };
            let taken = take(budget, bytes, left_ms, || self.close_stalled(scope)).await;
            *permit = Some(taken.ok_or_else(|| self.refuse_memory(purpose, scope))?);
        }
        let [own, of_identity, common] = permits;
        Ok(Reserved::of(own, of_identity, common))
    }

    /// Takes from one of the budgets that no client can hold up: the identity's, then the node's.
    pub(super) async fn take_shared(
        &self,
        of_identity: fn(&Share) -> &Budget,
        common: &Budget,
        amount: u64,
        left_ms: &mut u64,
    ) -> Option<Permit> {
        let share = self.share();
        let of_identity = match share.tenant {
            Tenant::Everybody => None,
            _ => Some(take(of_identity(&share), amount, left_ms, || {}).await?),
        };
        Some(take(common, amount, left_ms, || {}).await?.with_share(of_identity))
    }

    /// Closes the stalled clients that hold parts of an exhausted budget.
    pub(super) fn close_stalled(&self, scope: Scope) {
        match scope {
            Scope::Client => {}
            Scope::Identity => self.budgets.close_stalled(Some(&self.share())),
            Scope::Node => self.budgets.close_stalled(None),
        }
    }

    pub(super) fn refuse_memory(&self, purpose: Purpose, scope: Scope) -> Error {
        let limits = self.limits();
        let limit = match (purpose, scope) {
            (Purpose::Request, Scope::Client) => &limits.client_request_bytes,
            (Purpose::Request, _) => &limits.request_bytes,
            (Purpose::Reply, Scope::Client) => &limits.client_reply_bytes,
            (Purpose::Reply, _) => &limits.reply_bytes,
        };
        let (max, whose) = match scope {
            Scope::Client => (limit.max(), "this client"),
            Scope::Identity => (self.tenant().share_of(limit.max()), "this identity"),
            Scope::Node => (limit.max(), "all clients"),
        };
        let (what, try_this) = match purpose {
            Purpose::Request => (format!("bytes of requests from {whose} are in progress"), "send fewer at a time"),
            Purpose::Reply => (
                format!("bytes of replies to {whose} are reserved or not received yet"),
                "receive them faster, or request less at a time",
            ),
        };
        refuse_at(limit, max, &what, try_this)
    }

    pub(super) fn share(&self) -> Arc<Share> {
        Arc::clone(&self.counts.share())
    }
}

impl Reserved {
    fn of(own: Option<Permit>, of_identity: Option<Permit>, common: Option<Permit>) -> Reserved {
        let (own, common) = own.zip(common).expect("each client and each node has a budget");
        Reserved { own, common: common.with_share(of_identity) }
    }
}

/// Takes an amount, and waits for it for at most `left_ms`. Calls `is_slow` after each second.
pub(super) async fn take(budget: &Budget, amount: u64, left_ms: &mut u64, is_slow: impl Fn()) -> Option<Permit> {
    if let Some(held) = budget.try_take(amount) {
        return Some(held);
    }
    if *left_ms == 0 {
        return None;
    }
    // Boxed, because it is rare, and would make the future of every call larger.
    Box::pin(wait(budget, amount, left_ms, is_slow)).await
}

async fn wait(budget: &Budget, amount: u64, left_ms: &mut u64, is_slow: impl Fn()) -> Option<Permit> {
    let until_ms = runtime::now().mono_ms + *left_ms;
    let mut taken = pin!(budget.take(amount));
    loop {
        let pause = STALLED_CHECK_AFTER.min(Duration::from_millis(*left_ms));
        let held = within(pause, taken.as_mut()).await;
        *left_ms = until_ms.saturating_sub(runtime::now().mono_ms);
        if held.is_some() || *left_ms == 0 {
            return held;
        }
        is_slow();
    }
}

pub(super) async fn within<T>(time: Duration, future: impl Future<Output = T>) -> Option<T> {
    let late = async {
        runtime::sleep(time).await;
        None
    };
    futures_lite::future::or(async { Some(future.await) }, late).await
}

pub(super) fn refuse(limit: &Limit, what: &str, try_this: &str) -> Error {
    refuse_at(limit, limit.max(), what, try_this)
}

/// Like [`refuse`], at a part of the limit.
pub(super) fn refuse_at(limit: &Limit, max: u64, what: &str, try_this: &str) -> Error {
    limit.refuse();
    Error::Overloaded(format!("{max} {what}, the maximum: {try_this} (the node's {})", limit.option()))
}
