//! The session of a client: the state of its connection, and the commands that use or change this
//! state.
//!
//! - [`login`] decides what the client may send, and [`idle`] what it gets between its requests;
//! - [`exec`] has `WATCH` and `EXEC`, [`blocks`] the transactions of a pipeline;
//! - [`commands`] has those that are not about single keys, and [`client`] has `CLIENT`.

mod blocks;
mod client;
mod commands;
mod exec;
mod idle;
mod login;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_node::mailbox::Reply;
use drey_service::Call;
use futures_lite::future;
use std::sync::Arc;

use crate::commands::{Action, Invocation, invocation, is};
use crate::connection::batch::{self, Batch};
use crate::connection::calls::Monitor;
use crate::connection::clients::Registration;
use crate::connection::dump;
use crate::connection::moves;
use crate::connection::output::Connection;
use crate::connection::sent::Sent;
use crate::connection::subscriptions::{self, Subscriptions, publish};
use crate::connection::topology::{self};
use crate::connection::tracking::Tracking;
use crate::connection::transaction::{Transaction, Watched};
use crate::databases::database_of;
use crate::failover::{self, Mode};
use crate::hub::Space;
use crate::node_state::NodeState;
use crate::notices::Notices;
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};
use client::Replies;
use login::Guest;
pub(super) use login::authenticate;

/// The commands that a node without a majority answers, so that an operator can look at it.
const WITHOUT_MAJORITY: [&str; 5] = ["AUTH", "HELLO", "CLIENT", "INFO", "QUIT"];
/// The commands on the port for Sentinel, apart from those about subscriptions.
const OF_SENTINEL: [&str; 11] =
    ["SENTINEL", "AUTH", "HELLO", "CLIENT", "COMMAND", "INFO", "PING", "ECHO", "ROLE", "QUIT", "RESET"];
/// The commands that can read any number of keys before their reply.
const LONG_READS: [&str; 4] = ["KEYS", "DBSIZE", "SCAN", "RANDOMKEY"];
/// The commands without which later ones would have other effects.
const RELIED_ON: [&str; 3] = ["MULTI", "SELECT", "WATCH"];

/// The state of a connection.
pub(crate) struct Session {
    shared: Arc<NodeState>,
    pub protocol: Protocol,
    /// Whether the client must be disconnected after its last reply.
    pub has_ended: bool,
    bucket: BucketName,
    /// The bucket that the number 0 selects for its identity.
    first_database: BucketName,
    /// Whether an identity has sent its last command.
    had_identity: bool,
    transaction: Option<Transaction>,
    watched: Watched,
    /// Some if the client has subscribed to notifications.
    subscriptions: Option<Box<Subscriptions>>,
    tracking: Option<Box<Tracking>>,
    monitor: Option<Box<Monitor>>,
    registration: Registration,
    notices: Notices,
    pub mode: Mode,
    guest: Option<Guest>,
    /// The service that the client has last asked a Sentinel for. Other clients cannot make the node forget it.
    service: Option<String>,
    replies: Replies,
    /// Whether it has introduced itself as a replica, which would load one dump after the other.
    is_replica: bool,
    /// Whether it has sent a pop since its last transaction.
    has_popped: bool,
    /// How many further `MULTI` blocks run one by one, because they were refused together.
    separate_blocks: usize,
}

impl Session {
    /// Also returns a future that completes if the session must end even during a command.
    pub(crate) fn new(call: &Call) -> (Session, Reply<()>) {
        let shared = NodeState::of(call.backend());
        let registration = Registration::new(call);
        let (notices, aborted) = Notices::new(shared.recipients.clone(), registration.id);
        let session = Session {
            protocol: Protocol::default(),
            has_ended: false,
            bucket: BucketName::DEFAULT,
            first_database: BucketName::DEFAULT,
            had_identity: false,
            transaction: None,
            watched: Watched::default(),
            subscriptions: None,
            tracking: None,
            monitor: None,
            notices,
            registration,
            mode: shared.failover.mode_of(call.caller().local_port()),
            guest: None,
            service: None,
            replies: Replies::All,
            is_replica: false,
            has_popped: false,
            separate_blocks: 0,
            shared,
        };
        (session, aborted)
    }

