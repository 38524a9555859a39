//! A workload that creates and revokes identities. There must always be an administrator with a
//! token that does not expire, so that somebody can administer the cluster.

use drey_core::name::BucketName;
use drey_core::operation::Write;
use drey_core::operation::{Command, Operation, Reply};
use drey_core::system::access::{AccessChange, Role};
use drey_core::system::{Identity, Members, SystemWrite};

use super::programs::within_plan;
use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::Violation;
use crate::drills::Drill;
use crate::plan::Plan;
use crate::rng::Rng;

/// The invariant that somebody can administer the cluster.
const INVARIANT: &str = "somebody can administer the cluster";
/// The invariant about single identities.
const REGISTERED: &str = "an identity exists from its creation until it is revoked";
const NAMES: &[&str] = &["ada", "ben", "cleo"];
/// A client sends a request in one of this many turns, on average.
const EVERY: u64 = 20;

/// The workload.
pub struct Identities {
    rng: Rng,
    /// The request of each client: the identity, and whether it is created or revoked.
    asked: Vec<Option<(Identity, bool)>>,
    /// Whether it also adds roles, after which the group stores each identity in its own record.
    adds_roles: bool,
    roles: u64,
}

impl Identities {
    /// Creates the workload.
    pub fn new(plan: &Plan) -> Identities {
        Identities {
            rng: Rng::stream(plan.seed, "registrars", 0),
            asked: vec![None; plan.workloads.identities],
            // That drill reaches a limit which ends with the first role.
            adds_roles: plan.older == 0
                && plan.drill != Some(Drill::ManyIdentities)
                && Rng::stream(plan.seed, "roles", 0).chance(500),
            roles: 0,
        }
    }

    fn draw(&mut self) -> Identity {
        let name = (*self.rng.pick(NAMES)).to_owned();
        Identity {
            name,
            token: self.rng.chance(700).then(|| [self.rng.below(255) as u8; 32]),
            is_admin: self.rng.chance(700),
            grants: Vec::new(),
            created_ms: 1,
            expires_ms: self.rng.chance(400).then_some(u64::MAX),
        }
    }
}

impl Workload for Identities {
    fn next(&mut self, client: usize, _: &Context<'_>) -> Option<Request> {
        if self.rng.below(EVERY) > 0 {
            return None;
        }
        if self.adds_roles && self.rng.chance(200) {
            self.roles += 1;
            let mut change = AccessChange::default();
            change.put(&Default::default(), Role { name: format!("role-{}", self.roles), grants: Vec::new() });
            let write = Write::ChangeAccess(change.into());
            return Some(Request::any(Operation::Write(Command { bucket: BucketName::DEFAULT, id: None, write })));
        }
        let (identity, is_created) = (self.draw(), self.rng.chance(500));
        let write = match is_created {
            true => SystemWrite::CreateIdentity { identity: identity.clone(), only_first: false },
            false => SystemWrite::RevokeIdentity { name: identity.name.clone() },
        };
        self.asked[client] = Some((identity, is_created));
        Some(Request::any(Operation::Write(Command::system(write))))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        let Some((identity, is_created)) = self.asked[client].take() else {
            return match within_plan(answer) {
                Answer::Refused | Answer::Unknown | Answer::Reply(Reply::Put { .. }) if self.adds_roles => Ok(()),
                answer => Err(unexpected_reply("a role", answer)),
            };
        };
        match answer {
            Answer::Refused | Answer::Unknown => Ok(()),
            Answer::Reply(Reply::Members { members, .. }) => {
                // With several clients, others may have changed it meanwhile.
                let found = members.identities().get(&identity.name);
                let is_right = if is_created { found == Some(&identity) } else { found.is_none() };
                if self.asked.len() == 1 && !is_right {
                    let seen = format!("{identity:?}, created: {is_created}, is {found:?}");
                    return Err(Violation::new(REGISTERED, seen));
                }
                check_administrator(members)
            }
            answer => Err(unexpected_reply(identity, answer)),
        }
    }
}

fn check_administrator(members: &Members) -> Result<(), Violation> {
    let identities = members.identities();
    let is_lasting = |one: &Identity| one.is_admin && one.token.is_some() && one.expires_ms.is_none();
    if identities.is_empty() || identities.iter().any(is_lasting) {
        return Ok(());
    }
    Err(Violation::new(INVARIANT, format!("{:?}", identities.iter().collect::<Vec<_>>())))
}
