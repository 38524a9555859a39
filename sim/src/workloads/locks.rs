//! A workload that takes locks. A client takes a lock by putting its token if the key is absent. It
//! holds the lock for a while, sometimes checks that the token is still there, and releases the
//! lock by deleting the key if its version is the same. While one client is told that it holds a
//! lock, no other may be told so ([`crate::checkers::locks`]).
//!
//! If the outcome of a put is unknown, the client reads the key. If its token is not there, the put
//! may still take effect. The client then abandons the token, and whoever finds it later deletes
//! it.

use std::collections::BTreeSet;

use drey_core::GroupId;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{Command, Condition, Entry, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::{Violation, locks};
use crate::plan::Plan;
use crate::rng::Rng;

/// The number of locks. They are few, so that the clients conflict.
const LOCKS: usize = 2;
/// How long a lock is held, at most.
const HELD_MS_MAX: u64 = 400;

/// A time in which a client held a lock. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The lock.
    pub lock: usize,
    /// The client.
    pub client: usize,
    /// Its token.
    pub token: u64,
    /// When the client learned that it holds the lock, in the sequence of all calls and returns.
    pub from: u64,
    /// When it asked to release the lock, or the maximum if it did not.
    pub until: u64,
}

/// The state of a client. Reports of failures contain the `Debug` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    Taking {
        lock: usize,
        token: u64,
    },
    /// It does not know whether it holds the lock.
    Uncertain {
        lock: usize,
        token: u64,
    },
    Looking {
        lock: usize,
        token: Option<u64>,
    },
    Holding {
        lock: usize,
        version: u64,
        hold: usize,
        until_ms: u64,
    },
    Checking {
        lock: usize,
        version: u64,
        hold: usize,
        until_ms: u64,
    },
    Returning {
        lock: usize,
        version: u64,
        hold: usize,
    },
    /// The release was refused, and is repeated.
    Keeping {
        lock: usize,
        version: u64,
        hold: usize,
    },
    /// It found an abandoned token.
    Found {
        lock: usize,
        version: u64,
    },
    ReleasingFound,
}

/// The workload.
pub struct Locks {
    rng: Rng,
    groups: u32,
    keys: Vec<(BucketName, Key)>,
    states: Vec<State>,
    tokens: u64,
    given_up: BTreeSet<u64>,
    /// After the faults: the clients that have not held a lock since.
    unserved: Option<BTreeSet<usize>>,
    /// Who held which lock, and when.
    pub holds: Vec<Hold>,
    /// The final token of each lock, or none, once it is known.
    pub last: Vec<Option<Option<u64>>>,
}

impl Locks {
    /// Creates the workload.
    pub fn new(plan: &Plan, buckets: &[BucketName]) -> Locks {
        let mut rng = Rng::stream(plan.seed, "locks", 0);
        let key = |number| Key::new(format!("lock-{number}")).expect("a good key");
        Locks {
            keys: (0..LOCKS).map(|number| (rng.pick(buckets).clone(), key(number))).collect(),
            groups: plan.groups,
            states: vec![State::Idle; plan.workloads.locks],
            tokens: 0,
            given_up: BTreeSet::new(),
            unserved: None,
            holds: Vec::new(),
            last: vec![None; LOCKS],
            rng,
        }
    }

    fn group(&self, lock: usize) -> GroupId {
        group_of(&self.keys[lock].0, self.groups)
    }

    fn get(&self, lock: usize) -> Operation {
        let (bucket, key) = self.keys[lock].clone();
        Operation::Read(self.group(lock), ReadMode::Linearizable, ReadOp::get(bucket, key))
    }

    fn take(&self, lock: usize, token: u64) -> Operation {
        let (bucket, key) = self.keys[lock].clone();
        let (value, condition) = (token.to_string().into(), Some(Condition::Exists(false)));
        let write = Write::Put { key, value, ttl_ms: None, condition, return_previous: false };
        Operation::Write(Command { bucket, id: None, write })
    }

    fn release(&self, lock: usize, version: u64) -> Operation {
        let (bucket, key) = self.keys[lock].clone();
        let condition = Some(Condition::VersionIs(drey_core::Version(version)));
        let write = Write::Delete { key, condition, return_previous: false };
        Operation::Write(Command { bucket, id: None, write })
    }

    /// Records that a client holds a lock.
    fn taken(&mut self, client: usize, (lock, token): (usize, u64), version: u64, context: &Context<'_>) -> State {
        self.holds.push(Hold { lock, client, token, from: context.event, until: u64::MAX });
        let is_wanted = self.unserved.as_mut().is_some_and(|unserved| unserved.remove(&client));
        let until_ms = context.ms + if is_wanted { 0 } else { self.rng.below(HELD_MS_MAX) };
        State::Holding { lock, version, hold: self.holds.len() - 1, until_ms }
    }

    /// Returns the next state after a client has read a lock, which may have its own token or
    /// another one.
    fn found(
        &mut self,
        client: usize,
        (lock, token): (usize, Option<u64>),
        found: Option<(u64, u64)>,
        context: &Context<'_>,
    ) -> State {
        match found {
            Some((found, version)) if Some(found) == token => self.taken(client, (lock, found), version, context),
            _ => {
                self.given_up.extend(token);
                match found {
                    Some((found, version)) if self.given_up.contains(&found) => State::Found { lock, version },
                    _ => State::Idle,
                }
            }
        }
    }

