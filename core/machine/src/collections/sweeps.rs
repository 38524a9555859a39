//! Removes the expired fields of hashes, in bounded steps.
//!
//! A hash whose fields expire has an entry in the expiry index for the first of them. A sweep gives the
//! hash a new version, so a round that has read it would lose. Therefore sweeps follow the commands of their
//! entry, and wait while the leader has a fence.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_types::Version;
use drey_types::collection::Collection;
use drey_types::collection::field_expiry::{Allowance, Clock};
use drey_types::error::failure::Failure;
use drey_types::format::FORMAT_WITH_FORKS;
use drey_types::name::Key;
use drey_types::store::StoreError;

use crate::applier::{Applier, TargetBucket};
use crate::choices::{self, Choice};

/// A sweep that must wait is due again after this time. Its stamps also let reads see further fields expire.
const PAUSE_MS: u64 = 10;
/// An entry's sweeps end after the field that reaches this size.
const SWEPT_BYTES_MAX: usize = 1 << 20;
/// A small field can be in the page of a large one. So a share of the large pages counts, too.
const PAGE_COST_DIVISOR: usize = 4;

/// The hashes whose entries were taken from the expiry index, with the data versions of their buckets.
pub(crate) type DueHashes = BTreeSet<(Version, Bytes)>;

impl Applier<'_> {
    /// Removes at most so many fields.
    pub(crate) fn sweep_hashes(&mut self, hashes: DueHashes, fields: usize) -> Result<(), StoreError> {
        let mut allowance = Allowance { fields, bytes: SWEPT_BYTES_MAX };
        for (data_version, key) in hashes {
            let Some(name) = self.machine.name_of(data_version) else { continue };
            let Ok(target) = self.target(&name) else { continue };
            if allowance.is_used_up() {
                self.add_sweep(&target, &key, Some(self.machine.clock_ms().saturating_add(PAUSE_MS)));
            } else {
                // It is refused if a command has replaced the hash.
                _ = Failure::split(self.sweep_hash(&target, &Key::unchecked(key), &mut allowance))?;
            }
        }
        Ok(())
    }

    fn sweep_hash(&mut self, target: &TargetBucket, key: &Key, allowance: &mut Allowance) -> Result<(), Failure> {
        let (mut opened, clock_ms) = (self.open(target, key, None, self.next_version())?, self.machine.clock_ms());
        if opened.head.sweep_ms.is_none_or(|sweep_ms| sweep_ms > clock_ms) {
            return Ok(());
        }
        self.page_bytes = 0;
        let counts_pages = self.format >= FORMAT_WITH_FORKS;
        let mut hash = Collection::open(opened.head, self.pages(target.data_version));
        (hash.edit_bytes_max, hash.clock) = (usize::MAX, Clock::at(clock_ms));
        hash.sweep(allowance, |pages| if counts_pages { pages.take_large_bytes() / PAGE_COST_DIVISOR } else { 0 })?;
        hash.head.plan_sweep(&hash.pages)?;
        (opened.head, opened.unused) = (hash.head, hash.unused);
        choices::note(|| Choice::FieldsExpired(target.name.clone(), key.as_bytes().clone(), opened.head.len()));
        self.note_event(target, &opened, "hexpired".into())?;
        Ok(self.close(target, [opened])?)
    }

    /// Follows [`Applier::store_value`], which removes the entry of a key's former expiry at the same time.
    pub(crate) fn add_sweep(&mut self, target: &TargetBucket, key: &[u8], sweep_ms: Option<u64>) {
        if let Some(sweep_ms) = sweep_ms {
            let entry = self.machine.generation().expiries(target.data_version).key(sweep_ms, key);
            self.put_record(entry, Some(Bytes::new()));
            self.machine.due.add(target.data_version, sweep_ms);
        }
    }

    /// Precedes [`Applier::store_value`]. The entry stays if the key itself expires at that time.
    pub(super) fn remove_sweep(
        &mut self,
        target: &TargetBucket,
        store_key: &[u8],
        sweep_ms: Option<u64>,
        expiry_ms: Option<u64>,
    ) {
        if let Some(sweep_ms) = sweep_ms.filter(|_| sweep_ms != expiry_ms) {
            let index = self.machine.generation().expiries(target.data_version);
            self.put_record(index.key(sweep_ms, &store_key[target.data.len()..]), None);
        }
    }
}
