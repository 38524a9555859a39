//! The session of a client: the state of its connection, and the commands that use or change this
//! state. [`exec`] has `WATCH` and `EXEC`.

mod exec;

use std::io;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, Key};
use drey_core::operation::ReadMode;
use drey_core::system::Permission;
use drey_service::Call;
use drey_service::internal::kv;
use futures_lite::future;

use crate::commands::describe::describe;
use crate::commands::{Action, Invocation, REDIS_VERSION, integer, invocation, is, time};
use crate::connection::batch::{self, Batch};
use crate::connection::clients::{Registration, checked_name};
use crate::connection::output::Connection;
use crate::connection::subscriptions::{self, Subscriptions, publish};
use crate::connection::transaction::{Transaction, Watched};
use crate::connection::{blocking, info, keyspace};
use crate::databases::{DATABASES, bucket_named, bucket_of_number, is_numbered};
use crate::extension::{Topic, ask_all};
use crate::interpreter::script;
use crate::refusal::{Refusal, repeat};
use crate::value::{Protocol, Value};

/// The commands that clients can use before they are authenticated.
const BEFORE_LOGIN: [&str; 4] = ["AUTH", "HELLO", "QUIT", "RESET"];
/// The commands without which later ones would have other effects.
const RELIED_ON: [&str; 3] = ["MULTI", "SELECT", "WATCH"];

/// The state of a connection.
pub(crate) struct Session {
    pub protocol: Protocol,
    /// Whether the client must be disconnected after its last reply.
    pub has_ended: bool,
    bucket: BucketName,
    transaction: Option<Transaction>,
    watched: Watched,
    /// Some if the client has subscribed to notifications.
    subscriptions: Option<Box<Subscriptions>>,
    registration: Registration,
}

impl Session {
    pub(crate) fn new(call: &Call) -> Session {
        Session {
            protocol: Protocol::default(),
            has_ended: false,
            bucket: BucketName::DEFAULT,
            transaction: None,
            watched: Watched::default(),
            subscriptions: None,
            registration: Registration::new(call.caller().address()),
        }
    }

