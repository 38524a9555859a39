//! The setting of the continuous backup. It only changes after the members have tried the place.

use std::sync::Arc;

use drey_backup::{ObjectError, Place, Probe, PublicKeys};
use drey_client::proto::{CheckBackupPlaceRequest, RecordVerificationRequest, SetBackupRequest, SetBackupResponse};
use drey_core::format::FORMAT_WITH_BOUNDS;
use drey_core::name::BucketName;
use drey_core::operation::{Command, Operation, Write};
use drey_core::printable::printable;
use drey_core::system::{BackupChange, BackupSetting};
use drey_core::{Error, NodeId};
use drey_node::calls::buckets::join_all;
use drey_node::calls::requests::{FromReply, MembersReply};
use drey_node::node::program_state::state_of;
use drey_node::{NodeHandle, runtime};
use tokio::sync::Semaphore;

use crate::access::changes::LAG_MAX;
use crate::large_json::on_own_thread;
use crate::members::Administration;

const KEEP_DEFAULT_MS: u64 = 7 * 24 * 3_600_000;
const FAILURE_CHARS_MAX: usize = 300;

/// The places for a node's checks of backup destinations. Each has a thread, which waits for as long as the store
/// hangs.
struct Tries(Arc<Semaphore>);

impl Default for Tries {
    fn default() -> Tries {
        Tries(Arc::new(Semaphore::new(8)))
    }
}

