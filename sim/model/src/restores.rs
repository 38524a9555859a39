//! What a backup and a restore mean: the restored bucket has what the archived one had, less all that has expired
//! in between. The check takes a bucket through drey's archive and loader into a group with a judge of its own.

use std::ops::ControlFlow;

use bytes::Bytes;
use drey_machine::apply::Committed;
use drey_machine::archive::loader::Loader;
use drey_machine::archive::{Part, Reader, Record, Source, Writer, last_possible_version};
use drey_machine::entry::{EntryBuilder, Stamp};
use drey_machine::rounds::receipts::Receipts;
use drey_types::format::FORMAT;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::locks::{Attributes, LockSession};
use drey_types::operation::{Command, Reply, Write};
use drey_types::unfinished_buckets::{is_unfinished, unfinished_names};
use drey_types::{GroupId, LogIndex, Term, Version};
use imbl::OrdMap;

use super::Judge;
use super::difference::{compare, compare_maps};
use super::generator::Dice;
use super::rules::Model;
use super::state::{Bucket, Content, History, Value};

/// The clock of the new group is ahead by this time, while the wall clocks agree.
const CLOCK_OFFSET_MS: u64 = 7_777;

/// What a restore keeps of a key. Its times count from the moment of the restore.
#[derive(Clone, Debug, PartialEq)]
struct Kept {
    content: Content,
    ttl_ms: Option<u64>,
    lease: u64,
    attributes: Attributes,
}

/// Returns the keys of a bucket that outlast the next `elapsed_ms`.
fn keys_after(model: &Model, name: &BucketName, elapsed_ms: u64) -> OrdMap<Bytes, Kept> {
    let then_ms = model.state.clock_ms + elapsed_ms;
    let kept = |(key, value): (Bytes, Value)| {
        let content = match &value.content {
            Content::Collection(collection) => Content::Collection(collection.seen_from(then_ms)?),
            plain => plain.clone(),
        };
        let ttl_ms = value.expiry_ms.map(|expiry_ms| expiry_ms.saturating_sub(then_ms));
        // Only a bucket with a history shows the attributes of Consul's API.
        let attributes = if model.history(name).is_ok() { value.attributes } else { Attributes::default() };
        (ttl_ms != Some(0)).then_some((key, Kept { content, ttl_ms, lease: value.lease, attributes }))
    };
    model.list(name, &KeyRange::default(), None).unwrap_or_default().into_iter().filter_map(kept).collect()
}

/// Returns the whole time and the session of each lease that clients see.
fn leases(model: &Model, name: &BucketName) -> OrdMap<u64, (u64, Option<LockSession>)> {
    let all = model.keyspace(name).into_iter().flat_map(|keyspace| &keyspace.leases);
    all.filter(|(_, lease)| lease.ttl_ms > 0).map(|(id, lease)| (*id, (lease.ttl_ms, lease.session.clone()))).collect()
}

/// Returns the values of a past state with their versions.
fn past(bucket: &Bucket, history: &History, version: Version) -> OrdMap<Bytes, (Content, Version)> {
    let live = bucket.keys_at(version).into_iter().filter(|(_, value)| !value.has_expired(history.began_ms));
    live.map(|(key, value)| (key, (value.content, value.version))).collect()
}

/// The group into which a bucket is restored. Its clock stands still.
struct Target {
    judge: Judge,
    stamp: Stamp,
}

impl Target {
    fn commit(&mut self, command: &Command) -> Result<Reply, String> {
        let mut entry = EntryBuilder::new().in_cluster_of(FORMAT);
        entry.push_with_receipts(command, &Receipts::default());
        let index = LogIndex(self.judge.applied().0 + 1);
        let commands = entry.finish(0, self.stamp).into();
        self.judge.apply(&Committed { index, term: Term(2), commands, wants_replies: true, configuration: None })?;
        self.judge.last_answers()[0].clone().map_err(|error| format!("{command:?} is refused: {error}"))
    }