    /// Runs the first of these requests, together with the following ones that can share its
    /// operations. Sends their replies, and returns the number of these requests. It is 0 if the first one
    /// needs [`Session::block`].
    pub(crate) async fn run(&mut self, call: &Call, requests: &[&[Bytes]], connection: &Connection) -> usize {
        let needs_login =
            || !invocation(requests[0]).is_ok_and(|invocation| BEFORE_LOGIN.contains(&invocation.command.name));
        if !call.is_open() {
            if needs_login()
                && let Err(error) = call.authenticate()
            {
                // The node may be ready for the next command, which the client has sent already.
                let is_relied_on = self.transaction.is_some() || RELIED_ON.iter().any(|name| is(&requests[0][0], name));
                self.has_ended = is_relied_on && matches!(error, Error::NotReady(_));
                self.note_refusal(&requests[0][0]);
                connection.reply(call, self.protocol, [&Value::Error(error.into())]);
                return 1;
            }
            self.registration.set_owner(call.owner());
        }
        // In the second version of the protocol, a client could not distinguish replies from
        // notifications.
        let only_subscribes = self.subscriptions.is_some() && self.protocol == Protocol::Resp2;
        if self.transaction.is_none() && !only_subscribes {
            let mut invocations = Vec::with_capacity(requests.len());
            let mut weight = 0;
            for request in requests {
                match invocation(request) {
                    Ok(invocation) if invocation.command.may_block(invocation.arguments) => {
                        if invocations.is_empty() {
                            return 0;
                        }
                        break;
                    }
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
                batch::run(
                    call,
                    Batch { bucket: &self.bucket, protocol, invocations: &invocations, watched: None },
                    reply,
                )
                .await;
                return invocations.len();
            }
            let publishing = requests.iter().take_while(|request| request.len() == 3 && is(&request[0], "PUBLISH"));
            let pairs: Vec<Bytes> = publishing.flat_map(|request| &request[1..]).cloned().collect();
            if !pairs.is_empty() {
                connection.reply(call, self.protocol, &Box::pin(publish::publish(call, &self.bucket, &pairs)).await);
                return pairs.len() / 2;
            }
        }
        let reply = match invocation(requests[0]) {
            Ok(invocation) if self.transaction.is_none() && subscriptions::is_about(invocation.command) => {
                let replies = Box::pin(self.subscribe(call, invocation)).await;
                connection.reply(call, self.protocol, &replies);
                return 1;
            }
            Ok(invocation) => match subscriptions::reply_to_subscriber(invocation).filter(|_| only_subscribes) {
                Some(reply) => reply,
                // Boxed, because these are rare, and would make the future of every command larger.
                None => Box::pin(self.run_alone(call, invocation)).await,
            },
            Err(refusal) => {
                if let Some(transaction) = &mut self.transaction {
                    transaction.is_broken = true;
                }
                Err(refusal)
            }
        };
        // The command may have been a login.
        self.registration.set_owner(call.owner());
        connection.reply(call, self.protocol, [&reply.into()]);
        1
    }

    /// Runs a request that may wait for elements.
    pub(crate) async fn block(&mut self, call: &Call, request: &[Bytes], connection: &Connection) {
        let Ok(invocation) = invocation(request) else { return };
        let batch = Batch { bucket: &self.bucket, protocol: self.protocol, invocations: &[invocation], watched: None };
        self.has_ended = !blocking::run(call, batch, connection).await;
    }

    /// Receives data from the client. Until some arrives, sends notifications. Returns 0 when the
    /// connection must end.
    pub(crate) async fn read(&mut self, call: &Call, connection: &Connection, space: &mut [u8]) -> io::Result<usize> {
        let reading = connection.read(space);
        match &mut self.subscriptions {
            None => reading.await,
            Some(subscriptions) => {
                Box::pin(future::or(subscriptions.send(call, connection, self.protocol), reading)).await
            }
        }
    }

    /// Runs a command that subscribes or unsubscribes. It has a reply for each channel.
    async fn subscribe(&mut self, call: &Call, invocation: Invocation<'_>) -> Vec<Value> {
        let mut subscriptions = self.subscriptions.take().unwrap_or_default();
        let replies = subscriptions.run(call, &self.bucket, invocation).await;
        let (channels, patterns) = subscriptions.counts();
        self.registration.change(|client| (client.channels, client.patterns) = (channels, patterns));
        self.subscriptions = Some(subscriptions).filter(|_| channels + patterns > 0);
        replies.unwrap_or_else(|refusal| vec![Value::Error(refusal)])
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
            (_, Some(transaction)) => transaction.queue(call.client(), invocation),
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
        self.select_bucket(BucketName::DEFAULT);
        self.registration.change(|client| {
            client.name.clear();
            client.protocol = 2;
            (client.channels, client.patterns) = (0, 0);
        });
    }

    fn select_bucket(&mut self, bucket: BucketName) {
        self.registration.change(|client| client.bucket = bucket.clone());
        self.bucket = bucket;
    }

    /// Runs a command that is not about keys, inside or outside of a transaction.
    async fn run_command(
        &mut self,
        call: &Call,
        Invocation { command, arguments }: Invocation<'_>,
    ) -> Result<Value, Refusal> {
        match command.name {
            "PING" => match arguments {
                [] => Ok(Value::Simple("PONG")),
                [message] => Ok(Value::Bytes(message.clone())),
                _ => Err(Refusal::arity("PING")),
            },
            "ECHO" => Ok(Value::Bytes(arguments[0].clone())),
            "TIME" => Ok(time()),
            "HELLO" => self.hello(call, arguments),
            // This is inside a transaction, which has already ended the watch.
            "UNWATCH" => Ok(Value::OK),
            "AUTH" => match arguments {
                [password] => authenticate(call, None, password),
                [user, password] => authenticate(call, Some(user), password),
                _ => Err(Refusal::SYNTAX),
            }
            .map(|()| Value::OK),
            "SELECT" => self.select(call, &arguments[0]).await,
            "SCRIPT" => script::manage(call, &arguments[0], &arguments[1..], async || kill_scripts(call).await).await,
            "PUBLISH" => Ok(publish::publish(call, &self.bucket, arguments).await.remove(0)),
            "PUBSUB" => publish::describe(call, &self.bucket, &arguments[0], &arguments[1..]).await,
            "CLIENT" => self.registration.run(call, &arguments[0], &arguments[1..]),
            "COMMAND" => describe(arguments),
            "CONFIG" if is(&arguments[0], "GET") && arguments.len() > 1 => info::settings(&arguments[1..]).await,
            "CONFIG" if is(&arguments[0], "SET") => info::set(&arguments[1..]),
            "CONFIG" => Err(Refusal::limit("only CONFIG GET and CONFIG SET are supported")),
            "INFO" => info::info(call, arguments).await,
            "DBSIZE" => keyspace::size(call, &self.bucket).await,
            "SCAN" => keyspace::scan_step(call, &self.bucket, arguments).await,
            "KEYS" => keyspace::keys(call, &self.bucket, &arguments[0]).await,
            "RANDOMKEY" => keyspace::random_key(call, &self.bucket).await,
            // Otherwise, `FLUSHDB users` would empty another bucket than the user expects.
            "FLUSHDB" | "FLUSHALL"
                if !matches!(arguments, [] | [_])
                    || arguments.iter().any(|option| !is(option, "SYNC") && !is(option, "ASYNC")) =>
            {
                Err(Refusal::SYNTAX)
            }
            "FLUSHDB" => keyspace::flush(call, &self.bucket).await,
            "FLUSHALL" => {
                let numbered = (0..DATABASES).map(bucket_of_number).filter(|bucket| *bucket != self.bucket);
                // A denial halfway would leave some buckets empty.
                for bucket in numbered.clone().chain([self.bucket.clone()]) {
                    call.require(Permission::Write, &bucket, "flushall")?;
                }
                for bucket in numbered {
                    keyspace::flush(call, &bucket).await?;
                }
                keyspace::flush(call, &self.bucket).await
            }
            name => Err(Refusal::error(format_args!("{name} is not possible here"))),
        }
    }

    fn hello(&mut self, call: &Call, arguments: &[Bytes]) -> Result<Value, Refusal> {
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
                    authenticate(call, Some(user), password)?;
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
        call.authenticate()?;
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
            ("mode", Value::text("standalone")),
            ("role", Value::text("master")),
            ("modules", Value::Array(Vec::new())),
        ];
        Ok(Value::Map(fields.into_iter().map(|(name, value)| (Value::text(name), value)).collect()))
    }

