//! Buckets with history. `model` has random writes, and `rules` and `transactions` fixed ones.

mod keyspaces;
mod model;
mod rules;
mod transactions;

use drey_types::Version;
use drey_types::error::Error;
use drey_types::name::KeyRange;
use drey_types::operation::{
    BatchOp, Change, ChangeKind, Changes, ChangesRead, Entry, HistoryInfo, Moment, ReadOp, Reply, Write,
};

use super::*;

const DAY_MS: u64 = 86_400_000;
const EMPTY: Write =
    Write::DeleteRange { range: KeyRange { start: None, end: None }, return_keys: false, in_steps: false };

/// A worker with the bucket `h`.
struct Replica {
    worker: StorageWorker<MemoryStore>,
    clock_ms: u64,
    /// The format of the cluster.
    format: u16,
}

fn extended(write: Write) -> Write {
    write.checked().unwrap()
}

fn keep(keep_ms: u64) -> Write {
    extended(Write::SetHistory { keep_ms: Some(keep_ms) })
}

fn compact(to: impl Into<Moment>) -> Write {
    extended(Write::Compact { to: to.into() })
}

fn set(at: &str, value: impl Into<Bytes>) -> Write {
    put("h", at, value).write
}

fn watch(from: u64) -> ChangesRead {
    let (bucket, range, from) = (name("h"), KeyRange::default(), Some(Version(from)));
    ChangesRead { bucket, range, from, waits: false, with_previous: true, bytes_max: 100 }
}

impl Replica {
    fn plain() -> Replica {
        let mut replica = Replica { worker: worker(MemoryStore::new()), clock_ms: DAY_MS, format: 0 };
        replica.write(create("h").write).unwrap();
        replica
    }

    /// The history begins with version 2.
    fn keeping(keep_ms: u64) -> Replica {
        let mut replica = Replica::plain();
        replica.write(keep(keep_ms)).unwrap();
        replica
    }

    fn machine(&self) -> &Machine {
        self.worker.group(GROUP).unwrap()
    }

    fn version(&self) -> u64 {
        self.machine().version_of(&name("h")).0
    }

    /// Applies an entry. Returns the replies to its commands, and then those to watches.
    fn apply(&mut self, commands: &[Command]) -> Vec<Result<Reply, Error>> {
        let entry = stamped_in(self.format, self.machine().applied().0 + 1, self.clock_ms, commands);
        let entry = Committed { wants_replies: true, ..entry };
        match self.worker.perform(StorageJob::Apply { group: GROUP, entries: vec![entry] }) {
            StorageDone::Applied { mut replies, watched, .. } => {
                replies.remove(0).1.into_iter().chain(watched.into_iter().map(|(_, reply)| Ok(reply))).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, write: Write) -> Result<Reply, Error> {
        self.write_to("h", write)
    }

    fn write_to(&mut self, bucket: &str, write: Write) -> Result<Reply, Error> {
        self.apply(&[Command { bucket: name(bucket), id: None, write }]).remove(0)
    }

    /// Applies stamps while something is due, as a leader would.
    fn wait(&mut self, ms: u64) {
        self.clock_ms += ms;
        while self.machine().clock().next_due_ms.is_some_and(|due_ms| due_ms <= self.clock_ms) {
            self.apply(&[]);
        }
        self.worker.purge_all();
        assert_eq!(self.worker.stray_key(GROUP), Ok(None));
        assert_eq!(self.worker.differs_from_store(GROUP), Ok(None));
    }

    fn read(&mut self, read: ReadOp) -> Result<Reply, Error> {
        let reads = vec![(Ticket(1), read)];
        match self.worker.perform(StorageJob::Read {
            group: GROUP,
            reads,
            now_ms: self.clock_ms,
            clock_ms: self.clock_ms,
        }) {
            StorageDone::Read { mut results, .. } => results.remove(0).1,
            other => panic!("{other:?}"),
        }
    }

    fn info(&mut self) -> HistoryInfo {
        let Ok(Reply::Histories(found)) =
            self.read(ReadOp::Histories { bucket: name("h"), buckets: vec![name("h")], bytes_max: usize::MAX })
        else {
            panic!("no description")
        };
        found[0].unwrap()
    }

    /// Returns a value as text, `-` for none, or the code of the error.
    fn value_at(&mut self, at: impl Into<Moment>, of: &str) -> String {
        match self.read(ReadOp::GetAt { bucket: name("h"), keys: vec![key(of)], at: at.into(), bytes_max: usize::MAX })
        {
            Ok(Reply::EntriesAt { entries, .. }) => {
                entries[0].as_ref().map_or("-".to_owned(), |entry| entry.value.escape_ascii().to_string())
            }
            other => other.unwrap_err().code().to_owned(),
        }
    }

    /// Returns the entries of all pages, and whether a limit has ended them.
    fn pages(&mut self, first: ReadOp) -> Result<(Vec<Entry>, bool), Error> {
        let (mut entries, mut read) = (Vec::new(), first);
        loop {
            let Reply::Page(page) = self.read(read)? else { panic!("no page") };
            entries.extend(page.entries);
            let Some(view) = page.next else { return Ok((entries, page.more)) };
            read = ReadOp::ScanNext { view };
        }
    }

    /// Returns all changes from a version on, or the first version that can be watched.
    fn changes(&mut self, mut from: u64) -> Result<Vec<Change>, u64> {
        let mut all = Vec::new();
        loop {
            let mut reply = self.read(ReadOp::changes(watch(from).into())).unwrap();
            while let Reply::ChangesOnDisk(read) = reply {
                reply = self.read(ReadOp::StoredChanges(read)).unwrap();
            }
            if let Reply::TooLarge { bytes, read } = &reply
                && let ReadOp::Changes { read, .. } = &**read
            {
                let read = ChangesRead { bytes_max: *bytes, ..(**read).clone() };
                reply = self.read(ReadOp::StoredChanges(Box::new(read))).unwrap();
            }
            match reply {
                Reply::Changes(Changes { changes, .. }) if changes.is_empty() => return Ok(all),
                Reply::Changes(Changes { changes, next }) => (from, ()) = (next.0, all.extend(changes)),
                Reply::ChangesForgotten { first } => return Err(first.0),
                other => panic!("{other:?}"),
            }
        }
    }

    /// Replaces the bucket with the history in the pages of an export. Each part arrives twice.
    fn restore(&mut self, exported: &[Entry]) {
        self.write(Write::SkipVersions { last: Version(1 << 50) }).unwrap();
        let mut created = self.write_to("new", create("new").write);
        for (part, steps) in (0..).zip(exported.iter().filter_map(Entry::history_part)) {
            let write = extended(Write::Replay { part, steps: steps.clone(), is_copy: false });
            created = self.write_to("new", write.clone());
            assert_eq!(self.write_to("new", write), created);
        }
        let Ok(Reply::Created { bucket, .. }) = created else { panic!("{created:?}") };
        let rename = Write::RenameBucket { to: name("h"), created_version: bucket.created_version, replace: true };
        self.write_to("new", rename).unwrap();
    }
}
