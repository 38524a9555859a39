//! `AUTH` and `HELLO`, and what a client may do without them.
//!
//! Clients send a Sentinel no password, unless they were given a second one. So a *guest* may ask for
//! the addresses of nodes, and listen for their changes.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_service::Call;
use drey_service::programs::Denial;

use super::Session;
use crate::access;
use crate::commands::{Action, Invocation, REDIS_VERSION, integer, invocation, is};
use crate::connection::acl;
use crate::connection::clients::checked_name;
use crate::databases::first_of;
use crate::failover::Mode;
use crate::node_state::NodeState;
use crate::refusal::{Refusal, repeat};
use crate::value::{Protocol, Value};

/// Guests may keep one in so many of a node's connections.
const CONNECTIONS_PER_GUEST: usize = 4;
/// A guest holds no memory of the node's budget, so it has only a few short subscriptions.
const GUEST_SUBSCRIPTIONS_MAX: usize = 32;
const GUEST_NAME_BYTES_MAX: usize = 64;
/// How many requests of a pipeline are checked in one step.
const CHECKED_AHEAD_MAX: usize = 256;

/// A connection's place among the guests. It lets the connection stay open without a login.
pub(super) struct Guest(std::sync::Arc<NodeState>);

impl Drop for Guest {
    fn drop(&mut self) {
        self.0.guests.fetch_sub(1, Relaxed);
    }
}

impl Session {
    /// Checks that the client may send a request. Returns whether it does so as a guest.
    pub(super) fn admit(&mut self, call: &Call, request: &[Bytes]) -> Result<bool, Error> {
        if call.is_open() {
            return Ok(false);
        }
        match invocation(request) {
            Ok(invocation) if matches!(invocation.command.name, "AUTH" | "HELLO" | "QUIT" | "RESET") => Ok(false),
            Ok(invocation) if self.is_for_guests(invocation) && is_stranger(call) => {
                if matches!(invocation.command.name, "SENTINEL" | "SUBSCRIBE" | "PSUBSCRIBE") {
                    self.keep_as_guest(call);
                }
                Ok(true)
            }
            _ => {
                call.authenticate()?;
                self.guest = None;
                call.caller().set_guest(false);
                self.registration.set_owner(call);
                Ok(false)
            }
        }
    }

    /// Returns the database 0 of the client's identity, if a login or an administrator has changed it.
    pub(super) fn new_first_database(&mut self, call: &Call) -> Option<BucketName> {
        let privileges = call.privileges();
        self.had_identity |= privileges.is_some();
        let home = privileges.as_ref().and_then(|privileges| privileges.user.redis_home());
        let is_unchanged = match home {
            Some(home) => home == self.first_database.as_str(),
            None => self.first_database == BucketName::DEFAULT,
        };
        (!is_unchanged).then(|| first_of(call))
    }

    /// Gives the number 0 another bucket. A client that has selected that number moves with it.
    pub(super) async fn move_first_database(&mut self, call: &Call, first: BucketName) -> Result<(), Error> {
        let former = std::mem::replace(&mut self.first_database, first.clone());
        if self.bucket == former {
            if let Some(tracking) = &mut self.tracking {
                tracking.select(call, &first).await?;
            }
            self.select_bucket(first);
        }
        Ok(())
    }

