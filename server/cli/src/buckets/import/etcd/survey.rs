//! What an etcd has, and what of it would not arrive: the result of `--dry-run`.

use drey_etcd_api::{AuthStatusResponse, EmptyRequest, LeaseLeasesResponse};
use drey_service::text::numbers::format_quantity;
use serde::Serialize;

use super::copy::{Copy, Stopped};
use super::source::ALL;
use super::target;
use crate::buckets::import::Losses;
use crate::{Context, Exit, Failure};

pub(super) const HAS_USERS: &str = "users and roles are not copied: `drey import --users etcd://HOST` does that";

#[derive(Default, Serialize)]
pub(super) struct Survey {
    pub keys: u64,
    pub leases: u64,
    /// The revisions that can be read after the import.
    pub first_revision: i64,
    pub revision: i64,
    pub notes: Vec<String>,
    pub left_out: Losses,
    pub dry_run: bool,
}

impl Survey {
    pub(super) async fn of_running(copy: &Copy<'_>) -> Result<Survey, Stopped> {
        let source = copy.source;
        let revision = source.connect().await?.revision;
        let mut survey =
            Survey { revision, first_revision: copy.oldest_revision(revision).await?, ..Survey::default() };
        let mut next = Some(ALL);
        while let Some(start) = next {
            let keys;
            (keys, next) = source.page(revision, start).await?;
            survey.keys += keys.len() as u64;
            keys.iter().for_each(|key| target::check(key, &mut survey.left_out));
        }
        let listed: LeaseLeasesResponse = source.call("/etcdserverpb.Lease/LeaseLeases", EmptyRequest {}).await?;
        survey.leases = listed.leases.len() as u64;
        let status = source.call("/etcdserverpb.Auth/AuthStatus", EmptyRequest {}).await;
        if status.is_ok_and(|status: AuthStatusResponse| status.enabled) {
            survey.notes.push(HAS_USERS.to_owned());
        }
        Ok(survey)
    }

    pub(super) fn print(mut self, context: &mut Context) -> Result<(), Failure> {
        self.dry_run = true;
        let output = &mut context.output;
        if output.is_json() {
            output.json(&self)?;
        } else {
            let (keys, leases) = (format_quantity(self.keys, "key"), format_quantity(self.leases, "lease"));
            output.line(&format!("checked {keys} and {leases}, and imported nothing"))?;
            output.line(&format!("  read: revisions {} to {}", self.first_revision, self.revision))?;
            self.notes.iter().try_for_each(|note| output.line(&format!("  note: {note}")))?;
            self.left_out.lines().try_for_each(|line| output.line(&format!("  left out: {line}")))?;
        }
        self.check()
    }

    /// A keyspace has each revision whole, so no option leaves a key out.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let Some(first) = self.left_out.lines().next() else { return Ok(()) };
        let why = format!("keys that drey cannot hold: {}; the first is {first}", self.left_out.count());
        Err(Failure::new(Exit::Refused, "cannot import this etcd", why, "delete these keys in etcd, and compact it"))
    }
}
