//! Waits for changes of the visible keys, so that a view shows them at once.

use drey_client::{Bucket, Code, Error, Watch};

/// The changes of the keys of a view.
pub(super) struct Changes {
    bucket: Bucket,
    watch: Watch,
    /// All changes up to this version have been reported.
    version: Option<u64>,
}

impl Changes {
    pub(super) fn new(bucket: Bucket, watch: Watch) -> Changes {
        Changes { bucket, watch, version: None }
    }

    /// Waits until a key has changed since the last call, or may have. The first call returns at
    /// once. Reads only the first changes, because a busy bucket has very many.
    pub(super) async fn next(&mut self) -> Result<(), Error> {
        let changed = self.read_first().await;
        if changed.is_err() {
            self.version = None;
        }
        match changed {
            // No node has the changes since that version any more.
            Err(error) if error.code == Code::Compacted => Ok(()),
            changed => changed,
        }
    }

    async fn read_first(&mut self) -> Result<(), Error> {
        let from = self.version.map_or(0, |version| version + 1);
        let mut stream = self.bucket.watch(self.watch.clone().from(from)).await?;
        loop {
            let received = stream.next_changes().await?;
            let is_first = self.version.replace(received.version).is_none();
            if is_first || !received.changes.is_empty() {
                return Ok(());
            }
        }
    }
}
