//! Clients that send writes of every kind, on few buckets and keys. They check nothing themselves, because the
//! [judges](crate::checkers::judges) compare each entry with the reference model.

use drey_core::GroupId;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Write};
use drey_core::placement::{SYSTEM_GROUP, group_of};
use drey_core::system::SystemWrite;
use drey_core::unfinished_buckets::unfinished_names;
use drey_model::Tally;

use super::{Answer, Context, ReplyOrigin, Request, Workload};
use crate::checkers::Violation;
use crate::checkers::judges::Judges;
use crate::plan::Plan;
use crate::rng::Rng;

pub(super) const CLIENTS: usize = 4;
/// The average time between two writes. Other workloads need their share of a run's operations.
const PAUSE_MS: u64 = 50;
/// Writes to the system group, per mille.
const OF_SYSTEM: u32 = 200;
/// Writes that aim at an outcome which has been rare in their run, per mille.
const RARE: u32 = 400;

pub(super) struct RandomWrites {
    rng: Rng,
    sent: u64,
    group: GroupId,
    names: Vec<BucketName>,
    aimed: Tally,
    /// Whether nothing else in this run relies on the users and roles.
    changes_access: bool,
    /// After the faults, the writes that drop its buckets, the next one last. An abandoned restore leaves keys that
    /// never expire, and an abandoned import keys without their leases. The final audit would report those.
    cleanup: Option<Vec<Command>>,
    /// Whether the first client waits for the reply to such a write.
    is_cleaning: bool,
}

impl RandomWrites {
    pub(super) fn new(plan: &Plan) -> RandomWrites {
        let mut rng = Rng::stream(plan.seed, "random writes", 0);
        let group = GroupId(rng.between(1, plan.groups.into()) as u32);
        let all = (0..).filter_map(|number| BucketName::new(bucket_name(number)).ok());
        let mut names: Vec<BucketName> = all.filter(|name| group_of(name, plan.groups) == group).take(2).collect();
        names.extend(unfinished_names(&names[0], plan.groups).next());
        let changes_access = plan.workloads.identities == 0 && plan.drill.is_none();
        RandomWrites {
            rng,
            sent: 0,
            group,
            names,
            aimed: Tally::default(),
            changes_access,
            cleanup: None,
            is_cleaning: false,
        }
    }
}

/// Returns the name of one of its buckets. The names of unfinished copies begin in the same way.
pub(crate) fn bucket_name(suffix: impl std::fmt::Display) -> String {
    format!("random-{suffix}")
}

/// The operator of a run changes the members and the backup, together with the real machines. No machine has
/// the highest id.
fn is_of_operator(command: &Command) -> bool {
    match &command.write {
        Write::System(SystemWrite::Leave { member }) => member.0 != u64::MAX,
        Write::System(write) => {
            !matches!(write, SystemWrite::CreateIdentity { .. } | SystemWrite::RevokeIdentity { .. })
        }
        Write::SetBackup { .. } | Write::ChangeBackup(_) | Write::ChangeRegions(_) | Write::OpenSession => true,
        _ => false,
    }
}

impl Workload for RandomWrites {
    fn next(&mut self, _: usize, _: &Context<'_>) -> Option<Request> {
        None
    }

    fn next_with_judges(&mut self, client: usize, context: &Context<'_>, judges: &Judges) -> Option<Request> {
        if let Some(cleanup) = &self.cleanup {
            let command = cleanup.last().filter(|_| client == 0)?;
            self.is_cleaning = true;
            return Some(Request::any(Operation::Write(command.clone())));
        }
        // The writes of each second come in a burst, so that they share entries.
        if self.sent >= context.ms / 1_000 * (1_000 / PAUSE_MS) {
            return None;
        }
        self.sent += 1;
        let group = if self.changes_access && self.rng.chance(OF_SYSTEM) { SYSTEM_GROUP } else { self.group };
        let judge = judges.of(group)?;
        let command = match self.rng.chance(RARE) {
            true => judge.draw_rare_write(self.rng.next_u64(), &self.names, &mut self.aimed),
            false => judge.draw_write(self.rng.next_u64(), &self.names),
        };
        (group != SYSTEM_GROUP || !is_of_operator(&command)).then(|| Request::any(Operation::Write(command)))
    }

    fn is_hurried(&self, _: usize) -> bool {
        true
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        _: ReplyOrigin,
        _: &Context<'_>,
    ) -> Result<(), Violation> {
        if client == 0 && std::mem::take(&mut self.is_cleaning) {
            match (answer, &mut self.cleanup) {
                (Answer::Reply(_) | Answer::Error(_), Some(cleanup)) => drop(cleanup.pop()),
                // A late write may have protected the bucket again.
                _ => self.wind_down(),
            }
        }
        Ok(())
    }

    fn wind_down(&mut self) {
        let writes = [Write::DropBucket { created_version: None }, Write::Protect { is_protected: false }];
        let of_bucket =
            |name: &BucketName| writes.clone().map(|write| Command { bucket: name.clone(), id: None, write });
        self.cleanup = Some(self.names.iter().flat_map(of_bucket).collect());
    }

    fn unserved(&self) -> Option<String> {
        self.cleanup.as_ref()?.last().map(|command| format!("the random writes end with {command:?}"))
    }
}
