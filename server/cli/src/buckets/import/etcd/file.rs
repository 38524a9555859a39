//! Imports a snapshot of etcd, or the directory of a stopped one, with its revisions and leases.
//!
//! The whole file is checked first. Its hash names the import, so the same command continues it.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File, TryLockError};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use drey_client::Error;
use drey_client::proto::ImportRequest;
use drey_client::proto::import_request::{Key, Lease, Step};
use drey_core::limits::LEASE_MS_MAX;
use drey_etcd_files::{Change, Changes, Database};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::drey_failed;
use super::survey::{HAS_USERS, Survey};
use super::target::{self, Target};
use crate::buckets::import::{BATCH_BYTES_MAX, BATCH_ROWS_MAX, ImportArgs};
use crate::output::progress::Progress;
use crate::{Context, Exit, Failure};

const SAVE_SNAPSHOT: &str = "etcdctl snapshot save FILE while etcd runs, and drey import FILE";

pub(super) struct EtcdFile {
    database: Database<File>,
    what: String,
    /// The position of the last record of each key in the first state, by the key's hash. It is only needed if
    /// etcd was stopped during a compaction.
    last_records: HashMap<u128, (i64, i64)>,
}

impl EtcdFile {
    pub(super) fn open(file: File, name: &Path) -> Result<EtcdFile, Failure> {
        let what = format!("cannot read {}", name.display());
        if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return Err(
                Failure::new(Exit::Refused, what, "etcd runs on it", "drey import etcd://HOST:2379").or(SAVE_SNAPSHOT)
            );
        }
        let database =
            Database::open(file).map_err(|error| Failure::usage(&what, &error.to_string(), SAVE_SNAPSHOT))?;
        Ok(EtcdFile { database, what, last_records: HashMap::new() })
    }

    fn failed(&self, why: impl ToString) -> Failure {
        Failure::usage(&self.what, &why.to_string(), SAVE_SNAPSHOT)
    }

    pub(super) fn changes(&mut self) -> Result<Changes, Failure> {
        self.database.changes().map_err(|error| self.failed(error))
    }

    pub(super) fn next_change(&mut self, changes: &mut Changes) -> Result<Option<Change>, Failure> {
        self.database.next_change(changes).map_err(|error| self.failed(error))
    }

    fn count(&mut self, bucket: &str) -> Result<u64, Failure> {
        self.database.count(bucket).map_err(|error| self.failed(error))
    }

    fn leases(&mut self) -> Result<Vec<Lease>, Failure> {
        let ms = |seconds: i64| seconds.max(1).cast_unsigned().saturating_mul(1_000).min(LEASE_MS_MAX);
        let leases =
            self.database.leases().map_err(|error| self.failed(error))?.into_iter().filter(|lease| lease.id != 0);
        // As after a restart of etcd, a lease without a checkpoint gets its full time.
        let left_s = |lease: drey_etcd_files::Lease| if lease.left_s > 0 { lease.left_s } else { lease.ttl_s };
        Ok(leases
            .map(|it| Lease { id: it.id.cast_unsigned(), ttl_ms: ms(it.ttl_s), left_ms: ms(left_s(it)) })
            .collect())
    }

    /// Reads all records. Also returns their hash.
    fn survey(&mut self) -> Result<(Survey, u64), Failure> {
        let first_revision = self.database.first_revision;
        let mut survey = Survey { first_revision, revision: first_revision, ..Survey::default() };
        let (mut changes, mut hash, mut next_number) = (self.changes()?, first_revision.cast_unsigned(), None);
        let mut keys = 0_i64;
        while let Some(Change { revision, number, key }) = self.next_change(&mut changes)? {
            target::check(&key, &mut survey.left_out);
            hash = xxh3_64_with_seed(&key.value, xxh3_64_with_seed(&key.key, hash ^ key.mod_revision.cast_unsigned()));
            if revision <= first_revision {
                let position = (revision, number);
                let is_new =
                    !self.database.is_compacting || self.last_records.insert(xxh3_128(&key.key), position).is_none();
                keys += if is_new { i64::from(key.version > 0) } else { life(key.version) };
                continue;
            }
            let is_next = if revision == survey.revision {
                Some(number) == next_number
            } else {
                number == 0 && revision - 1 == survey.revision
            };
            if !is_next || key.mod_revision != revision {
                return Err(self.failed(format_args!("it is damaged: a change before revision {revision} is missing")));
            }
            (survey.revision, next_number) = (revision, number.checked_add(1));
            keys += life(key.version);
        }
        survey.keys = keys.max(0).cast_unsigned();
        survey.leases = self.leases()?.len() as u64;
        if self.count("authUsers")? > 0 {
            survey.notes.push(HAS_USERS.to_owned());
        }
        Ok((survey, hash))
    }

    /// Fails if the log beside a database has requests that this lacks.
    fn check_log(&mut self, path: &Path, survey: &mut Survey) -> Result<(), Failure> {
        if self.count("members")? > 1 {
            survey.notes.push("this member lacks what the others have accepted after its stop".to_owned());
        }
        let directory =
            fs::canonicalize(path).ok().and_then(|path| fs::read_dir(path.parent()?.with_file_name("wal")).ok());
        let paths = directory.into_iter().flatten().flatten().map(|entry| entry.path());
        let files: BTreeSet<PathBuf> = paths.filter(|path| path.extension().is_some_and(|it| it == "wal")).collect();
        if files.is_empty() {
            survey
                .notes
                .push("it has neither a checksum nor a log: after a crash, it lacks the last writes".to_owned());
        }
        let mut last = 0;
        // The last file may be empty.
        for path in files.iter().skip(files.len().saturating_sub(2)) {
            let file = File::open(path).map_err(|error| self.failed(error))?;
            last =
                drey_etcd_files::log::last_request(BufReader::new(file), last).map_err(|error| self.failed(error))?;
        }
        let Some(missing @ 1..) = last.checked_sub(self.database.applied_index) else { return Ok(()) };
        let why = format!("etcd did not stop cleanly; entries that are only in its log: {missing}");
        Err(Failure::new(
            Exit::Refused,
            &self.what,
            why,
            "start etcd on it, stop it with SIGTERM, and repeat the command",
        )
        .or("the same command with --accept-losses"))
    }

    fn is_in_first_state(&self, change: &Change) -> bool {
        let last = || self.last_records.get(&xxh3_128(&change.key.key));
        change.key.version > 0 && (!self.database.is_compacting || last() == Some(&(change.revision, change.number)))
    }
}

