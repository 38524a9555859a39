//! Scans data together with changes that it does not contain yet.

use std::iter::Peekable;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Detail, Outline, Read, StoreError, Visit, VisitOutline};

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
    let mut flow = ControlFlow::Continue(());
    below.scan(start, end, reverse, &mut |key, value| {
        let visit_copy = |key: &[u8], value: &Bytes| visit(Bytes::copy_from_slice(key), value.clone());
        flow = match visit_changes(&mut changes, Some(&key), reverse, visit_copy) {
            ControlFlow::Continue(Stored::Stays) => visit(key, value),
            flow => flow.map_continue(drop),
        };
        flow
    })?;
    if flow.is_continue() {
        let _ =
            visit_changes(&mut changes, None, reverse, |key, value| visit(Bytes::copy_from_slice(key), value.clone()));
    }
    Ok(())
}

/// Like [`scan_with_changes`], for [`Read::scan_borrowed`].
pub fn scan_borrowed_with_changes<'a>(
    below: &(impl Read + ?Sized),
    changes: impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)>,
    (start, end): (&[u8], &[u8]),
    reverse: bool,
    visit: Visit<'_>,
) -> Result<(), StoreError> {
    let mut changes = changes.peekable();
    let mut flow = ControlFlow::Continue(());
    below.scan_borrowed(start, end, reverse, &mut |key, value| {
        flow = match visit_changes(&mut changes, Some(key), reverse, |key, value| visit(key, value)) {
            ControlFlow::Continue(Stored::Stays) => visit(key, value),
            flow => flow.map_continue(drop),
        };
        flow
    })?;
    if flow.is_continue() {
        let _ = visit_changes(&mut changes, None, reverse, |key, value| visit(key, value));
    }
    Ok(())
}

/// Like [`scan_with_changes`], for [`Read::scan_outlines`].
pub fn scan_outlines_with_changes<'a>(
    below: &dyn Read,
    changes: impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)>,
    range: (&[u8], &[u8]),
    reverse: bool,
    visit: VisitOutline<'_>,
) -> Result<(), StoreError> {
    let mut changes = changes.peekable();
    let mut flow = ControlFlow::Continue(());
    Detail::Outlines.scan(below, range, reverse, &mut |key, outline| {
        flow = match visit_changes(&mut changes, Some(key), reverse, |key, value| visit(key, Outline::whole(value))) {
            ControlFlow::Continue(Stored::Stays) => visit(key, outline),
            flow => flow.map_continue(drop),
        };
        flow
    })?;
    if flow.is_continue() {
        let _ = visit_changes(&mut changes, None, reverse, |key, value| visit(key, Outline::whole(value)));
    }
    Ok(())
}

/// What the changes mean for a stored pair.
enum Stored {
    Stays,
    IsChanged,
}

/// Visits the new values up to and including a stored key, or all that are left.
fn visit_changes<'a>(
    changes: &mut Peekable<impl Iterator<Item = (&'a [u8], &'a Option<Bytes>)>>,
    stored: Option<&[u8]>,
    reverse: bool,
    mut visit: impl FnMut(&[u8], &Bytes) -> ControlFlow<()>,
) -> ControlFlow<(), Stored> {
    let is_due =
        |(key, _): &(&[u8], _)| stored.is_none_or(|stored| if reverse { *key >= stored } else { *key <= stored });
    while let Some((key, change)) = changes.next_if(is_due) {
        if let Some(value) = change {
            visit(key, value)?;
        }
        if Some(key) == stored {
            return ControlFlow::Continue(Stored::IsChanged);
        }
    }
    ControlFlow::Continue(Stored::Stays)
}