    fn next_state(&mut self, client: usize, answer: Answer<'_>, context: &Context<'_>) -> Option<State> {
        let state = self.states[client];
        Some(match (state, answer) {
            (State::Taking { lock, token }, Answer::Reply(Reply::Put { applied: true, version, .. })) => {
                self.taken(client, (lock, token), version.0, context)
            }
            (State::Taking { lock, .. }, Answer::Reply(Reply::Put { applied: false, .. })) => {
                // Sometimes it checks who holds the lock.
                if self.rng.chance(300) { State::Looking { lock, token: None } } else { State::Idle }
            }
            (State::Taking { .. }, Answer::Refused) => State::Idle,
            (State::Taking { lock, token }, Answer::Unknown) => State::Uncertain { lock, token },
            (State::Looking { lock, token }, Answer::Reply(Reply::Entry(entry))) => {
                self.found(client, (lock, token), token_of(entry.as_ref())?, context)
            }
            (State::Looking { lock, token }, Answer::Refused | Answer::Unknown) => match token {
                Some(token) => State::Uncertain { lock, token },
                None => State::Idle,
            },
            (State::Checking { lock, version, hold, until_ms }, _) => State::Holding { lock, version, hold, until_ms },
            (State::Returning { .. }, Answer::Reply(Reply::Delete { applied: true, existed: true, .. })) => State::Idle,
            (State::Returning { hold, .. }, Answer::Unknown) => {
                self.given_up.insert(self.holds[hold].token);
                State::Idle
            }
            (State::Returning { lock, version, hold }, Answer::Refused) => State::Keeping { lock, version, hold },
            (State::ReleasingFound, Answer::Reply(Reply::Delete { .. }) | Answer::Refused | Answer::Unknown) => {
                State::Idle
            }
            _ => return None,
        })
    }

    /// Checks that a reply to the holder of a lock does not contradict that it holds the lock.
    fn still_held(&self, state: State, answer: Answer<'_>) -> Result<(), Violation> {
        let taken = |hold: usize| {
            let hold = self.holds[hold];
            Err(Violation::new(locks::TAKEN_AWAY, format!("{hold:?}, but {answer:?}")))
        };
        match (state, answer) {
            (State::Checking { hold, version, .. }, Answer::Reply(Reply::Entry(entry))) => {
                match token_of(entry.as_ref()).flatten() {
                    Some(found) if found == (self.holds[hold].token, version) => Ok(()),
                    _ => taken(hold),
                }
            }
            (State::Returning { hold, .. }, Answer::Reply(Reply::Delete { applied, existed, .. })) => {
                if *applied && *existed { Ok(()) } else { taken(hold) }
            }
            (State::Checking { .. }, Answer::Refused | Answer::Unknown) => Ok(()),
            (State::Checking { .. }, _) => Err(unexpected_reply(state, answer)),
            _ => Ok(()),
        }
    }
}

impl Workload for Locks {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        let (state, operation) = match self.states[client] {
            State::Uncertain { lock, token } => (State::Looking { lock, token: Some(token) }, self.get(lock)),
            State::Found { lock, version } => (State::ReleasingFound, self.release(lock, version)),
            State::Looking { lock, token: None } => (State::Looking { lock, token: None }, self.get(lock)),
            State::Holding { lock, version, hold, until_ms } if context.ms >= until_ms => {
                self.holds[hold].until = context.event;
                (State::Returning { lock, version, hold }, self.release(lock, version))
            }
            State::Holding { lock, version, hold, until_ms } => {
                (State::Checking { lock, version, hold, until_ms }, self.get(lock))
            }
            State::Keeping { lock, version, hold } => {
                (State::Returning { lock, version, hold }, self.release(lock, version))
            }
            _ if self.unserved.as_ref().is_some_and(|unserved| !unserved.contains(&client)) => return None,
            _ => {
                let lock = self.rng.below(LOCKS as u64) as usize;
                self.tokens += 1;
                (State::Taking { lock, token: self.tokens }, self.take(lock, self.tokens))
            }
        };
        self.states[client] = state;
        Some(Request::any(operation))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let answer = answer.before_buckets();
        let state = self.states[client];
        self.still_held(state, answer)?;
        self.states[client] =
            self.next_state(client, answer, context).ok_or_else(|| unexpected_reply(state, answer))?;
        Ok(())
    }

    fn wind_down(&mut self) {
        self.unserved = Some((0..self.states.len()).collect());
    }

    fn unserved(&self) -> Option<String> {
        self.unserved.as_ref().filter(|unserved| !unserved.is_empty()).map(|_| format!("locks: {:?}", self.states))
    }

    fn final_reads(&self) -> usize {
        LOCKS
    }

    fn final_read(&self, number: usize) -> Operation {
        self.get(number)
    }

    fn final_read_answered(&mut self, number: usize, reply: &Reply) -> Result<(), Violation> {
        let token = match reply {
            Reply::Entry(entry) => token_of(entry.as_ref()),
            _ => None,
        };
        let token = token.ok_or_else(|| unexpected_reply("a last look", Answer::Reply(reply)))?;
        self.last[number] = Some(token.map(|(token, _)| token));
        Ok(())
    }

    fn check(&self) -> Result<(), Violation> {
        locks::check(&self.holds, &self.last)
    }
}

/// Returns the token in an entry and its version, if there is one. `None`: the value is not a
/// token.
fn token_of(entry: Option<&Entry>) -> Option<Option<(u64, u64)>> {
    let Some(entry) = entry else { return Some(None) };
    Some(Some((std::str::from_utf8(&entry.value).ok()?.parse().ok()?, entry.version.0)))
}
