//! When each credential was last used. A use must cost no write to the log, so each node keeps its own times, in
//! `last-uses.json`, and a list merges those of all members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, Bytes};

use crate::NodeHandle;
use crate::files::identity::json_file;

const FILE: &str = "last-uses.json";
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// The file is written again once one of its times is so far behind.
const SAVED_LAG_MS_MAX: u64 = 60_000;
/// Asks a member for its times. No protobuf message begins like this, so an earlier version answers with nothing.
pub(crate) const QUESTION: &[u8] = b"\0last uses";

/// The times by the ids of secrets. That of a user's certificates is under the number of its owner.
pub type UseTimes = BTreeMap<u64, u64>;

/// The times of one node.
#[derive(Debug, Default)]
pub struct LastUses(Mutex<BTreeMap<u64, Arc<AtomicU64>>>);

impl LastUses {
    /// Returns those of a node.
    pub fn of(node: &NodeHandle) -> &LastUses {
        &node.shared.trust.last_uses
    }

    /// Returns the place for the time of a credential.
    pub fn place(&self, id: u64) -> Arc<AtomicU64> {
        Arc::clone(self.locked().entry(id).or_default())
    }

    /// Returns the times of the credentials that were used.
    pub fn times(&self) -> UseTimes {
        self.locked().iter().map(|(id, time)| (*id, time.load(Relaxed))).filter(|(_, at_ms)| *at_ms > 0).collect()
    }

    /// Returns the latest times of all members in reach.
    pub async fn of_cluster(node: &NodeHandle) -> UseTimes {
        LastUses::of_members(node).await.0
    }

    /// Like [`LastUses::of_cluster`]. Also returns whether all members have answered.
    pub async fn of_members(node: &NodeHandle) -> (UseTimes, bool) {
        let mut all = LastUses::of(node).times();
        let answers = node.ask_members(|| QUESTION.into()).await.unwrap_or_default();
        let is_complete = answers.len() + 1 >= node.shared.roster.members().iter().count();
        for mut answer in answers {
            while let Ok(id) = answer.try_get_u64()
                && let Ok(at_ms) = answer.try_get_u64()
            {
                all.entry(id).and_modify(|known_ms| *known_ms = at_ms.max(*known_ms)).or_insert(at_ms);
            }
        }
        (all, is_complete)
    }

    /// Loads the file of a node, and keeps it current while `wait` returns true.
    pub fn keep_saved(node: &NodeHandle, wait: impl Fn(Duration) -> bool) {
        let uses = LastUses::of(node);
        let path = node.shared.directories.as_ref().map(|directories| directories.data.join(FILE));
        let mut saved: UseTimes = path.as_ref().and_then(|path| json_file::load(path).ok()?).unwrap_or_default();
        saved.iter().for_each(|(id, at_ms)| _ = uses.place(*id).fetch_max(*at_ms, Relaxed));
        while wait(SAVE_EVERY) {
            let is_saved =
                |(id, at_ms): (&u64, &u64)| saved.get(id).is_some_and(|it| at_ms.abs_diff(*it) < SAVED_LAG_MS_MAX);
            if !uses.times().iter().all(is_saved) {
                uses.forget_removed(node);
                saved = uses.times();
                if let Some(Err(error)) = path.as_ref().map(|path| json_file::save(path, &saved)) {
                    tracing::debug!(%error, "cannot save when the tokens were last used");
                }
            }
        }
    }

    fn forget_removed(&self, node: &NodeHandle) {
        let members = node.shared.roster.members();
        let users = members.identities().users();
        let ids: BTreeSet<u64> =
            users.flat_map(|user| user.secrets.iter().map(|secret| secret.id()).chain([user.owner.number()])).collect();
        self.locked().retain(|id, time| ids.contains(id) || Arc::strong_count(time) > 1);
    }

    pub(crate) fn answer(&self) -> Bytes {
        self.times().into_iter().flat_map(<[u64; 2]>::from).flat_map(u64::to_be_bytes).collect()
    }

    fn locked(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<AtomicU64>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
