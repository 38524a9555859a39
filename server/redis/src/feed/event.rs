//! A change as Redis reports it.

use bytes::Bytes;
use drey_core::Version;
use drey_core::operation::{Change, ChangeKind};

#[derive(Clone)]
pub(crate) struct Event {
    pub version: Version,
    pub name: Bytes,
    /// It is empty in a change of all keys.
    pub key: Bytes,
}

impl Event {
    pub(super) fn of(change: &Change) -> Event {
        let collection = if let ChangeKind::Put(new) = &change.kind { new.collection() } else { None };
        let event = match (&change.kind, &change.previous) {
            (ChangeKind::Put(new), _) if collection.is_some() => new.ttl_ms.map_or("persist", |_| "expire"),
            (ChangeKind::Put(new), Some(old)) if new.value == old.value && new.ttl_ms != old.ttl_ms => match new.ttl_ms
            {
                Some(_) => "expire",
                None => "persist",
            },
            (ChangeKind::Put(_), _) => "set",
            (ChangeKind::Delete(_), _) => "del",
            (ChangeKind::Expire(_), _) => "expired",
            (ChangeKind::Clear | ChangeKind::Drop, _) => "flushdb",
        };
        let of_elements = collection.map(|summary| summary.event).filter(|event| !event.is_empty());
        let name = of_elements.map_or(event.into(), |name| Bytes::copy_from_slice(&name));
        // The key may share its buffer with a value.
        Event {
            version: change.version,
            name,
            key: change.key().map(|key| Bytes::copy_from_slice(key)).unwrap_or_default(),
        }
    }

    /// Returns about its memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Event>() + size_of::<Bytes>() + self.key.len()
    }
}