    /// Runs the first of these requests, together with the following ones that can share its
    /// operations. Sends their replies, and returns the number of these requests. It is 0 if the first one
    /// needs [`Session::block`].
    pub(crate) async fn run(&mut self, call: &Call, requests: &[&[Bytes]], connection: &Connection) -> usize {
        let name = &requests[0][0];
        let is_refused =
            self.shared.failover.is_cut_off(call) && !WITHOUT_MAJORITY.iter().any(|allowed| is(name, allowed));
        if is_refused || (is(name, "SENTINEL") && Box::pin(failover::topology(call)).await.is_err()) {
            // All clients ask the next Sentinel if one closes its connection, but few after an error.
            let answered = requests.iter().take_while(|request| !is(&request[0], "SENTINEL"));
            let refusals: Vec<Value> = answered
                .map(|request| Value::Error(topology::send_away(&self.shared.failover, self.mode, request)))
                .collect();
            connection.reply(call, self.protocol, &refusals);
            self.has_ended = true;
            return requests.len();
        }
        let requests = if self.replies == Replies::All { requests } else { &requests[..1] };
        if self.replies == Replies::SkipNext {
            self.replies = Replies::All;
        }
        let count = self.run_some(call, requests, connection).await;
        if let Some(tracking) = &mut self.tracking {
            if count > 0 && self.transaction.is_none() && !is(name, "CLIENT") {
                tracking.end_exception();
            }
            tracking.flush(call, connection, self.protocol);
        }
        if count > 0 {
            self.end_request(connection);
        }
        count
    }

