//! Examines the files of a node without starting it.

use std::path::{Path, PathBuf};

use drey_core::config::{LogLimits, ScrubLimits, Timing, TransferLimits};
use drey_core::limits::VOTERS_MAX;
use drey_core::log::{DumpLine, RecoveredLog, SegmentId, Tail, TailKind, dump};
use drey_core::store::{MemoryStore, StoreError};
use drey_core::{NodeId, ShardId, Tick, start_shard};

use crate::error::StartError;
use crate::files::identity::{Identity, load_known_peers};
use crate::files::lock::DirectoryLock;
use crate::files::log_reader;
use crate::store::{
    AnyStore, Engine, LsmOptions, StoreCopy, Verify, cut_broken_tail, is_absent_or_empty, without_panic,
};

/// The files of a node.
#[derive(Debug)]
pub struct NodeFiles {
    data_dir: PathBuf,
    log_dir: PathBuf,
    identity: Identity,
}

/// An open store. It is dropped before the temporary copy that it reads.
struct OpenStore {
    store: AnyStore,
    _copy: Option<StoreCopy>,
}

/// The result of checking a part of a node's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileCheck {
    /// The part, such as the log.
    pub part: &'static str,
    /// A summary of its contents, or the damage, its place, and what to do.
    pub found: Result<String, String>,
}

impl NodeFiles {
    /// Opens the files in `data_dir`. The log is in `log_dir`, or in `log` below `data_dir` without
    /// it.
    ///
    /// # Errors
    /// If no node was ever started there, or its identity is damaged.
    pub fn open(data_dir: &Path, log_dir: Option<&Path>) -> Result<NodeFiles, StartError> {
        let identity = Identity::of(data_dir)?.ok_or_else(|| {
            StartError::Invalid(format!("{} is not the data directory of a node", data_dir.display()))
        })?;
        let log_dir = log_dir.map_or_else(|| data_dir.join("log"), Path::to_owned);
        Ok(NodeFiles { data_dir: data_dir.to_owned(), log_dir, identity })
    }