    /// Returns the requests before the first one that the client's ACL denies. Fails if there are none.
    pub(super) fn permitted<'a, 'b>(
        &self,
        call: &Call,
        requests: &'a [&'b [Bytes]],
    ) -> Result<&'a [&'b [Bytes]], Refusal> {
        let Some(rights) = call.restrictions(&self.bucket) else { return Ok(requests) };
        let Ok(first) = invocation(requests[0]) else { return Ok(&requests[..1]) };
        self.check_rights(call, first)?;
        // Others run alone anyway.
        let can_share = |it: Invocation| {
            let is_on_keys = !matches!(it.command.action, Action::Session) && !it.command.may_block(it.arguments);
            self.transaction.is_none() && (is_on_keys || it.command.name == "PUBLISH")
        };
        let is_permitted = |it: Invocation| can_share(first) && can_share(it) && access::check(&rights, it).is_ok();
        let more = requests[1..].iter().take_while(|request| invocation(request).is_ok_and(is_permitted));
        Ok(&requests[..=more.take(CHECKED_AHEAD_MAX).count()])
    }

    pub(super) fn check_rights(&self, call: &Call, invocation: Invocation) -> Result<(), Refusal> {
        let Some(rights) = call.restrictions(&self.bucket) else { return Ok(()) };
        access::check(&rights, invocation).map_err(|denial| {
            let refusal = access::refusal(&denial);
            acl::record(call, *denial, if self.transaction.is_some() { "multi" } else { "toplevel" });
            refusal
        })
    }

    fn is_for_guests(&self, Invocation { command, arguments }: Invocation) -> bool {
        let is_with_sentinel = self.mode == Mode::Sentinel || self.guest.is_some();
        match command.name {
            "SENTINEL" | "UNSUBSCRIBE" | "PUNSUBSCRIBE" => command.name == "SENTINEL" || is_with_sentinel,
            // Libraries send these on each connection.
            "CLIENT" => ["SETINFO", "SETNAME", "MAINT_NOTIFICATIONS"].iter().any(|name| is(&arguments[0], name)),
            "PING" | "ECHO" | "ROLE" => is_with_sentinel,
            "INFO" => self.mode == Mode::Sentinel,
            "SUBSCRIBE" | "PSUBSCRIBE" => {
                let known = self.subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.len());
                // An application that lacks its password must get an error, and not wait in vain.
                let is_event =
                    |name: &Bytes| matches!(name.first(), Some(b'+' | b'-' | b'[')) || name == "switch-master";
                let is_allowed =
                    |name: &Bytes| name.len() <= GUEST_NAME_BYTES_MAX && (is_with_sentinel || is_event(name));
                known + arguments.len() <= GUEST_SUBSCRIPTIONS_MAX && arguments.iter().all(is_allowed)
            }
            _ => false,
        }
    }

    /// Keeps the connection open if there is room. Otherwise, it ends like any other without a login.
    fn keep_as_guest(&mut self, call: &Call) {
        let max = drey_node::node::instruments::client_connections_max(call.backend().node()) / CONNECTIONS_PER_GUEST;
        if self.guest.is_some() {
            return;
        }
        let shared = NodeState::of(call.backend());
        let place = shared.guests.try_update(Relaxed, Relaxed, |count| (count < max).then_some(count + 1));
        if place.is_ok() {
            self.guest = Some(Guest(shared));
            call.caller().set_guest(true);
        }
    }

    /// `HELLO`. Unlike in Redis, it needs no login, because the port is also that of a Sentinel.
    pub(super) async fn hello(&mut self, call: &Call, arguments: &[Bytes]) -> Result<Value, Refusal> {
        let (version, mut options) =
            arguments.split_first().map_or((None, arguments), |(version, options)| (Some(version), options));
        let protocol = match version.map(|version| integer(version)) {
            None => self.protocol,
            Some(Ok(2)) => Protocol::Resp2,
            Some(Ok(3)) => Protocol::Resp3,
            Some(Ok(_)) => return Err(Refusal::new("NOPROTO unsupported protocol version")),
            Some(Err(_)) => return Err(Refusal::new("ERR Protocol version is not an integer or out of range")),
        };
        let mut name = None;
        loop {
            options = match options {
                [] => break,
                [option, user, password, rest @ ..] if is(option, "AUTH") => {
                    authenticate(call, Some(user), password).await?;
                    rest
                }
                [option, given, rest @ ..] if is(option, "SETNAME") => {
                    name = Some(checked_name(given)?);
                    rest
                }
                [option, ..] => {
                    let option = repeat(option);
                    return Err(Refusal::error(format_args!("Syntax error in HELLO option '{option}'")));
                }
            }
        }
        if !is_stranger(call) {
            call.authenticate()?;
        }
        self.protocol = protocol;
        let number = if protocol == Protocol::Resp3 { 3 } else { 2 };
        self.registration.change(|client| {
            client.protocol = number;
            if let Some(name) = name {
                client.name = name;
            }
        });
        let fields = [
            ("server", Value::text("redis")),
            ("version", Value::text(REDIS_VERSION)),
            ("proto", Value::Integer(number.into())),
            ("id", Value::Integer(self.registration.id as i64)),
            ("mode", Value::text(self.mode.name())),
            ("role", Value::text("master")),
            ("modules", Value::Array(Vec::new())),
        ];
        Ok(Value::fields(fields))
    }
}

/// Returns whether the client lacks only a token.
fn is_stranger(call: &Call) -> bool {
    call.permissions().is_ok_and(|known| !known.is_served && (known.has_certificate || !known.requires_certificates))
}

/// `AUTH`. The password can be a token. In a cluster without tokens, the default user can use any
/// password, as in Redis.
pub(in crate::connection) async fn authenticate(
    call: &Call,
    user: Option<&Bytes>,
    password: &Bytes,
) -> Result<(), Refusal> {
    const WRONG: Refusal = Refusal::new("WRONGPASS invalid username-password pair or user is disabled.");
    let name = user.filter(|user| *user != "default" && !user.is_empty()).map(|user| &user[..]);
    // Users can log in before the cluster requires that.
    if call.has_identities() || name.is_some() || call.backend().access().identities().user("default").is_some() {
        let token = call.token_for(name.unwrap_or(b"default"), password).await?;
        return call.log_in(name, token.as_ref().map_or(password, |token| token.as_bytes())).map_err(
            |error| match error {
                Error::Unauthenticated(_) => {
                    let denial = Denial {
                        reason: "auth".into(),
                        object: "AUTH".into(),
                        user: repeat(name.unwrap_or(b"default")),
                    };
                    NodeState::of(call.backend()).denials.add(denial, "toplevel", call.caller().address());
                    WRONG
                }
                error => error.into(),
            },
        );
    }
    // A new node may not have the identities yet. Its clients must retry, and not conclude that there are none.
    let rules = call.backend().access();
    if rules.awaits_administrator || !rules.is_certain {
        call.may_use_buckets()?;
    }
    match user {
        None => Err(Refusal::new(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        )),
        Some(_) => {
            call.caller().forget_token();
            Ok(())
        }
    }
}
