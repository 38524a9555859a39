//! Runs the commands that are not about single keys, inside or outside of a transaction.

use super::Session;
use crate::connection::acl;
use bytes::Bytes;
use drey_core::Error;
use drey_core::name::{BucketName, Key};
use drey_core::operation::ReadMode;
use drey_core::system::Permission;
use drey_node::runtime;
use drey_service::Call;
use drey_service::keys::kv;

use super::login::authenticate;
use crate::commands::describe::describe;
use crate::commands::{Invocation, REDIS_VERSION, is, time};
use crate::connection::calls::{self, Monitor};
use crate::connection::dump;
use crate::connection::subscriptions::publish;
use crate::connection::topology::{self, cluster, sentinel};
use crate::connection::{info, keyspace, moves};
use crate::databases::{all_after, bucket_named, is_numbered, is_selectable};
use crate::extension::ask_all;
use crate::failover::Mode;
use crate::hub::Space;
use crate::interpreter::script;
use crate::questions::Topic;
use crate::refusal::Refusal;
use crate::value::Value;

impl Session {
    /// Runs one of these commands.
    pub(super) async fn run_command(
        &mut self,
        call: &Call,
        Invocation { command, arguments }: Invocation<'_>,
    ) -> Result<Value, Refusal> {
        // An earlier command of a transaction may have been a login.
        self.check_rights(call, Invocation { command, arguments })?;
        match command.name {
            _ if command.syntax.contains("subcommand") && matches!(arguments, [word] if is(word, "HELP")) => {
                let usage = Value::Status(format!("{} {}", command.name, command.syntax));
                Ok(Value::Array(vec![usage, Value::Simple(command.summary)]))
            }
            "PING" => match arguments {
                [] => Ok(Value::Simple("PONG")),
                [message] => Ok(Value::Bytes(message.clone())),
                _ => Err(Refusal::arity("PING")),
            },
            "ECHO" => Ok(Value::Bytes(arguments[0].clone())),
            "TIME" => Ok(time()),
            "HELLO" => self.hello(call, arguments).await,
            // This is inside a transaction, which has already ended the watch.
            "UNWATCH" => Ok(Value::OK),
            "AUTH" => match arguments {
                [password] => authenticate(call, None, password).await,
                [user, password] => authenticate(call, Some(user), password).await,
                _ => Err(Refusal::SYNTAX),
            }
            .map(|()| Value::OK),
            "SELECT" => self.select(call, &arguments[0]).await,
            "SCRIPT" => script::manage(call, &arguments[0], &arguments[1..], async || kill_scripts(call).await).await,
            "FUNCTION" if is(&arguments[0], "KILL") => {
                script::manage(call, &arguments[0], &arguments[1..], async || kill_scripts(call).await).await
            }
            #[cfg(feature = "scripts")]
            "FUNCTION" => {
                crate::connection::functions::manage(call, &self.bucket, &arguments[0], &arguments[1..]).await
            }
            #[cfg(not(feature = "scripts"))]
            "FUNCTION" => Err(Refusal::limit(script::NO_SCRIPTS)),
            "PUBLISH" | "SPUBLISH" => {
                Ok(publish::publish(call, &self.bucket, Space::of_command(command.name), arguments).await.remove(0))
            }
            "PUBSUB" => publish::describe(call, &self.bucket, &arguments[0], &arguments[1..]).await,
            "CLIENT" => self.client(call, &arguments[0], &arguments[1..]).await,
            "ACL" => acl::run(call, &self.bucket, &arguments[0], &arguments[1..]).await,
            "SENTINEL" => {
                if let [_, name] = arguments {
                    self.service = self.shared.failover.remember_name(name);
                }
                sentinel::run(call, &arguments[0], &arguments[1..]).await
            }
            "CLUSTER" => cluster::run(call, self.mode, &arguments[0], &arguments[1..]).await,
            "READONLY" | "READWRITE" | "ASKING" => cluster::accept(self.mode),
            "SLOWLOG" => calls::slow_log(call, &arguments[0], &arguments[1..]).await,
            "MONITOR" => {
                if self.monitor.is_none() {
                    self.monitor = Some(Box::new(Monitor::begin(call).await?));
                }
                Ok(Value::OK)
            }
            "ROLE" => Ok(topology::role(&self.shared.failover, self.mode)),
            "WAIT" | "WAITAOF" => topology::wait(call, &self.bucket, arguments).await,
            // Each write is saved before its reply.
            "LASTSAVE" => Ok(Value::Integer((runtime::now().wall_ms / 1_000) as i64)),
            "REPLCONF" => dump::configure(arguments).inspect_err(|_| self.is_replica = true),
            "SYNC" => Err(dump::no_replicas()),
            "LOLWUT" => Ok(Value::Text(format!("drey, with the commands of Redis ver. {REDIS_VERSION}\n"))),
            "MODULE" if is(&arguments[0], "LIST") => Ok(Value::Array(Vec::new())),
            "MODULE" => Err(Refusal::unknown_subcommand("MODULE", &arguments[0])),
            "MOVE" => moves::move_key(call, &self.bucket, arguments).await,
            "COPY" => moves::copy(call, &self.bucket, arguments).await,
            "COMMAND" => describe(arguments),
            "CONFIG" if is(&arguments[0], "GET") && arguments.len() > 1 => {
                info::settings(call, self.mode, &self.bucket, &arguments[1..]).await
            }
            "CONFIG" if is(&arguments[0], "SET") => info::set(&arguments[1..]),
            "CONFIG" => Err(Refusal::limit("only CONFIG GET and CONFIG SET are supported")),
            "INFO" if self.mode == Mode::Sentinel => sentinel::info(call).await,
            "INFO" => info::info(call, self.mode, &self.bucket, arguments).await,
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
                let numbered = all_after(&self.first_database).into_iter().filter(|bucket| *bucket != self.bucket);
                // A denial halfway would leave some buckets empty.
                for bucket in numbered.clone().chain([self.bucket.clone()]) {
                    call.require(Permission::Write, &bucket, "flushall")?;
                }
                let buckets: Vec<_> = numbered.clone().chain([self.bucket.clone()]).collect();
                drey_node::calls::states::require_replaceable(call.backend().node(), &buckets).await?;
                for bucket in numbered {
                    keyspace::flush(call, &bucket).await?;
                }
                keyspace::flush(call, &self.bucket).await
            }
            name => Err(Refusal::error(format_args!("{name} is not possible here"))),
        }
    }

    async fn select(&mut self, call: &Call, name: &Bytes) -> Result<Value, Refusal> {
        let bucket = bucket_named(name, &self.first_database)?;
        if call.privileges().is_some_and(|privileges| !is_selectable(&privileges, &bucket)) {
            return Err(Refusal::new("ERR DB index is out of range: a user with its own home has only the database 0"));
        }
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
        if let Some(tracking) = &mut self.tracking {
            tracking.select(call, &bucket).await?;
        }
        self.select_bucket(bucket);
        Ok(Value::OK)
    }
}

/// Stops the slow scripts of the caller on all nodes. Returns their number.
async fn kill_scripts(call: &Call) -> Result<u32, Error> {
    Ok(ask_all(call, Topic::Kill, &BucketName::DEFAULT, Vec::new()).await?.counts.iter().sum())
}
