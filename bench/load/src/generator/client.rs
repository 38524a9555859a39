//! A client: draws an operation, makes the call, and records its latency.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Request;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use super::LoadArgs;
use super::pace::{Pace, Ticket};
use super::record::{Kind, Outcome, Recorder};
use crate::grpc::{CallError, Connection, Link};
use crate::keys::KeyChooser;
use crate::protocol::{Messages, Target, drey};

/// Pause of a client after an error, which prevents tight loops against a failing server.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);

/// Size of the random data from which values are cut, without the length of one value. Cutting a
/// value costs no copy.
const VALUE_POOL_BYTES: usize = 64 << 10;

/// State shared by the clients of a phase.
pub(super) struct Shared {
    pub(super) target: Target,
    pub(super) bucket: String,
    pipeline: bool,
    pub(super) pace: Pace,
    pub(super) plan: Plan,
    pub(super) values: Values,
    recorder: Mutex<Recorder>,
}

impl Shared {
    pub(super) fn new(args: &LoadArgs, pace: Pace, plan: Plan, values: Values, clients: usize) -> Arc<Self> {
        let recorder = Mutex::new(Recorder::new(clients));
        let (target, bucket, pipeline) = (args.target, args.bucket.clone(), args.pipeline);
        Arc::new(Self { target, bucket, pipeline, pace, plan, values, recorder })
    }

    /// Locks the recorder. The lock is never contended: all clients run on one thread and do not
    /// hold it across an await.
    pub(super) fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The operations of a phase.
#[derive(Clone)]
pub(super) enum Plan {
    /// Puts each key once, in order.
    PutEach,
    /// Puts this percentage of the drawn keys, and gets the others.
    Mixed { puts_percent: u8, keys: KeyChooser },
    /// Reads this many consecutive keys from each drawn one on.
    Ranges { length: u64, first_keys: KeyChooser },
}

impl Plan {
    fn operation(&self, ticket: &Ticket, random: &mut SmallRng) -> (Kind, u64) {
        match self {
            Self::PutEach => (Kind::Put, ticket.number),
            Self::Mixed { puts_percent, keys } => {
                let kind = if random.random_range(0..100) < *puts_percent { Kind::Put } else { Kind::Get };
                (kind, keys.choose(random))
            }
            Self::Ranges { first_keys, .. } => (Kind::Get, first_keys.choose(random)),
        }
    }
}

/// Random values of one size.
#[derive(Clone)]
pub(super) struct Values {
    pool: Bytes,
    size: usize,
}

impl Values {
    pub(super) fn new(size: usize, seed: u64) -> Self {
        let mut pool = vec![0; VALUE_POOL_BYTES + size];
        SmallRng::seed_from_u64(seed).fill_bytes(&mut pool);
        Self { pool: pool.into(), size }
    }

    fn draw(&self, random: &mut SmallRng) -> Bytes {
        let start = random.random_range(0..VALUE_POOL_BYTES);
        self.pool.slice(start..start + self.size)
    }
}

/// A client.
pub(super) struct Client {
    number: usize,
    shared: Arc<Shared>,
    link: Link,
    connection: Connection,
    messages: Messages,
    random: SmallRng,
    put: Request<()>,
    get: Request<()>,
    /// Set if the operations go through a pipeline.
    pipeline: Option<Request<()>>,
}

impl Client {
    /// Creates client `number`. The seed and the number determine its choices.
    pub(super) async fn new(number: usize, seed: u64, shared: Arc<Shared>, link: Link) -> Self {
        Self {
            number,
            connection: link.connection().await,
            messages: Messages::new(shared.target, &shared.bucket),
            // `seed_from_u64` mixes its argument, so neighbouring numbers give unrelated sequences.
            random: SmallRng::seed_from_u64(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(number as u64)),
            put: link.request(shared.target.put_method()),
            get: link.request(match shared.plan {
                Plan::Ranges { .. } => shared.target.range_method(),
                Plan::PutEach | Plan::Mixed { .. } => shared.target.get_method(),
            }),
            pipeline: shared.pipeline.then(|| link.request(drey::PIPELINE)),
            shared,
            link,
        }
    }

    /// Makes operations until no ticket is left.
    pub(super) async fn run(mut self) {
        while let Some(ticket) = self.shared.pace.ticket().await {
            let (kind, key) = self.shared.plan.operation(&ticket, &mut self.random);
            self.shared.recorder().begin(self.number, kind, ticket.due);
            let result = self.operate(kind, key).await;
            let outcome = result.as_ref().map_or_else(|error| Outcome::Failed(error.name()), |&outcome| outcome);
            self.shared.recorder().end(self.number, outcome, Instant::now());
            if let Err(error) = result {
                self.recover(error).await;
            }
        }
    }

    async fn operate(&mut self, kind: Kind, key: u64) -> Result<Outcome, CallError> {
        if let Plan::Ranges { length, .. } = self.shared.plan {
            return self.read_range(key..key + length).await;
        }
        match kind {
            Kind::Put => {
                let body = self.messages.put(key, self.shared.values.draw(&mut self.random));
                match &self.pipeline {
                    Some(open) => self.connection.pipeline(open).await?.put(body).await?,
                    None => self.connection.call(self.put.clone(), body).await?,
                };
                Ok(Outcome::Done)
            }
            Kind::Get => {
                let body = self.messages.get(key);
                let answer = match &self.pipeline {
                    Some(open) => self.connection.pipeline(open).await?.get(body).await?,
                    None => self.connection.call(self.get.clone(), body).await?,
                };
                match self.messages.found(answer) {
                    Some(true) => Ok(Outcome::Done),
                    Some(false) => Ok(Outcome::NotFound),
                    None => Err(CallError::Malformed("the reply to a get has another key".into())),
                }
            }
        }
    }

    async fn read_range(&mut self, keys: Range<u64>) -> Result<Outcome, CallError> {
        let mut answers = self.connection.stream(self.get.clone(), self.messages.range(keys.clone())).await?;
        let mut found = 0;
        while let Some(answer) = answers.next_or_end().await? {
            found += self.messages.count(&answer).ok_or_else(|| CallError::Malformed("no reply to a range".into()))?;
        }
        Ok(if found < keys.count() { Outcome::NotFound } else { Outcome::Done })
    }

    /// Waits, and reconnects if the connection failed.
    async fn recover(&mut self, error: CallError) {
        tokio::time::sleep(PAUSE_AFTER_ERROR).await;
        if let CallError::Connection(_) = error {
            // If reconnecting fails, the next operation fails as well and tries again.
            if let Ok(connection) = self.link.replace(&self.connection).await {
                self.connection = connection;
            }
        }
    }
}
