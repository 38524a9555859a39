//! Follows the holders of a lock, with nothing but the permission to read its key.

use std::fmt;

use bytes::Bytes;

use crate::store::{Cause, Store, only};

/// Reports the value of a lock's key, and then each change of it. Renewals are no changes.
pub struct Observer<S: Store> {
    store: S,
    key: Bytes,
    /// The changes after the last read of the key.
    watch: Option<S::Watch>,
    /// The last report, if there was one.
    reported: Option<Option<Bytes>>,
}

impl<S: Store> Observer<S> {
    /// Returns an observer of the lock with this key.
    pub fn new(store: S, key: Bytes) -> Observer<S> {
        Observer { store, key, watch: None, reported: None }
    }

    /// Waits until the holder differs from the last report. The first call does not wait. A call that
    /// is cancelled loses no change.
    ///
    /// # Errors
    /// Those of the store. The next call continues with the current holder.
    pub async fn next(&mut self) -> Result<Option<Bytes>, S::Error> {
        loop {
            let holder = match &mut self.watch {
                Some(watch) => S::next_value(watch).await,
                None => self.read_and_watch().await,
            };
            match holder {
                Ok(holder) if self.reported.as_ref() == Some(&holder) => {}
                Ok(holder) => {
                    self.reported = Some(holder.clone());
                    return Ok(holder);
                }
                Err(error) => {
                    let had_watch = self.watch.take().is_some();
                    if !had_watch || S::cause(&error) != Cause::Compacted {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn read_and_watch(&mut self) -> Result<Option<Bytes>, S::Error> {
        let last = self.store.last(only(&self.key)).await?;
        self.watch = Some(self.store.watch(only(&self.key), last.version).await?);
        Ok(last.entry.map(|entry| entry.value))
    }
}

impl<S: Store> fmt::Debug for Observer<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("Observer");
        fields.field("key", &self.key).field("reported", &self.reported).finish_non_exhaustive()
    }
}