/// Returns how a change with this count of puts changes the number of keys.
fn life(puts: i64) -> i64 {
    match puts {
        0 => -1,
        1 => 1,
        _ => 0,
    }
}

/// Collects the keys of one step.
struct Sender<'a> {
    context: &'a Context,
    target: &'a Target,
    at: ImportRequest,
    leases: BTreeSet<u64>,
    keys: Vec<Key>,
    bytes: usize,
}

impl Sender<'_> {
    fn failed(&self, error: &Error) -> Failure {
        drey_failed(self.context, self.target, error)
    }

    async fn step(&self, step: Step) -> Result<(), Failure> {
        self.target.step(step, self.at.clone()).await.map(drop).map_err(|error| self.failed(&error))
    }

    async fn send_leases(&mut self, leases: Vec<Lease>) -> Result<(), Failure> {
        for leases in leases.chunks(BATCH_ROWS_MAX) {
            let request = ImportRequest { leases: leases.to_vec(), ..ImportRequest::default() };
            self.target.step(Step::Leases, request).await.map_err(|error| self.failed(&error))?;
        }
        self.leases.extend(leases.iter().map(|lease| lease.id));
        Ok(())
    }

    async fn add(&mut self, step: Step, key: Key) -> Result<(), Failure> {
        self.bytes += key.key.len() + key.value.len();
        self.keys.push(key);
        if self.keys.len() < BATCH_ROWS_MAX && self.bytes < BATCH_BYTES_MAX { Ok(()) } else { self.flush(step).await }
    }

    async fn flush(&mut self, step: Step) -> Result<(), Failure> {
        // The file no longer has the leases of some older changes. They end with the import.
        let ended: BTreeSet<u64> =
            self.keys.iter().map(|key| key.lease).filter(|id| *id != 0 && !self.leases.contains(id)).collect();
        self.send_leases(ended.into_iter().map(|id| Lease { id, ttl_ms: 0, left_ms: 0 }).collect()).await?;
        self.bytes = 0;
        let keys = std::mem::take(&mut self.keys);
        self.target.send(step, &self.at, &keys).await.map_err(|error| self.failed(&error))
    }
}

pub(in crate::buckets::import) async fn import(
    context: &mut Context,
    args: &ImportArgs,
    file: File,
    path: &Path,
) -> Result<(), Failure> {
    let mut file = EtcdFile::open(file, &args.source.file)?;
    let (mut survey, source) = file.survey()?;
    if !file.database.has_checksum {
        match file.check_log(path, &mut survey) {
            Err(failure) if args.accept_losses => survey.notes.push(failure.reason()),
            checked => checked?,
        }
    }
    if args.dry_run {
        return survey.print(context);
    }
    survey.check()?;
    let target = Target { source, ..Target::new(context, &args.source) };
    copy(context, &mut file, &target).await?;
    target.print_switch(context, survey.revision, &survey.notes).await
}

async fn copy(context: &Context, file: &mut EtcdFile, target: &Target) -> Result<(), Failure> {
    let first_revision = file.database.first_revision;
    let at = ImportRequest { version: first_revision.cast_unsigned(), ..ImportRequest::default() };
    let mut sender = Sender { context, target, at, leases: BTreeSet::new(), keys: Vec::new(), bytes: 0 };
    let state = target.step(Step::Describe, ImportRequest::default()).await.map_err(|error| sender.failed(&error))?;
    let copied = state.complete_version.filter(|_| state.source == Some(target.source)).map(u64::cast_signed);
    if copied.is_none() {
        sender.step(Step::Begin).await?;
    }
    sender.send_leases(file.leases()?).await?;
    let (mut changes, progress, mut count) = (file.changes()?, Progress::count(true, "records"), 0);
    let mut next = file.next_change(&mut changes)?;
    while let Some(change) = next.take_if(|change| change.revision <= first_revision) {
        if copied.is_none() && file.is_in_first_state(&change) {
            sender.add(Step::Keys, target::key(change.key)).await?;
        }
        next = file.next_change(&mut changes)?;
        count += 1;
        progress.set(count);
    }
    if copied.is_none() {
        sender.flush(Step::Keys).await?;
        sender.step(Step::LastKeys).await?;
    }
    while let Some(Change { revision, number, key }) = next {
        next = file.next_change(&mut changes)?;
        let is_last = next.as_ref().is_none_or(|next| next.revision != revision);
        if Some(revision) > copied {
            sender.add(Step::Changes, Key { ordinal: number as u32, is_last, ..target::key(key) }).await?;
        }
        count += 1;
        progress.set(count);
    }
    sender.flush(Step::Changes).await?;
    sender.step(Step::End).await
}
