//! `SLOWLOG` and `MONITOR`. Both show the calls of all nodes and all protocols, on the buckets that the client may
//! read.

use std::cmp::Reverse;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::{LazyLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::operation::Owner;
use drey_node::runtime;
use drey_service::Call;
use drey_service::live::records::{LIMIT_MAX, ServedCall, SlowCall, Visible};

use super::output::Connection;
use crate::access;
use crate::commands::integer;
use crate::commands::{Command, Invocation};
use crate::databases::{database_of, first_of};
use crate::extension::{ask, question};
use crate::node_state::NodeState;
use crate::questions::{Answer, Position, Question, Topic};
use crate::refusal::Refusal;
use crate::value::{Protocol, Value};

/// The number of entries of `SLOWLOG GET` without a count.
const ENTRIES_DEFAULT: usize = 10;
/// The most clients of a node that run `MONITOR`. Each costs every node some work.
const MONITORS_MAX: usize = 16;
const MONITORS_OF_IDENTITY_MAX: usize = MONITORS_MAX / 2;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The most processes whose positions are kept. Each start of a node adds one.
const POSITIONS_MAX: usize = 256;

/// Tells this process from those of other nodes, and from its node's earlier ones.
static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));

/// Answers a question about this node's calls.
pub(crate) fn answer(topic: Topic, question: &Question, shared: &NodeState) -> Answer {
    let Some(records) = shared.records.get() else { return Answer::default() };
    let visible = Visible::named(question.visible.iter().cloned());
    match topic {
        Topic::SlowCalls => Answer { calls: newest(visible.slow_calls(records)), ..Answer::default() },
        Topic::LatestCalls => {
            let own = question.positions.iter().find(|position| position.process == *PROCESS);
            let (calls, next) = visible.calls_since(records, own.map(|position| position.next));
            Answer { calls, positions: vec![Position { process: *PROCESS, next }], ..Answer::default() }
        }
        _ => {
            visible.forget_slow_calls(records);
            Answer::default()
        }
    }
}

fn newest(mut calls: Vec<SlowCall>) -> Vec<SlowCall> {
    calls.sort_by_key(|slow| Reverse(id_of(slow)));
    calls.truncate(LIMIT_MAX);
    calls
}

/// Tools remember the last id that they have seen, so it must grow with the time on any node.
fn id_of(slow: &SlowCall) -> u64 {
    slow.at_ms.saturating_mul(1_000).saturating_add(slow.number % 1_000)
}

/// Returns the command with its arguments. A call of another protocol has its key in their place.
fn words(call: &ServedCall) -> impl Iterator<Item = &[u8]> {
    let key = (call.arguments.is_empty() && !call.key.is_empty() && call.protocol != "redis").then_some(&call.key);
    let arguments = call.arguments.iter().chain(key).enumerate();
    let unescaped = arguments.map(|(place, text)| call.unescaped.get(place).map_or(text.as_bytes(), |word| word));
    std::iter::once(call.command.as_bytes()).chain(unescaped)
}

/// `SLOWLOG`.
pub(crate) async fn slow_log(call: &Call, subcommand: &Bytes, arguments: &[Bytes]) -> Result<Value, Refusal> {
    let ask_for =
        async |topic, visible: Visible| ask(call, Question { visible: visible.names(), ..question(call, topic) }).await;
    let visible = Visible::at_least_one(call, "slowlog")?;
    let count = match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"GET", []) => ENTRIES_DEFAULT,
        (b"GET", [count]) => match integer(count)? {
            -1 => LIMIT_MAX,
            count => {
                usize::try_from(count).map_err(|_| Refusal::new("ERR count should be greater than or equal to -1"))?
            }
        },
        (b"LEN", []) => {
            return Ok(Value::Integer(newest(ask_for(Topic::SlowCalls, visible).await?.calls).len() as i64));
        }
        (b"RESET", []) => {
            return Ok(ask_for(Topic::ForgetSlowCalls, visible.administered()).await.map(|_| Value::OK)?);
        }
        (b"GET" | b"LEN" | b"RESET", _) => return Err(Refusal::SYNTAX),
        _ => return Err(Refusal::unknown_subcommand("SLOWLOG", subcommand)),
    };
    let entry = |slow: &SlowCall| {
        let call = slow.call.as_ref()?;
        let numbers = [id_of(slow), slow.at_ms / 1_000, call.duration_us].map(|number| Value::Integer(number as i64));
        let words = Value::Array(words(call).map(|word| Value::Bytes(Bytes::copy_from_slice(word))).collect());
        let client = [&call.client, &call.client_name].map(|text| Value::text(text.clone()));
        Some(Value::Array(numbers.into_iter().chain([words]).chain(client).collect()))
    };
    Ok(Value::Array(
        newest(ask_for(Topic::SlowCalls, visible).await?.calls).iter().take(count).filter_map(entry).collect(),
    ))
}

