//! What a cluster stores about its continuous backup since format 18, in addition to the setting.

use std::fmt;
use std::ops::RangeInclusive;

use crate::codec::codec;
use crate::error::Error;
use crate::system::BackupSetting;
use crate::system::Members;

const INTERVAL_DEFAULT_MS: u64 = 4_000;
const INTERVALS_MS: RangeInclusive<u64> = 1_000..=3_600_000;
const FAILURE_BYTES_MAX: usize = 2_048;

/// The state of a cluster's backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackupState {
    /// How often the leaders ship new writes.
    pub interval_ms: u64,
    /// The fork that the cluster writes. It outlasts a change of the place, so a copy never returns to the
    /// objects of its original.
    pub fork: u32,
    /// When the last successful verification ended, in milliseconds since 1970.
    pub verified_ms: Option<u64>,
    /// Why the last verification has failed.
    pub verification_failure: Option<String>,
}

/// A change of the [`BackupState`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BackupChange {
    /// Sets the interval.
    IntervalMs(u64),
    /// Continues in another fork.
    Fork {
        /// The change has no effect if another member has left this fork already.
        from: u32,
        /// The new fork.
        to: u32,
    },
    /// Records a verification.
    Verified {
        /// The hash of the destination. The change has no effect if the cluster has another one by now.
        destination: u64,
        /// When it ended.
        at_ms: u64,
        /// Why it has failed.
        failure: Option<String>,
    },
}

codec! { struct BackupState { interval_ms, fork, verified_ms, verification_failure } }
codec! {
    enum BackupChange {
        0: IntervalMs(interval_ms),
        1: Fork { from, to },
        2: Verified { destination, at_ms, failure },
    }
}

impl Default for BackupState {
    fn default() -> BackupState {
        BackupState { interval_ms: INTERVAL_DEFAULT_MS, fork: 0, verified_ms: None, verification_failure: None }
    }
}

impl BackupState {
    pub(super) fn forget_verifications(&mut self) {
        self.verified_ms = None;
        self.verification_failure = None;
    }
}

impl BackupChange {
    /// Checks the limits.
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            BackupChange::IntervalMs(interval_ms) if !INTERVALS_MS.contains(interval_ms) => {
                Err(Error::invalid("the interval of a backup must be between a second and an hour"))
            }
            BackupChange::Verified { failure: Some(failure), .. } if failure.len() > FAILURE_BYTES_MAX => {
                Err(Error::invalid(format!("the failure of a verification has {FAILURE_BYTES_MAX} bytes at most")))
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for BackupChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupChange::IntervalMs(interval_ms) => write!(f, "ship the backup every {interval_ms} ms"),
            BackupChange::Fork { to, .. } => write!(f, "continue the backup in fork {to}"),
            BackupChange::Verified { failure: None, .. } => write!(f, "record a verification of the backup"),
            BackupChange::Verified { .. } => write!(f, "record a failed verification of the backup"),
        }
    }
}

impl Members {
    /// Returns the state of the backup.
    pub fn backup_state(&self) -> &BackupState {
        &self.backup_state
    }

    /// Returns where and how the cluster backs itself up.
    pub fn backup_destination(&self) -> Option<Destination> {
        let BackupState { interval_ms, fork, .. } = self.backup_state;
        Some(Destination { setting: self.backup()?.clone(), interval_ms, fork })
    }

    pub fn change_backup(&mut self, change: &BackupChange) {
        let current = self.backup_destination().map(|destination| destination.hash());
        let state = &mut self.backup_state;
        match change {
            BackupChange::IntervalMs(interval_ms) => state.interval_ms = *interval_ms,
            BackupChange::Fork { from, to } if *from == state.fork => {
                state.fork = *to;
                state.forget_verifications();
            }
            BackupChange::Verified { destination, at_ms, failure } if Some(*destination) == current => {
                state.verified_ms = failure.is_none().then_some(*at_ms).or(state.verified_ms);
                state.verification_failure.clone_from(failure);
            }
            BackupChange::Fork { .. } | BackupChange::Verified { .. } => return,
        }
        self.changes += 1;
    }
}

/// Where and how a cluster backs itself up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// What the operator has asked for.
    pub setting: BackupSetting,
    /// How often the leaders ship new writes.
    pub interval_ms: u64,
    /// The fork that the cluster writes.
    pub fork: u32,
}

impl Destination {
    /// Returns a number that identifies the place and the fork.
    pub fn hash(&self) -> u64 {
        self.setting.place_hash().wrapping_add(self.fork.into())
    }
}
