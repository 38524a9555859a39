//! Scans data together with changes that it does not contain yet.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Read, StoreError};

/// Like [`Read::scan`], but as if `changes` had been written to `below`. They must be within the
/// range, in the order of the scan. A change without a value removes its key.
pub fn scan_with_changes<'a>(
    below: &(impl Read + ?Sized),
    changes: impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)>,
    (start, end): (&[u8], &[u8]),
    reverse: bool,
    visit: &mut dyn FnMut(Bytes, Bytes) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let mut changes = changes.peekable();
    let mut visit_up_to = |stored: Bytes, value| {
        let is_due = |(key, _): &(&[u8], _)| if reverse { **key >= *stored } else { **key <= *stored };
        while let Some((key, change)) = changes.next_if(is_due) {
            if let Some(value) = change {
                visit(Bytes::copy_from_slice(key), value.clone())?;
            }
            if *key == *stored {
                return ControlFlow::Continue(());
            }
        }
        visit(stored, value)
    };
    let mut flow = ControlFlow::Continue(());
    below.scan(start, end, reverse, &mut |stored, value| {
        flow = visit_up_to(stored, value);
        flow
    })?;
    if flow.is_continue() {
        let mut added = changes.filter_map(|(key, change)| Some((key, change.clone()?)));
        let _ = added.try_for_each(|(key, value)| visit(Bytes::copy_from_slice(key), value));
    }
    Ok(())
}