    /// Returns requests that have just run, for the records of calls.
    pub(crate) fn sent<'a>(&'a self, requests: &'a [&'a [Bytes]]) -> Sent<'a> {
        Sent { requests, bucket: &self.bucket, registration: &self.registration }
    }

    fn may_get_dump(&self) -> bool {
        !self.is_replica && self.transaction.is_none() && self.subscriptions.is_none()
    }

    fn end_request(&self, connection: &Connection) {
        connection.is_muted.set(self.replies != Replies::All);
    }

    async fn run_some(&mut self, call: &Call, requests: &[&[Bytes]], connection: &Connection) -> usize {
        let is_guest = match self.admit(call, requests[0]) {
            Ok(is_guest) => is_guest,
            // As in Redis, the connection ends without a reply. Clients log in again only on a new one.
            Err(Error::Unauthenticated(_)) if self.had_identity || call.caller().has_token() => {
                self.has_ended = true;
                return requests.len();
            }
            Err(error) => {
                // The node may be ready for the next command, which the client has sent already.
                let is_relied_on = self.transaction.is_some() || RELIED_ON.iter().any(|name| is(&requests[0][0], name));
                self.has_ended = is_relied_on && matches!(error, Error::NotReady(_));
                self.note_refusal(&requests[0][0]);
                connection.reply(call, self.protocol, [&Value::Error(error.into())]);
                return 1;
            }
        };
        if !is_guest
            && let Some(first) = self.new_first_database(call)
            && Box::pin(self.move_first_database(call, first)).await.is_err()
        {
            self.has_ended = true;
            return requests.len();
        }
        if blocks::begins_block(requests[0])
            && (!is_guest && self.transaction.is_none() && self.subscriptions.is_none() && self.mode != Mode::Sentinel)
            && let Some(count) = Box::pin(self.run_blocks(call, requests, connection)).await
        {
            return count;
        }
        let requests = match self.permitted(call, requests) {
            Ok(requests) => requests,
            Err(refusal) => {
                self.note_refusal(&requests[0][0]);
                connection.reply(call, self.protocol, [&Value::Error(refusal)]);
                return 1;
            }
        };
        // In the second version of the protocol, a client could not distinguish replies from
        // notifications.
        let only_subscribes = self.subscriptions.is_some() && self.protocol == Protocol::Resp2;
        if self.transaction.is_none()
            && !only_subscribes
            && self.mode != Mode::Sentinel
            && let Some(count) = self.run_together(call, requests, connection).await
        {
            return count;
        }
        let reply = match invocation(requests[0]) {
            Ok(invocation) if self.transaction.is_none() && subscriptions::is_about(invocation.command) => {
                let replies = Box::pin(self.subscribe(call, invocation, is_guest)).await;
                connection.push(call, self.protocol, &replies);
                return 1;
            }
            Ok(Invocation { command, .. }) if self.mode == Mode::Sentinel && !OF_SENTINEL.contains(&command.name) => {
                Err(Refusal::error(
                    "this port is a Sentinel's: SENTINEL GET-MASTER-ADDR-BY-NAME names the one for data",
                ))
            }
            Ok(Invocation { command, .. }) if command.name == "SYNC" && self.may_get_dump() => {
                match Box::pin(dump::send(call, connection)).await {
                    Err(refusal) => Err(refusal),
                    Ok(()) => {
                        self.has_ended = true;
                        return requests.len();
                    }
                }
            }
            Ok(invocation) => match subscriptions::reply_to_subscriber(invocation).filter(|_| only_subscribes) {
                Some(reply) => reply,
                None if LONG_READS.contains(&invocation.command.name) => {
                    Box::pin(self.run_long_read(call, invocation, connection)).await
                }
                None if invocation.command.name == "EXEC" => {
                    let bucket = self.bucket.clone();
                    Box::pin(withdrawn_if_left(call, &bucket, connection, self.run_alone(call, invocation))).await
                }
                // Boxed, because these are rare, and would make the future of every command larger.
                None => Box::pin(self.run_alone(call, invocation)).await,
            },
            Err(refusal) => {
                if self.transaction.is_some() || refusal.is_limit() {
                    self.note_refusal(&requests[0][0]);
                }
                Err(refusal)
            }
        };
        // The command may have been a login.
        self.registration.set_owner(call);
        // `CLIENT REPLY` counts for its own reply.
        if matches!(requests[0], [command, subcommand, _] if is(command, "CLIENT") && is(subcommand, "REPLY")) {
            self.end_request(connection);
        }
        connection.reply(call, self.protocol, [&reply.into()]);
        1
    }

    /// Runs the first requests if they are about keys, or publish. Returns their number, like [`Session::run`].
    async fn run_together(&mut self, call: &Call, requests: &[&[Bytes]], connection: &Connection) -> Option<usize> {
        let mut invocations = Vec::with_capacity(requests.len());
        let mut weight = 0;
        for request in requests {
            match invocation(request) {
                Ok(invocation) if invocation.command.may_block(invocation.arguments) => {
                    if invocations.is_empty() {
                        return Some(0);
                    }
                    break;
                }
                Ok(invocation) if moves::is_between_buckets(invocation, &self.bucket) => break,
                Ok(invocation) if !matches!(invocation.command.action, Action::Session) => {
                    weight += invocation.weight();
                    invocations.push(invocation);
                }
                _ => break,
            }
            if batch::is_full(weight) {
                break;
            }
        }
        if !invocations.is_empty() {
            let protocol = self.protocol;
            let reply = async |call: &Call, replies: Vec<Value>| {
                connection.reply(call, protocol, &replies);
                // Large values must not accumulate while the client reads none.
                connection.wait_for_room().await;
            };
            if let Some(tracking) = &mut self.tracking {
                Box::pin(tracking.before(call, &self.bucket, &invocations, false)).await;
            }
            let unsent_pops = connection.unsent_pops();
            let batch = Batch {
                bucket: &self.bucket,
                protocol,
                invocations: &invocations,
                watched: None,
                is_merged: false,
                script_reads: self.tracking.as_ref().and_then(|tracking| tracking.script_reads.as_ref()),
                unsent_pops,
                follows_pop: false,
            };
            self.has_popped |= invocations.last().is_some_and(|last| last.command.is_pop());
            if invocations.iter().any(|invocation| matches!(invocation.command.action, Action::Script)) {
                Box::pin(withdrawn_if_left(call, &self.bucket, connection, batch::run(call, batch, reply))).await;
            } else {
                batch::run(call, batch, reply).await;
            }
            if let Some(tracking) = &mut self.tracking {
                tracking.after(&self.bucket, &invocations);
            }
            return Some(invocations.len());
        }
        let publishing = requests.iter().take_while(|request| request.len() == 3 && is(&request[0], "PUBLISH"));
        let pairs: Vec<Bytes> = publishing.flat_map(|request| &request[1..]).cloned().collect();
        if pairs.is_empty() {
            return None;
        }
        let replies = Box::pin(publish::publish(call, &self.bucket, Space::Plain, &pairs)).await;
        connection.reply(call, self.protocol, &replies);
        Some(replies.len())
    }

    /// Runs a command that subscribes or unsubscribes. It has a reply for each channel.
    async fn subscribe(&mut self, call: &Call, invocation: Invocation<'_>, is_guest: bool) -> Vec<Value> {
        let mut subscriptions =
            self.subscriptions.take().unwrap_or_else(|| Subscriptions::new(self.shared.hub.clone()));
        let bucket = (!is_guest && self.mode != Mode::Sentinel).then_some(&self.bucket);
        let replies = subscriptions.run(call, bucket, invocation).await;
        self.registration.change(|client| client.subscriptions = subscriptions.counts());
        self.subscriptions = (subscriptions.len() > 0).then_some(subscriptions);
        replies.unwrap_or_else(|refusal| vec![Value::Error(refusal)])
    }

    /// Like [`Session::run_alone`], but ends the read if the client leaves meanwhile. The writes behind it still run.
    async fn run_long_read(
        &mut self,
        call: &Call,
        read: Invocation<'_>,
        connection: &Connection,
    ) -> Result<Value, Refusal> {
        let abandoned = async {
            connection.abandonment().await;
            Err(Refusal::new("ERR the command takes long, and its client has closed the connection"))
        };
        future::or(self.run_alone(call, read), abandoned).await
    }

    /// Runs a command that changes the session, or is queued in it.
    async fn run_alone(&mut self, call: &Call, invocation: Invocation<'_>) -> Result<Value, Refusal> {
        let Invocation { command, arguments } = invocation;
        match (command.name, &mut self.transaction) {
            ("QUIT", _) => {
                self.has_ended = true;
                Ok(Value::OK)
            }
            ("RESET", _) => {
                call.caller().forget_token();
                self.reset();
                Ok(Value::Simple("RESET"))
            }
            ("MULTI", None) => {
                self.transaction = Some(Transaction::default());
                Ok(Value::OK)
            }
            ("MULTI", Some(_)) => Err(Refusal::new("ERR MULTI calls can not be nested")),
            ("WATCH", Some(_)) => Err(Refusal::new("ERR WATCH inside MULTI is not allowed")),
            ("EXEC", None) => Err(Refusal::new("ERR EXEC without MULTI")),
            ("DISCARD", None) => Err(Refusal::new("ERR DISCARD without MULTI")),
            ("EXEC", Some(transaction)) => {
                let (transaction, watched) = (std::mem::take(transaction), std::mem::take(&mut self.watched));
                self.transaction = None;
                self.execute(call, transaction, watched).await
            }
            ("DISCARD", Some(_)) => {
                (self.transaction, self.watched) = (None, Watched::default());
                Ok(Value::OK)
            }
            (_, Some(transaction)) => transaction.queue(call.client(), invocation).await,
            ("WATCH", None) => self.watch(call, arguments).await,
            ("UNWATCH", None) => {
                self.watched = Watched::default();
                Ok(Value::OK)
            }
            _ => self.run_command(call, invocation).await,
        }
    }

    /// Notes that a request was refused before it could run. The `EXEC` that relies on it must fail.
    pub(crate) fn note_refusal(&mut self, command: &[u8]) {
        match &mut self.transaction {
            Some(transaction) => transaction.is_broken = true,
            None if is(command, "WATCH") => self.watched.fail(),
            None => {}
        }
    }

    fn reset(&mut self) {
        (self.transaction, self.watched, self.subscriptions) = (None, Watched::default(), None);
        self.protocol = Protocol::default();
        self.tracking = None;
        self.monitor = None;
        self.replies = Replies::All;
        self.first_database = BucketName::DEFAULT;
        self.had_identity = false;
        self.select_bucket(BucketName::DEFAULT);
        self.registration.change(|client| {
            client.name.clear();
            client.protocol = 2;
            client.subscriptions = [0; 3];
        });
    }

    fn select_bucket(&mut self, bucket: BucketName) {
        let database = database_of(&bucket, &self.first_database);
        self.registration.change(|client| {
            client.bucket = bucket.clone();
            client.database = database;
        });
        self.bucket = bucket;
    }
}

/// Runs commands that can keep a bucket's executor busy for long. If their client leaves while they wait for it, they are
/// refused. Once they have begun, they run to their end, as in Redis.
async fn withdrawn_if_left<T>(
    call: &Call,
    bucket: &BucketName,
    connection: &Connection,
    run: impl Future<Output = T>,
) -> T {
    let withdrawal = async {
        connection.abandonment().await;
        call.withdraw_tasks(bucket);
        future::pending().await
    };
    future::or(run, withdrawal).await
}
