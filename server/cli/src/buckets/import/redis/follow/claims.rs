//! The buckets that an import follows into. Each must be empty, or have an unfinished import of the same source.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use drey_client::proto::replicate_request::Step;
use drey_client::proto::{BucketImport, ReplicateRequest};
use drey_client::{Client, Code, Error, Scan};

use super::progress::Progress;
use super::target::Target;
use crate::buckets::import::redis::databases::Databases;
use crate::buckets::import::redis::link::Info;
use crate::buckets::import::redis::topology::Topology;
use crate::buckets::import::{TIMEOUT_MIN, abort, failed, say};
use crate::output::{printable, shell_word};
use crate::{Context, Exit, Failure};

/// A restarted source counts as damaged if it lacks more than one in so many keys.
const LOST_SHARE: u64 = 10;

pub(super) struct Claims<'a> {
    pub context: &'a Context,
    client: Client,
    pub databases: Databases,
    source: String,
    /// By the numbers of their databases.
    pub targets: BTreeMap<u32, Target>,
}

/// What an earlier import of the same source has left in a bucket.
struct Unfinished {
    number: u32,
    name: String,
    import: BucketImport,
}

pub(super) fn cannot_import(context: &Context, name: &str, error: &Error) -> Failure {
    failed(context, name, format!("cannot import into bucket `{name}`"), error)
}