    pub(crate) fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub(crate) fn log_dir(&self) -> &Path {
        &self.log_dir
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Reads and checks the log.
    pub(crate) fn recover_log(&self) -> Result<RecoveredLog, StartError> {
        log_reader::scan(&self.identity, &log_reader::segments(&self.log_dir)?)
    }

    /// Returns the segments of the log, in order. The node may run, but then changes them.
    pub fn segments(&self) -> Result<Vec<SegmentId>, StartError> {
        Ok(log_reader::segments(&self.log_dir)?.into_iter().map(|(segment, _)| segment).collect())
    }

    /// Passes the contents of a segment to `tell`, line by line. The node may run.
    pub fn dump(&self, segment: SegmentId, tell: &mut dyn FnMut(DumpLine)) -> Result<(), StartError> {
        let mut bytes = Vec::new();
        log_reader::read(&self.log_dir.join(segment.to_string()), &mut bytes)?;
        dump(segment, &bytes, self.identity.cluster(), NodeId(self.identity.node), tell);
        Ok(())
    }

    /// Reads all files, and verifies all checksums. The node must not run. This changes nothing:
    /// the store is opened in a temporary copy beside it, in which the tables of the engine lsm are
    /// hard links.
    ///
    /// # Errors
    /// If the node runs, or the files cannot be read or copied for a reason that is no damage.
    pub fn check(&self) -> Result<Vec<FileCheck>, StartError> {
        let _lock = DirectoryLock::acquire(&self.data_dir)?;
        let finding = |part, found: Result<String, StartError>| match found {
            Err(error) if error.remedy().is_some() => Err(error),
            found => Ok(FileCheck { part, found: found.map_err(|error| error.to_string()) }),
        };
        let identity = &self.identity;
        let who = format!("{} (id {}) of cluster {}", identity.name, identity.node, identity.shown_cluster());
        let met = load_known_peers(&self.data_dir).map_err(StartError::from);
        let (log, store) = (self.check_log(), self.check_store()?);
        let both = match (&log, &store) {
            (Ok((_, log)), Ok((_, opened))) => Some(self.check_both(log, &opened.store)),
            _ => None,
        };
        let mut findings = vec![
            finding("identity", identity.check_log_owner(&self.log_dir).map(|()| who).map_err(StartError::from)),
            finding("peers", met.map(|met| format!("{} were met", met.incarnations.len()))),
            finding("log", log.map(|(found, _)| found)),
            finding("store", store.map(|(found, _)| found)),
        ];
        findings.extend(both.map(|found| finding("both", found)));
        findings.into_iter().collect()
    }

    fn check_log(&self) -> Result<(String, RecoveredLog), StartError> {
        let segments = log_reader::segments(&self.log_dir)?;
        let log = log_reader::scan(&self.identity, &segments)?;
        let entries: usize = log.groups.values().map(|group| group.entries.len()).sum();
        let unfinished = match log.seals.len() {
            0 => String::new(),
            count => format!("; the next start will end {count} unfinished chains"),
        };
        let tail = |Tail { segment, offset, kind }: &Tail| match kind {
            TailKind::Corrected => format!("; it will correct a wrong byte near byte {offset} of {segment}"),
            TailKind::Cut => format!("; it will cut an incomplete batch at byte {offset} of {segment}"),
        };
        let tails: String = log.tails.iter().map(tail).collect();
        let found =
            format!("{} segments, {} groups, {entries} entries{unfinished}{tails}", segments.len(), log.groups.len());
        Ok((found, log))
    }

    /// The outer error says why the store cannot be examined, and the inner one how it is damaged.
    fn check_store(&self) -> Result<Result<(String, OpenStore), StartError>, StartError> {
        let (engine, path) = (self.identity.engine, self.data_dir.join("store"));
        let io_failed = |operation| {
            let operation = format!("{operation} {}", path.display());
            |source| StartError::Io { operation, source }
        };
        let none = |why: &str| Ok(Ok((why.to_owned(), OpenStore { store: AnyStore::Memory, _copy: None })));
        if engine == Engine::Memory {
            return none("the engine memory has no files");
        }
        if is_absent_or_empty(&path).map_err(io_failed("list"))? {
            return none("there is none: the next start creates it from the log");
        }
        let copy = StoreCopy::of(&path).map_err(io_failed("create a temporary copy of"))?;
        let (original, copied) = (path.display().to_string(), copy.path().display().to_string());
        let failed = |error: StoreError| StartError::Store {
            path: original.clone(),
            reason: error.to_string().replace(&copied, &original),
        };
        match self.check_copy(copy) {
            Err(error @ StoreError::Failed(_)) => Err(failed(error)),
            checked => Ok(checked.map_err(failed)),
        }
    }

    fn check_copy(&self, copy: StoreCopy) -> Result<(String, OpenStore), StoreError> {
        let engine = self.identity.engine;
        // Opening the store reports any error of this.
        let cut = if engine == Engine::Lsm { cut_broken_tail(copy.path()).unwrap_or(0) } else { 0 };
        let store = AnyStore::open_verified(engine, copy.path(), LsmOptions::default(), Verify::Everything)?;
        let pairs = without_panic(|| store.verify()).flatten()?;
        let cut = match cut {
            0 => String::new(),
            bytes => format!(
                "; the next start will remove {bytes} bytes at the end of its journal, which are an interrupted write \
                 or damage"
            ),
        };
        let found = format!("{} records, {} bytes, in the engine {engine}{cut}", pairs.count, pairs.bytes);
        Ok((found, OpenStore { store, _copy: Some(copy) }))
    }

    /// Checks that a node could start with this log and store: the store must reach the start of
    /// the log.
    fn check_both(&self, log: &RecoveredLog, store: &AnyStore) -> Result<String, StartError> {
        let identity = &self.identity;
        let config = drey_core::Config {
            node: NodeId(identity.node),
            cluster: identity.cluster(),
            epoch: identity.epoch,
            shard: ShardId(0),
            // All groups at once.
            shards: 1,
            groups: identity.groups,
            voters_max: VOTERS_MAX,
            changes_bytes_max: 0,
            format: drey_core::format::FORMAT,
            founders: if identity.joined { Vec::new() } else { identity.first_members() },
            timing: Timing::default(),
            log: LogLimits::default(),
            transfer: TransferLimits::default(),
            scrub: ScrubLimits::default(),
        };
        let now = Tick { mono_ms: 0, wall_ms: 0 };
        let started = without_panic(|| match store {
            AnyStore::Lsm(store) => start_shard(config, 0, now, log, store.handle()).map(drop),
            AnyStore::Btree(store) => start_shard(config, 0, now, log, store.clone()).map(drop),
            AnyStore::Memory => start_shard(config, 0, now, log, MemoryStore::new()).map(drop),
        });
        started.map_err(|error| StartError::Invalid(error.to_string()))??;
        Ok("the log continues where the store ends".to_owned())
    }
}
