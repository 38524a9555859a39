//! Finds the smallest part in which two states differ, so that a failure is short enough to read.

use std::fmt::Debug;

use imbl::OrdMap;

use super::state::{Bucket, History, State};

/// Compares what drey has with what the model expects.
pub(super) fn compare<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Result<(), String> {
    if found == expected {
        Ok(())
    } else {
        Err(format!("{what}:\n    drey has  {found:?}\n    model has {expected:?}"))
    }
}

pub(super) fn compare_lists<'a, T: Debug + PartialEq + 'a>(
    what: &str,
    found: impl IntoIterator<Item = &'a T>,
    expected: impl IntoIterator<Item = &'a T>,
) -> Result<(), String> {
    let mut expected = expected.into_iter();
    found.into_iter().try_for_each(|found| compare(what, &Some(found), &expected.next()))?;
    compare(what, &None, &expected.next())
}

pub(super) fn compare_maps<K: Clone + Debug + Ord, V: Debug + PartialEq>(
    what: &str,
    found: &OrdMap<K, V>,
    expected: &OrdMap<K, V>,
) -> Result<(), String> {
    match found.keys().chain(expected.keys()).find(|key| found.get(*key) != expected.get(*key)) {
        Some(key) => compare(&format!("{what} {key:?}"), &found.get(key), &expected.get(key)),
        None => Ok(()),
    }
}

pub(super) fn compare_states(found: &State, expected: &State) -> Result<(), String> {
    if found == expected {
        return Ok(());
    }
    for (name, found) in &found.buckets {
        if let Some(expected) = expected.buckets.get(name) {
            compare_buckets(found, expected).map_err(|seen| format!("bucket {name:?}, {seen}"))?;
        }
    }
    compare_maps("bucket", &found.buckets, &expected.buckets)?;
    compare_maps("session", &found.sessions, &expected.sessions)?;
    let rest = |state: &State| State { buckets: OrdMap::new(), sessions: OrdMap::new(), ..state.clone() };
    compare("the group", &rest(found), &rest(expected))
}

fn compare_buckets(found: &Bucket, expected: &Bucket) -> Result<(), String> {
    compare_maps("key", &found.keys, &expected.keys)?;
    if let (Some(found), Some(expected)) = (&found.history, &expected.history) {
        compare_lists("a change", &found.changes, &expected.changes)?;
        compare("its keyspace", &found.keyspace, &expected.keyspace)?;
        let rest = |history: &History| History { changes: imbl::Vector::new(), keyspace: None, ..history.clone() };
        compare("its history", &rest(found), &rest(expected))?;
    }
    let rest = |bucket: &Bucket| Bucket {
        keys: OrdMap::new(),
        history: bucket.history.as_ref().map(|_| History::default()),
        ..bucket.clone()
    };
    compare("its settings", &rest(found), &rest(expected))
}