impl<'a> Claims<'a> {
    pub(super) fn new(context: &'a Context, databases: Databases, source: String) -> Claims<'a> {
        let client = context.client.with_timeout(context.client.timeout().max(TIMEOUT_MIN));
        Claims { context, client, databases, source, targets: BTreeMap::new() }
    }

    pub(super) fn names(&self) -> Vec<(u32, String)> {
        self.targets.iter().map(|(number, target)| (*number, target.bucket.name().to_owned())).collect()
    }

    fn label(&self) -> String {
        format!("Redis at {}", printable(self.source.as_bytes()))
    }

    /// A source is also the same under another address, if one of its `primaries` continues the copied history.
    async fn find_unfinished(&self, primaries: &[Info]) -> Result<Vec<Unfinished>, Failure> {
        let mut found = Vec::new();
        for (number, name) in self.databases.possible_targets()? {
            let failed = |error| cannot_import(self.context, &name, &error);
            let import = match self.client.describe_bucket(&name).await {
                Err(error) if matches!(error.code, Code::BucketNotFound | Code::PermissionDenied) => continue,
                described => described.map_err(failed)?.importing,
            };
            let is_continued = |progress: Progress| {
                progress.database == number && primaries.iter().any(|primary| progress.position_at(primary).is_some())
            };
            let is_same = |import: &BucketImport| {
                import.source == self.label() || Progress::of(&import.progress).is_some_and(is_continued)
            };
            if let Some(import) = import.filter(is_same) {
                found.push(Unfinished { number, name, import });
            }
        }
        Ok(found)
    }

    /// Ends an earlier import without its source. Returns the buckets, of which there are none without a complete copy.
    pub(super) async fn finish_alone(&self) -> Result<Vec<(u32, String)>, Failure> {
        let found = self.find_unfinished(&[]).await?;
        let progress = |bucket: &Unfinished| Progress::of(&bucket.import.progress);
        let is_complete = |bucket: &Unfinished| progress(bucket).is_some();
        // The other databases had no keys when that copy was made.
        let copied: BTreeSet<u32> = found.iter().filter_map(progress).flat_map(|progress| progress.databases).collect();
        let mut needed = found.iter().filter(|bucket| copied.contains(&bucket.number));
        if !found.iter().any(is_complete) || !needed.all(is_complete) {
            return Ok(Vec::new());
        }
        for number in copied.iter().filter(|number| found.iter().all(|bucket| bucket.number != **number)) {
            say(&format!("warning: the copy also had database {number}, whose bucket is gone or no longer importing"));
        }
        for Unfinished { name, import, .. } in &found {
            let ended = abort::end(&self.client.bucket(name), import.claim).await;
            ended.map_err(|error| cannot_import(self.context, name, &error))?;
        }
        Ok(found.into_iter().map(|bucket| (bucket.number, bucket.name)).collect())
    }

    /// Claims the buckets that an earlier import of this source has left.
    pub(super) async fn adopt(&mut self, source: &Topology) -> Result<(), Failure> {
        let found = self.find_unfinished(&source.infos).await?;
        for bucket in &found {
            self.take(bucket.number, &bucket.name, Some(&bucket.import)).await?;
        }
        Ok(())
    }

    async fn take(&mut self, number: u32, name: &str, former: Option<&BucketImport>) -> Result<(), Failure> {
        let request = ReplicateRequest {
            claim: RandomState::new().hash_one(name).max(1),
            source: self.label(),
            former_claim: former.map_or(0, |import| import.claim),
            ..ReplicateRequest::default()
        };
        let claimed = Target::claim(&self.client, name, request).await;
        let target = claimed.map_err(|error| cannot_import(self.context, name, &error))?;
        self.targets.insert(number, target);
        Ok(())
    }

    /// Claims the buckets of those databases that are taken, and have none yet. It first checks them all.
    pub(super) async fn claim(&mut self, numbers: impl IntoIterator<Item = u32>) -> Result<(), Failure> {
        let mut free = Vec::new();
        for number in numbers.into_iter().filter(|number| !self.targets.contains_key(number)) {
            let Some(name) = self.databases.bucket_of(number)? else { continue };
            self.databases.create(self.context, &name).await?;
            let former = self.check_free(&name).await?;
            free.push((number, name, former));
        }
        for (number, name, former) in free {
            self.take(number, &name, former.as_ref()).await?;
        }
        Ok(())
    }

    /// Returns the import that a claim with an unknown outcome has begun.
    async fn check_free(&self, name: &str) -> Result<Option<BucketImport>, Failure> {
        let failed = |error| cannot_import(self.context, name, &error);
        let described = self.client.describe_bucket(name).await.map_err(failed)?;
        if described.default_ttl_ms.is_some() {
            let what = format!("cannot follow into bucket `{name}`");
            let why = "all its keys expire, so they would differ from those of Redis";
            return Err(Failure::new(Exit::Refused, what, why, "a bucket without --ttl"));
        }
        if described.is_protected {
            let next = self.context.suggest(&format!("protect --off {}", shell_word(name.as_bytes(), "BUCKET")));
            let what = format!("cannot follow into bucket `{name}`");
            return Err(Failure::new(Exit::Refused, what, "it is protected, and --follow would replace it", next));
        }
        if let Some(other) = described.importing.as_ref().filter(|it| it.source != self.label() || it.sequence > 0) {
            let why = format!("another import is following {}", printable(other.source.as_bytes()));
            let next = self.context.suggest(&format!("import --abort {}", shell_word(name.as_bytes(), "BUCKET")));
            return Err(Failure::new(Exit::Refused, format!("bucket `{name}` is in use"), why, next));
        }
        let keys = self.client.bucket(name).scan(Scan::all().keys_only(true).limit(1)).await.map_err(failed)?;
        match keys.collect().await.map_err(failed)?.first() {
            Some(entry) => Err(self.in_use(name, &format!("it has keys, such as `{}`", printable(&entry.key)))),
            None => Ok(described.importing),
        }
    }

    fn in_use(&self, name: &str, why: &str) -> Failure {
        let empty = self.context.suggest(&format!("delete {} --all", shell_word(name.as_bytes(), "BUCKET")));
        let next = format!("{empty}, if nobody needs its keys");
        Failure::new(Exit::Refused, format!("bucket `{name}` is in use, and --follow would replace it"), why, next)
    }

    /// Fails if the source may have lost keys that the buckets have, and that a new copy would remove.
    pub(super) async fn check_replaceable(&self, source: &Topology) -> Result<(), Failure> {
        // A replica also loses its keys without a restart of its own: when its primary has lost them.
        let is_unbroken = |progress: &Progress| {
            let has_own_data = |info: &Info| info.get("role") != "slave" || progress.position_at(info).is_some();
            progress.incarnation == source.incarnation && source.infos.iter().all(has_own_data)
        };
        if self.targets.values().filter_map(|target| target.progress.as_ref()).all(is_unbroken) {
            return Ok(());
        }
        let mut copied = 0;
        for Target { bucket, .. } in self.targets.values() {
            let failed = |error| cannot_import(self.context, bucket.name(), &error);
            let mut keys = bucket.scan(Scan::all().keys_only(true).consistent(false)).await.map_err(failed)?;
            while let Some(chunk) = keys.next_chunk().await.map_err(failed)? {
                // A key whose time has ended keeps its last millisecond.
                copied += chunk.entries.iter().filter(|it| it.ttl_ms != Some(1)).count() as u64;
            }
        }
        let present = self.keys_of(source);
        if present >= copied - copied / LOST_SHARE {
            return Ok(());
        }
        let why = format!(
            "it has restarted or failed over, perhaps without its data: it has {present} keys, and the copy {copied}"
        );
        let failure = Failure::new(
            Exit::Refused,
            "cannot follow Redis, and the copy is kept",
            why,
            "the same command with --finish, to switch with the copy",
        );
        Err(failure.or("drey import --abort BUCKET and drey delete BUCKET --all, to begin again"))
    }

    /// Returns a note for each bucket that has keys although its database has none, as after a rehearsal.
    pub(super) async fn leftovers(&self) -> Result<Vec<String>, Failure> {
        let mut notes = Vec::new();
        for (number, name) in self.databases.possible_targets()? {
            if !self.targets.contains_key(&number)
                && self.client.describe_bucket(&name).await.is_ok_and(|it| it.keys_estimate > 0)
            {
                notes.push(format!("database {number} is empty, but bucket `{name}` has keys from elsewhere"));
            }
        }
        Ok(notes)
    }

    /// Returns the number of keys in the databases that are taken.
    pub(super) fn keys_of(&self, source: &Topology) -> u64 {
        self.targets.keys().filter_map(|number| source.databases.as_ref()?.get(number)).sum()
    }

    /// Ends the importing state: the buckets belong to the programs now.
    pub(super) async fn release(&mut self) -> Result<(), Failure> {
        for target in self.targets.values_mut() {
            target.advance(target.request(Step::End), None).await.map_err(|error| {
                cannot_import(self.context, target.bucket.name(), &error).or("the same command with --finish")
            })?;
        }
        Ok(())
    }
}
