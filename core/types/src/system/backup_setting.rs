//! Where a cluster backs itself up. It has no secrets: each node brings its own credentials.

use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{Codec, codec};
use crate::error::Error;
use crate::system::Members;

const PLACE_BYTES_MAX: usize = 768;
const RECIPIENTS_MAX: usize = 16;
const RECIPIENT_BYTES_MAX: usize = 128;
const KEEP_MS_MIN: u64 = 1_000;

/// What `drey backup to` has asked for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackupSetting {
    /// A URL, or the path of a directory. Empty: the backup has ended, and the rest is for the next one.
    pub place: String,
    /// How far back a restore can reach.
    pub keep_ms: u64,
    /// The public keys that objects are encrypted to. Without any, they are not.
    pub recipients: Vec<String>,
    /// When it was set, in milliseconds since 1970.
    pub since_ms: u64,
}

codec! { struct BackupSetting { place, keep_ms, recipients, since_ms } }

impl BackupSetting {
    /// Checks the limits.
    pub fn validate(&self) -> Result<(), Error> {
        let why = if self.place.len() > PLACE_BYTES_MAX {
            format!("the place of a backup has {PLACE_BYTES_MAX} bytes at most")
        } else if self.keep_ms < KEEP_MS_MIN {
            "a backup is kept for at least a second".to_owned()
        } else if self.recipients.len() > RECIPIENTS_MAX {
            format!("a backup can be encrypted to {RECIPIENTS_MAX} keys at most")
        } else if self.recipients.iter().any(|key| key.len() > RECIPIENT_BYTES_MAX) {
            format!("a public key has {RECIPIENT_BYTES_MAX} bytes at most")
        } else {
            return Ok(());
        };
        Err(Error::invalid(why))
    }

    /// Returns a number that identifies the place.
    pub fn place_hash(&self) -> u64 {
        xxh3_64(self.place.as_bytes())
    }

    pub fn keys_hash(&self) -> u64 {
        xxh3_64(&self.recipients.to_bytes())
    }
}

impl Members {
    /// Returns where the cluster backs itself up.
    pub fn backup(&self) -> Option<&BackupSetting> {
        self.last_backup().filter(|setting| !setting.place.is_empty())
    }

    /// Also returns the setting of a backup that has ended.
    pub fn last_backup(&self) -> Option<&BackupSetting> {
        self.backup.as_deref()
    }

    pub fn set_backup(&mut self, setting: &BackupSetting) {
        if self.last_backup().is_some_and(|last| last.place != setting.place) {
            self.backup_state.forget_verifications();
        }
        if self.last_backup() != Some(setting) {
            self.backup = Some(Box::new(setting.clone()));
            self.changes += 1;
        }
    }
}
