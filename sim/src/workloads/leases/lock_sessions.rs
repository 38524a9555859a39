//! A workload whose clients compete for the locks of Consul's API, with sessions that expire, end or release them.
//!
//! A session acquires its locks once. Until it asks to release them, each renewal proves that it has held them up to
//! the version in the reply. No other session may have acquired one of them in between.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drey_core::Version;
use drey_core::name::{BucketName, Key};
use drey_core::operation::Write;
use drey_core::operation::keyspace::locks::{Action, Behavior, Guard, GuardedOp, LockSession, Locking};
use drey_core::operation::keyspace::{KeyspaceWrite, Outcome, Refusal};
use drey_core::operation::{Reply, Transaction, TransactionOp};

use crate::checkers::Violation;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::workloads::collections::write_to;
use crate::workloads::programs::within_plan;
use crate::workloads::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};

pub(crate) const CLIENTS: usize = 3;
const KEYS: u64 = 6;

/// What a client asks for next.
#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Create,
    Grant,
    Acquire,
    /// With the place of its hold.
    Renew(usize),
    Release,
    Destroy,
}

#[derive(Clone, Copy, Default)]
struct Contender {
    stage: Stage,
    session: u64,
    /// A bit for each key that it wants.
    keys: u64,
}

#[derive(Debug)]
struct Hold {
    session: u64,
    keys: u64,
    versions: RangeInclusive<Version>,
}

pub(crate) struct LockSessions {
    rng: Rng,
    contenders: [Contender; CLIENTS],
    sessions: u64,
    holds: Vec<Hold>,
}

impl Contender {
    fn put(self, guard: Guard, locking: Locking) -> KeyspaceWrite {
        let op = |number: u64| {
            let key = Key::new(number.to_string()).expect("a good key");
            let action = Action::Put { value: self.session.to_string().into(), flags: self.session, locking };
            TransactionOp::Guarded(GuardedOp { key, guard, action })
        };
        let ops = (0..KEYS).filter(|number| self.keys >> number & 1 == 1).map(op).collect();
        KeyspaceWrite::Transaction {
            transaction: Transaction::new(Vec::new(), ops, Vec::new()),
            reply_bytes_max: usize::MAX,
        }
    }
}

impl LockSessions {
    pub(crate) fn new(plan: &Plan) -> LockSessions {
        let rng = Rng::stream(plan.seed, "lock sessions", 0);
        LockSessions { rng, contenders: Default::default(), sessions: 0, holds: Vec::new() }
    }

    fn check(&self, hold: &Hold) -> Result<(), Violation> {
        let overlaps = |other: &&Hold| {
            other.session != hold.session
                && other.keys & hold.keys != 0
                && (other.versions.contains(hold.versions.start()) || hold.versions.contains(other.versions.start()))
        };
        match self.holds.iter().find(overlaps) {
            Some(other) => Err(Violation::new("no lock has two sessions", format!("{hold:?} and {other:?}"))),
            None => Ok(()),
        }
    }
}

impl Workload for LockSessions {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        let rng = &mut self.rng;
        let contender = &mut self.contenders[client];
        let write = match contender.stage {
            _ if rng.chance(500) => return None,
            Stage::Create => KeyspaceWrite::Create { created_ms: 1 },
            Stage::Grant => {
                self.sessions += 1;
                contender.session = self.sessions;
                contender.keys = if rng.chance(700) { 1 << rng.below(2) } else { 1 + rng.below((1 << KEYS) - 1) };
                let session = LockSession {
                    id: self.sessions,
                    index: 0,
                    behavior: *rng.pick(&[Behavior::Release, Behavior::Delete]),
                    lock_delay_ms: *rng.pick(&[0, 1, 300]),
                    description: Bytes::new(),
                };
                KeyspaceWrite::GrantSession { session, ttl_ms: *rng.pick(&[200, 1_000, 3_000]) }
            }
            Stage::Acquire => contender.put(Guard::Always, Locking::Acquire(contender.session)),
            Stage::Renew(_) => KeyspaceWrite::Renew { ids: vec![contender.session] },
            Stage::Release => contender.put(Guard::HeldBy(contender.session), Locking::Release),
            Stage::Destroy => KeyspaceWrite::Revoke { id: contender.session },
        };
        Some(write_to(
            BucketName::new("lock-sessions").expect("a good name"),
            Write::Keyspace(write).checked().expect("a valid write"),
        ))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let Contender { stage, session, keys } = self.contenders[client];
        let answer = within_plan(answer);
        let reply = match answer {
            Answer::Reply(reply) => Some(reply.clone()),
            Answer::Refused | Answer::Unknown if matches!(stage, Stage::Create | Stage::Renew(_)) => return Ok(()),
            Answer::Refused | Answer::Unknown => None,
            Answer::Error(error) if Refusal::of(error).is_some() => None,
            _ => return Err(unexpected_reply(stage, answer)),
        };
        let Some(Reply::Keyspace { header, outcome, .. }) = reply else {
            self.contenders[client].stage = Stage::Grant;
            return Ok(());
        };
        let next = match (stage, outcome) {
            (Stage::Grant, _) => Stage::Acquire,
            (Stage::Acquire, Outcome::Branch(branch)) if branch.succeeded => {
                self.holds.push(Hold { session, keys, versions: header.version..=header.version });
                self.check(&self.holds[self.holds.len() - 1])?;
                Stage::Renew(self.holds.len() - 1)
            }
            (Stage::Acquire, _) => *self.rng.pick(&[Stage::Acquire, Stage::Acquire, Stage::Destroy]),
            (Stage::Renew(at), Outcome::Leases { leases, .. }) if leases[0].exists() => {
                self.holds[at].versions = *self.holds[at].versions.start()..=header.version;
                self.check(&self.holds[at])?;
                *self.rng.pick(&[stage, stage, Stage::Release, Stage::Destroy, Stage::Grant])
            }
            _ => Stage::Grant,
        };
        self.contenders[client].stage = next;
        Ok(())
    }
}