impl Administration<'_> {
    pub async fn set_backup(&self, request: SetBackupRequest) -> Result<SetBackupResponse, Error> {
        let SetBackupRequest { place, keep_ms, encrypt_to, unencrypted, interval_ms } = request;
        if unencrypted && !encrypt_to.is_empty() {
            return Err(Error::invalid("an unencrypted backup has no keys"));
        }
        let place = (!place.is_empty()).then(|| parse_place(&place)).transpose()?;
        // An option that is left out must neither end the encryption nor shorten the backup.
        let members = self.current_members().await?;
        let before = members.last_backup();
        let recipients = match before {
            Some(before) if encrypt_to.is_empty() && !unencrypted => before.recipients.clone(),
            _ => PublicKeys::parse(&encrypt_to).map_err(Error::invalid)?.to_texts(),
        };
        let setting = BackupSetting {
            place: place.as_ref().map(Place::to_string).unwrap_or_default(),
            keep_ms: keep_ms.or(before.map(|before| before.keep_ms)).unwrap_or(KEEP_DEFAULT_MS),
            recipients,
            since_ms: runtime::now().wall_ms,
        };
        setting.validate()?;
        let interval_ms = interval_ms.unwrap_or(members.backup_state().interval_ms);
        let interval = BackupChange::IntervalMs(interval_ms);
        interval.validate()?;
        let unchecked = match place {
            Some(place) => self.try_place(place, |_| true).await,
            None => Ok(Vec::new()),
        };
        let unchecked = unchecked.or_else(|error| self.audit(&format!("back up to {}", setting.place), Err(error)))?;
        if interval_ms != members.backup_state().interval_ms {
            self.store(Write::ChangeBackup(Box::new(interval))).await?;
        }
        let ends = members.backup().is_some_and(|former| former.place != setting.place);
        let response = SetBackupResponse {
            unchecked,
            keep_ms: setting.keep_ms,
            encrypt_to: setting.recipients.clone(),
            interval_ms,
            is_former_incomplete: ends && self.flush_backup().await != Ok(true),
        };
        self.store(Write::SetBackup { setting: Box::new(setting) }).await.map(|()| response)
    }

    /// Returns whether the backup has all acknowledged writes.
    pub async fn flush_backup(&self) -> Result<bool, Error> {
        let node = self.call().backend().node().clone();
        if self.current_members().await?.backup().is_none() {
            return Err(Error::Refused("the cluster has no continuous backup".to_owned()));
        }
        try_store(node, |node| Ok(drey_backup::flush(node))).await
    }

    pub async fn record_verification(&self, request: RecordVerificationRequest) -> Result<(), Error> {
        let RecordVerificationRequest { place, fork, failure } = request;
        let destination = self.current_members().await?.backup_destination();
        let Some(destination) = destination.filter(|own| own.setting.place == place && own.fork == fork) else {
            return Err(Error::Refused("this is not the backup that the cluster writes".to_owned()));
        };
        let verified = BackupChange::Verified {
            destination: destination.hash(),
            at_ms: runtime::now().wall_ms,
            failure: (!failure.is_empty()).then(|| printable(&failure, FAILURE_CHARS_MAX).to_string()),
        };
        self.store(Write::ChangeBackup(Box::new(verified))).await
    }

    pub async fn check_backup_place(&self, request: CheckBackupPlaceRequest) -> Result<(), Error> {
        let (node, place) = (self.call().backend().node().clone(), parse_place(&request.place)?);
        try_store(node, move |node| Probe::check(node, &place, request.probe)).await
    }

    /// Fails unless the members that are wanted can use the place of a backup.
    pub(crate) async fn try_place_at(&self, place: &str, is_wanted: impl Fn(NodeId) -> bool) -> Result<(), Error> {
        self.try_place(parse_place(place)?, is_wanted).await.map(drop)
    }

    /// Lets the members that are wanted try a place. Returns the names of those that could not be asked.
    async fn try_place(&self, place: Place, is_wanted: impl Fn(NodeId) -> bool) -> Result<Vec<String>, Error> {
        let (node, status) = (self.call().backend().node().clone(), crate::status::status(self.call()).await?);
        if status.format < FORMAT_WITH_BOUNDS {
            let why =
                "a member has an older version, or was never reached: try again when all are upgraded and running";
            return Err(Error::NotReady(why.to_owned()));
        }
        let wanted = status.members.iter().filter(|member| is_wanted(member.id));
        let (reachable, unchecked): (Vec<_>, Vec<_>) = wanted.partition(|it| status.is_reachable(it.id));
        let unchecked: Vec<String> = unchecked.into_iter().map(|member| member.name.clone()).collect();
        if matches!(place, Place::Directory(_)) && !unchecked.is_empty() {
            let names = unchecked.join(", ");
            return Err(Error::Refused(format!("all members must see the directory, but cannot be asked: {names}")));
        }
        let text = place.to_string();
        let probe = try_store(node, move |node| Probe::write(node, &place)).await?;
        let check = async |name: &str| {
            let request = CheckBackupPlaceRequest { place: text.clone(), probe: probe.number };
            match self.call().other_member(name)? {
                Some(other) => other.ask(|client| async move { client.check_backup_place(request).await }).await,
                None => self.check_backup_place(request).await,
            }
        };
        let checked = join_all(reachable.iter().map(|member| Box::pin(check(&member.name)))).await;
        on_own_thread(move || drop(probe)).await;
        // Whatever a member has answered, nothing was changed.
        let refused = |error: Error| Error::Refused(error.to_string());
        checked.into_iter().collect::<Result<(), Error>>().map(|()| unchecked).map_err(refused)
    }

    async fn store(&self, write: Write) -> Result<(), Error> {
        let command = Command { bucket: BucketName::DEFAULT, id: None, write };
        let action = command.to_string();
        let reply = self.audit(&action, self.call().ask(Operation::Write(command)).await)?;
        self.wait_until_known(MembersReply::from_reply(reply)?.members.changes(), LAG_MAX).await;
        Ok(())
    }
}

fn parse_place(text: &str) -> Result<Place, Error> {
    match Place::parse(text).map_err(Error::invalid)? {
        Place::Directory(_) if !Place::is_url(text) && !text.starts_with('/') => {
            Err(Error::invalid("the path of the directory must be absolute"))
        }
        place => Ok(place),
    }
}

async fn try_store<T: Send + 'static>(
    node: NodeHandle,
    work: impl FnOnce(&NodeHandle) -> Result<T, ObjectError> + Send + 'static,
) -> Result<T, Error> {
    let busy = |_| Error::Refused("earlier checks of a backup destination have not finished".to_owned());
    let permit = Arc::clone(&state_of::<Tries>(&node).0).try_acquire_owned().map_err(busy)?;
    let tried = on_own_thread(move || (work(&node), permit)).await;
    tried.0.map_err(|error| Error::Refused(error.to_string()))
}