    async fn select(&mut self, call: &Call, name: &Bytes) -> Result<Value, Refusal> {
        let bucket = bucket_named(name)?;
        // Read any key to find out whether the bucket exists. Other errors are left to the commands
        // that follow. This node may not know a new bucket yet, so the leader is asked before a
        // bucket counts as missing.
        if !is_numbered(&bucket) {
            let any = Key::new("any")?;
            let is_missing = |error: &Error| matches!(error.plain(), Error::BucketNotFound(_));
            let local = kv::find(call, ReadMode::Local, bucket.clone(), any.clone()).await;
            if local.as_ref().is_err_and(is_missing)
                && let Err(error) = kv::find(call, ReadMode::Linearizable, bucket.clone(), any).await
                && is_missing(&error)
            {
                return Err(error.into());
            }
        }
        self.select_bucket(bucket);
        Ok(Value::OK)
    }
}

/// `AUTH`. The password is a token. In a cluster without tokens, the default user can use any
/// password, as in Redis.
fn authenticate(call: &Call, user: Option<&Bytes>, password: &Bytes) -> Result<(), Refusal> {
    const WRONG: Refusal = Refusal::new("WRONGPASS invalid username-password pair or user is disabled.");
    let name = user.filter(|user| *user != "default" && !user.is_empty()).map(|user| &user[..]);
    if call.has_identities() {
        return call.log_in(name, password).map_err(|error| match error {
            Error::Unauthenticated(_) => WRONG,
            error => error.into(),
        });
    }
    match user {
        None => Err(Refusal::new(
            "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
             configuration is correct?",
        )),
        Some(_) if name.is_none() => Ok(()),
        Some(_) => Err(WRONG),
    }
}

/// Stops the slow scripts of the caller on all nodes. Returns their number.
async fn kill_scripts(call: &Call) -> Result<u32, Error> {
    Ok(ask_all(call, Topic::Kill, &BucketName::DEFAULT, Vec::new()).await?.counts.iter().sum())
}