    /// Takes the steps of `drey backup restore`.
    fn restore(&mut self, archive: &[u8], to: &BucketName, wall_ms: u64) -> Result<(), String> {
        let mut reader = Reader::new(archive).map_err(|error| error.to_string())?;
        let parts: Result<Vec<Part>, _> = std::iter::from_fn(|| reader.next_part().transpose()).collect();
        let parts = parts.map_err(|error| error.to_string())?;
        let [Part::Record(Record::Bucket(bucket)), .., Part::Record(Record::EndOfBucket(count))] = &parts[..] else {
            return Err(format!("the archive has no whole bucket: {parts:?}"));
        };
        let name = unfinished_names(to, 1).next().expect("there are many");
        let of_copy = |write| Command { bucket: name.clone(), id: None, write };
        let mut commands = vec![
            of_copy(Write::SkipVersions { last: last_possible_version(bucket.version, 0) }),
            of_copy(Write::CreateBucket {
                default_ttl_ms: bucket.default_ttl_ms,
                max_bytes: bucket.max_bytes.map(|max_bytes| max_bytes.max(count.bytes)),
                if_not_exists: false,
                created_ms: 1,
            }),
        ];
        let mut loader = Loader::new(name.clone(), bucket.default_ttl_ms.is_some(), false);
        for part in &parts {
            commands.extend(loader.load(part.clone(), wall_ms).map_err(|error| error.to_string())?.commands);
        }
        let mut created_version = Version(0);
        for command in &commands {
            if let Reply::Created { bucket, .. } = self.commit(command)? {
                created_version = bucket.created_version;
            }
        }
        self.commit(&of_copy(Write::RenameBucket { to: to.clone(), created_version, replace: false }))?;
        if parts.contains(&Part::Protection) {
            self.commit(&Command { bucket: to.clone(), id: None, write: Write::Protect { is_protected: true } })?;
        }
        Ok(())
    }
}

impl Judge {
    /// Archives a bucket, and restores it some time later. An error describes how the two differ.
    pub(super) fn check_restore(&self, name: &BucketName, dice: &Dice) -> Result<(), String> {
        if is_unfinished(name) || !self.model.is_at_rest(name) {
            return Ok(());
        }
        let elapsed_ms = dice.pick(&[1, 20, 200, 2_000]);
        let (mut writer, start) = Writer::start(&Source::default());
        let mut archive = start.to_vec();
        let mut write = |bytes: Bytes| {
            archive.extend(bytes);
            ControlFlow::Continue(())
        };
        let exported = self.reader()?.export(name, Version(0), u64::MAX, &mut writer, &mut write);
        _ = exported.map_err(|error| error.to_string())?;
        archive.extend(writer.end());

        let stamp = Stamp {
            clock_ms: self.model.state.clock_ms + elapsed_ms + CLOCK_OFFSET_MS,
            walls_ahead_ms: self.model.walls_ahead_ms - CLOCK_OFFSET_MS as i64,
            ..Stamp::default()
        };
        let mut target = Target { judge: Judge::new(GroupId(1), 1, &[]), stamp };
        let to = BucketName::new("restored").expect("a good name");
        let restored = target.restore(&archive, &to, stamp.clock_ms.saturating_add_signed(stamp.walls_ahead_ms));
        let compared = restored.and_then(|()| self.compare_restored(name, elapsed_ms, &target.judge.model, &to));
        compared.map_err(|seen| format!("bucket {name:?}, restored after {elapsed_ms} ms, {seen}"))
    }

    fn compare_restored(&self, name: &BucketName, elapsed_ms: u64, new: &Model, to: &BucketName) -> Result<(), String> {
        // A collection or a field that has expired is loaded with one millisecond left.
        compare_maps("key", &keys_after(new, to, 1), &keys_after(&self.model, name, elapsed_ms + 1))?;
        compare_maps("lease", &leases(new, to), &leases(&self.model, name))?;
        let restored = &new.state.buckets[to];
        let archived = &self.model.state.buckets[name];
        let settings = |bucket: &Bucket| {
            (
                (bucket.default_ttl_ms, bucket.max_bytes.is_some(), bucket.protection.is_some()),
                bucket.policy.as_ref().map(|policy| (policy.evicts, policy.had_default_ttl)),
                bucket.functions.as_ref().map(|(_, code)| code.clone()),
                bucket.history.as_ref().map(|history| (history.keep_ms, history.yields())),
            )
        };
        compare("its settings", &settings(restored), &settings(archived))?;
        let repeated = restored.keys.iter().find(|(_, value)| value.version <= self.model.version_of(name));
        compare("a key whose version was used before", &repeated, &None)?;

        let (Some(new_history), Some(history)) = (&restored.history, &archived.history) else { return Ok(()) };
        // The restored history may have compacted what has become too old.
        let versions = history.changes.iter().map(|change| change.version).chain([history.first]);
        for version in versions.filter(|version| *version >= new_history.first) {
            let is_readable = history.check_readable(version).is_ok();
            if is_readable {
                compare(&format!("reading version {version}"), &new_history.check_readable(version), &Ok(()))?;
                let what = format!("at version {version}, key");
                compare_maps(&what, &past(restored, new_history, version), &past(archived, history, version))?;
            }
        }
        Ok(())
    }
}
