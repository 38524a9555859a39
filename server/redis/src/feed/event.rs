//! A change as Redis reports it.

use bytes::Bytes;
use drey_core::Version;
use drey_core::operation::{Change, ChangeKind, Entry, Written};

#[derive(Clone)]
pub(crate) struct Event {
    pub version: Version,
    pub name: Bytes,
    /// It is empty in a change of all keys.
    pub key: Bytes,
}

impl Event {
    /// Returns the events of a change. A write of a value with a time to live has two.
    pub(super) fn of(change: &Change) -> impl Iterator<Item = Event> + use<> {
        let (name, further) = match &change.kind {
            ChangeKind::Put(new) => names_of_put(change, new),
            ChangeKind::Delete(_) => ("del".into(), None),
            ChangeKind::Expire(_) => ("expired".into(), None),
            ChangeKind::Clear | ChangeKind::Drop => ("flushdb".into(), None),
        };
        // The key may share its buffer with a value.
        let key = change.key().map(|key| Bytes::copy_from_slice(key)).unwrap_or_default();
        let version = change.version;
        [name].into_iter().chain(further).map(move |name| Event { version, name, key: key.clone() })
    }

    /// Returns about its memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Event>() + size_of::<Bytes>() + self.key.len()
    }
}

fn names_of_put(change: &Change, new: &Entry) -> (Bytes, Option<Bytes>) {
    let of_ttl = Bytes::from(if new.ttl_ms.is_some() { "expire" } else { "persist" });
    if let Some(summary) = new.collection() {
        return (if summary.event.is_empty() { of_ttl } else { Bytes::copy_from_slice(&summary.event) }, None);
    }
    let differs_only_in_ttl = |old: &Entry| new.value == old.value && new.ttl_ms != old.ttl_ms;
    match change.written {
        Some(Written::Ttl) => (of_ttl, None),
        Some(Written::Both) if new.ttl_ms.is_some() => ("set".into(), Some(of_ttl)),
        None if change.previous.as_ref().is_some_and(differs_only_in_ttl) => (of_ttl, None),
        Some(Written::Both | Written::Value) | None => ("set".into(), None),
    }
}