/// A client that runs `MONITOR`.
pub(crate) struct Monitor {
    shared: Arc<NodeState>,
    owner: Owner,
    positions: Vec<Position>,
}

impl Monitor {
    fn with_place(shared: &Arc<NodeState>, owner: Owner) -> Result<Monitor, Error> {
        let mut owners = shared.monitors.lock().unwrap_or_else(PoisonError::into_inner);
        let own = owners.iter().filter(|other| **other == owner).count();
        if owners.len() >= MONITORS_MAX || own >= MONITORS_OF_IDENTITY_MAX {
            let why = format!("{} clients of this node run MONITOR already, and {own} of them are yours", owners.len());
            return Err(Error::Overloaded(why));
        }
        owners.push(owner);
        Ok(Monitor { shared: Arc::clone(shared), owner, positions: Vec::new() })
    }

    /// All nodes in reach keep their calls when this returns.
    pub(crate) async fn begin(call: &Call) -> Result<Monitor, Error> {
        Visible::at_least_one(call, "monitor")?;
        let mut monitor = Monitor::with_place(&NodeState::of(call.backend()), call.owner())?;
        monitor.poll(call).await?;
        Ok(monitor)
    }

    async fn poll(&mut self, call: &Call) -> Result<Vec<SlowCall>, Error> {
        if let Some((rights, command)) = call.restrictions(&BucketName::DEFAULT).zip(Command::find(b"MONITOR")) {
            let checked = access::check(&rights, Invocation { command, arguments: &[] });
            checked.map_err(|denial| Error::PermissionDenied(access::explain(&denial, false)))?;
        }
        let (visible, positions) = (Visible::to(call)?.names(), self.positions.clone());
        let Answer { mut calls, mut positions, .. } =
            ask(call, Question { visible, positions, ..question(call, Topic::LatestCalls) }).await?;
        self.positions.retain(|former| positions.iter().all(|new| new.process != former.process));
        positions.append(&mut self.positions);
        positions.truncate(POSITIONS_MAX);
        self.positions = positions;
        calls.sort_by_key(|call| call.at_ms);
        Ok(calls)
    }

    /// Sends the calls as they happen. Returns only if the connection must end. It may be cancelled at any time.
    pub(crate) async fn send(&mut self, call: &Call, connection: &Connection, protocol: Protocol) {
        loop {
            runtime::sleep(POLL_INTERVAL).await;
            connection.wait_for_room().await;
            match self.poll(call).await {
                Ok(calls) => connection.push(
                    call,
                    protocol,
                    &calls.iter().filter_map(|served| line(served, &first_of(call))).collect::<Vec<_>>(),
                ),
                Err(Error::Overloaded(_)) => {}
                Err(error) => return connection.push(call, protocol, [&Value::Error(error.into())]),
            }
        }
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let mut owners = self.shared.monitors.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(place) = owners.iter().position(|owner| *owner == self.owner) {
            owners.swap_remove(place);
        }
    }
}

/// Returns a line such as `1339518083.107000 [0 127.0.0.1:60866] "GET" "a"`.
fn line(SlowCall { at_ms, call, .. }: &SlowCall, first: &BucketName) -> Option<Value> {
    let call = call.as_ref()?;
    let database = BucketName::new(call.bucket.clone()).map(|bucket| database_of(&bucket, first)).ok()?;
    let quoted: String = words(call).map(|word| format!(" \"{}\"", escaped(word))).collect();
    Some(Value::Status(format!("{}.{:03}000 [{database} {}]{quoted}", at_ms / 1_000, at_ms % 1_000, call.client)))
}

/// Escapes a word as Redis does between double quotes.
fn escaped(word: &[u8]) -> String {
    let mut text = String::with_capacity(word.len());
    for byte in word {
        match byte {
            0x07 => text.push_str("\\a"),
            0x08 => text.push_str("\\b"),
            b'\'' => text.push('\''),
            _ => text.extend(byte.escape_ascii().map(char::from)),
        }
    }
    text
}
