//! Hides the past that drey keeps although no operator has asked for it: the default history of a bucket of Consul's
//! API, and the latest changes of a bucket without history.
//!
//! Only a caller that may administer the bucket reads an earlier state of it. The watch of any other caller must be
//! able to continue after a failure, so it can begin at any change since the caller has had its present rights. The
//! caller could have read each of those values when it was current.

use drey_core::name::BucketName;
use drey_core::operation::bucket_state::BucketState;
use drey_core::operation::{Moment, Operation, ReadMode, ReadOp};
use drey_core::system::Permission;
use drey_core::{Error, Version};
use drey_node::calls::requests::{self, Request, routed};

use super::rights::Rights;
use crate::{Call, audit};

impl Call {
    /// Returns the time from which on the caller may see the changes of a bucket, unless it may see all of them. The
    /// latest changes in memory may be those of an earlier bucket with that name, so `admin` for it is not enough.
    pub(crate) fn sees_changes_since_ms(&self, bucket: &BucketName) -> Result<Option<u64>, Error> {
        let rules = self.backend().access();
        if rules.is_open() {
            return Ok(None);
        }
        match self.caller().rights(&rules) {
            Rights::Identity(identity) => {
                // A caller without any grant for the bucket fails at the read itself.
                let is_limited = identity.privileges.uses(bucket.as_str()) && !identity.user().is_admin;
                Ok(is_limited.then(|| rules.identities().granted_ms(identity.user()).max(identity.issued_ms)))
            }
            Rights::All | Rights::Buckets => Ok(None),
            Rights::Status | Rights::None(_) => self.caller().may_use_buckets(&rules).map(|()| None),
        }
    }

    /// Like [`Call::sees_changes_since_ms`], for the default history of a bucket.
    fn sees_history_since_ms(&self, bucket: &BucketName) -> Result<Option<u64>, Error> {
        let administers = self.privileges().is_some_and(|it| it.may(Permission::Admin, bucket.as_str()));
        if administers { Ok(None) } else { self.sees_changes_since_ms(bucket) }
    }

    /// Fails if a moment is a past state that the caller may not read. None means any past state.
    pub async fn may_read_state(&self, mode: ReadMode, bucket: &BucketName, at: Option<Moment>) -> Result<(), Error> {
        if at == Some(Moment::Now) || self.sees_history_since_ms(bucket)?.is_none() {
            return Ok(());
        }
        let Some(current) = Box::pin(self.version_of_default_history(mode, bucket)).await? else { return Ok(()) };
        // A later version fails as one of the future.
        if matches!(at, Some(Moment::Version(version)) if version >= current) {
            return Ok(());
        }
        let refusal = Error::PermissionDenied(format!(
            "nobody has chosen to keep the history of bucket {bucket}, so its past needs the grant `{bucket}:admin`. \
             After `drey history {bucket} --keep 1d`, all its readers can read it"
        ));
        audit::denied(self.caller(), &self.backend().access(), "read the past", &refusal);
        Err(refusal)
    }

    /// Like [`Call::may_read_state`], for the reads of single keys.
    pub(crate) async fn may_read_past_of(&self, operation: &Operation) -> Result<(), Error> {
        match operation {
            Operation::Read(_, mode, ReadOp::GetAt { bucket, keys, at, .. }) if !keys.is_empty() => {
                self.may_read_state(*mode, bucket, Some(*at)).await
            }
            Operation::Read(_, mode, ReadOp::KeyHistory { bucket, .. }) => {
                self.may_read_state(*mode, bucket, None).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the first version from which the caller may watch the history of a bucket, if `from` lies before it.
    pub(crate) async fn first_watchable(&self, bucket: &BucketName, from: Version) -> Result<Option<Version>, Error> {
        let Some(since_ms) = self.sees_history_since_ms(bucket)? else { return Ok(None) };
        let current = match Box::pin(self.version_of_default_history(ReadMode::Local, bucket)).await? {
            Some(current) if from <= current => current,
            Some(_) | None => return Ok(None),
        };
        let state = requests::GetAt { bucket: bucket.clone(), keys: Vec::new(), at: Moment::TimeMs(since_ms) };
        let last_hidden = match Box::pin(self.read_for_check(ReadMode::Linearizable, state)).await {
            Ok(found) => found.version,
            Err(error) => match error.plain() {
                Error::Compacted(_) => return Ok(None),
                plain if plain.code() == "future_version" => current,
                _ => return Err(error),
            },
        };
        Ok((from <= last_hidden).then(|| last_hidden.next()))
    }

    /// Returns the current version of a bucket, if it has a history that no operator has chosen.
    async fn version_of_default_history(&self, mode: ReadMode, bucket: &BucketName) -> Result<Option<Version>, Error> {
        let state_at = async |mode| {
            let states = requests::States { bucket: bucket.clone(), is_of_group: false };
            Ok::<_, Error>(self.read_for_check(mode, states).await?.pop())
        };
        let mut state = state_at(mode).await?;
        let is_chosen = state.as_ref().is_some_and(|state| state.history.is_some() && !state.history_yields);
        if mode == ReadMode::Local && !is_chosen {
            // A replica that is catching up would take the past for the present, or for the future.
            state = state_at(ReadMode::Linearizable).await?;
        }
        Ok(match state {
            Some(BucketState { history: Some(history), history_yields: true, .. }) => Some(history.version),
            Some(_) | None => None,
        })
    }

    /// Makes a read whose reply the caller does not get, so that it needs no permission.
    async fn read_for_check<R: Request<Operation = ReadOp>>(&self, mode: ReadMode, read: R) -> Result<R::Reply, Error> {
        let ask = |read| self.backend().request(self.client().id(), routed(self.groups(), mode, read), self.left_ms());
        read.send(ask).await
    }
}
