//! What the reads of a bucket return. The check sends them to drey's reader, and follows their pages.

use std::fmt::Debug;

use bytes::Bytes;
use drey_core::shipping::Replay;
use drey_types::Version;
use drey_types::collection::Summary;
use drey_types::name::{BucketName, KeyRange};
use drey_types::operation::keyspace::{Found, KeyspaceRead, Outcome, Query};
use drey_types::operation::policy::Policy;
use drey_types::operation::{Entry, ReadOp, Reply, Transaction, TransactionOp, TransactionResult};
use drey_types::store::MemoryStore;

use super::Judge;
use super::difference::{compare, compare_lists};
use super::generator::Generator;
use super::state::{Bucket, ChangeKind, Content, History, Keyspace};

fn unexpected(reply: impl Debug) -> String {
    format!("the reply does not fit its read: {reply:?}")
}

/// Returns what a read without values must know about a key.
fn outline(entry: &Entry) -> (Bytes, Version, Option<u64>, Option<Summary>, u64) {
    (entry.key.clone(), entry.version, entry.ttl_ms, entry.collection(), entry.value_bytes())
}

struct Reads<'a> {
    judge: &'a Judge,
    reader: Replay<MemoryStore>,
    generator: Generator<'a>,
    name: &'a BucketName,
}

impl Judge {
    /// Compares some reads of a bucket, and the lists of the group's buckets, with the model.
    pub(super) fn check_reads(&self, name: &BucketName, seed: u64) -> Result<(), String> {
        let generator = Generator::new(self, seed, std::slice::from_ref(name));
        let mut reads = Reads { judge: self, reader: self.reader()?, generator, name };
        reads.lists()?;
        if !self.model.is_at_rest(name) {
            return Ok(());
        }
        let bucket = &self.model.state.buckets[name];
        let mut checked = reads.keys(bucket);
        if let Some(history) = &bucket.history {
            checked = checked.and_then(|()| reads.queries(history)).and_then(|()| reads.last_removal(history));
            checked = checked.and_then(|()| reads.leases(&history.keyspace.clone().unwrap_or_default()));
        }
        checked.map_err(|seen| format!("bucket {name:?}, {seen}"))
    }
}

impl Reads<'_> {
    fn read(&mut self, read: ReadOp) -> Result<Reply, String> {
        self.reader.read(read).map_err(|error| error.to_string())
    }

    fn pages(&mut self, first: ReadOp) -> Result<Vec<Entry>, String> {
        let mut entries = Vec::new();
        let mut next = Some(first);
        while let Some(read) = next.take() {
            let Reply::Page(page) = self.read(read)? else { return Err(unexpected("a page")) };
            entries.extend(page.entries);
            next = page.next.map(|view| ReadOp::ScanNext { view });
        }
        Ok(entries)
    }

    fn read_keyspace(&mut self, read: KeyspaceRead) -> Result<Outcome, String> {
        match self.read(ReadOp::of_keyspace(self.name.clone(), read))? {
            Reply::Keyspace { outcome, .. } => Ok(outcome),
            reply => Err(unexpected(reply)),
        }
    }

    fn listed(&mut self, read: ReadOp, is_listed: fn(&Bucket) -> bool) -> Result<(), String> {
        let what = format!("{read:?}");
        let Reply::Buckets(found) = self.read(read)? else { return Err(unexpected(what)) };
        let expected = self.judge.model.state.buckets.iter().filter(|(_, bucket)| is_listed(bucket));
        compare_lists(&what, found.iter().map(|bucket| &bucket.name), expected.map(|(name, _)| name))
    }

    fn lists(&mut self) -> Result<(), String> {
        let bucket = || self.name.clone();
        let [protected, growing, policies] = [
            ReadOp::Protected { bucket: bucket() },
            ReadOp::Growing { bucket: bucket() },
            ReadOp::Policies { bucket: bucket() },
        ];
        self.listed(protected, |bucket| bucket.protection.is_some())?;
        self.listed(growing, |bucket| bucket.max_bytes.is_some() || bucket.history.is_some())?;

        self.states()?;

        let Reply::Entries(entries) = self.read(policies)? else { return Err(unexpected("policies")) };
        let found = entries
            .into_iter()
            .flatten()
            .map(|entry| (entry.key, Policy::decode(entry.value).map(|policy| (policy.evicts, policy.evicted_keys))));
        let expected = self.judge.model.state.buckets.iter().filter_map(|(name, bucket)| {
            bucket.policy.as_ref().map(|policy| (name.as_bytes().clone(), Some((policy.evicts, policy.evicted_keys))))
        });
        compare("the policies", &found.collect::<Vec<_>>(), &expected.collect())
    }

    fn states(&mut self) -> Result<(), String> {
        let read = ReadOp::States { bucket: self.name.clone(), is_of_group: true };
        let Reply::States(states) = self.read(read)? else { return Err(unexpected("states")) };
        let model = &self.judge.model;
        for (name, bucket) in &model.state.buckets {
            let found = states.iter().find(|state| state.info.name == *name).map(|state| {
                let evicts = state.policy.as_ref().map(|policy| policy.evicts);
                let marks = [state.has_functions, state.is_protected, state.import.is_some(), state.history_yields];
                (
                    state.info.max_bytes,
                    state.history.map(|it| it.version),
                    evicts,
                    state.leases,
                    state.lacks_keys,
                    marks,
                )
            });
            let keyspace = model.keyspace(name);
            let import = keyspace.and_then(|keyspace| keyspace.import);
            let expected = (
                bucket.max_bytes,
                bucket.history.as_ref().map(|history| history.version),
                bucket.policy.as_ref().map(|policy| policy.evicts),
                keyspace.map_or(0, |keyspace| keyspace.leases.len() as u64),
                import.is_some_and(|import| import.complete.is_none()),
                [
                    bucket.functions.is_some(),
                    bucket.protection.is_some(),
                    bucket.import.is_some() || import.is_some(),
                    keyspace.is_some_and(|keyspace| keyspace.yields),
                ],
            );
            compare(&format!("the state of {name}"), &found.unwrap_or_default(), &expected)?;
        }
        Ok(())
    }

    fn keys(&mut self, bucket: &Bucket) -> Result<(), String> {
        let model = &self.judge.model;
        let Reply::Entry(functions) = self.read(ReadOp::Functions { bucket: self.name.clone() })? else {
            return Err(unexpected("functions"));
        };
        compare("the functions", &functions.map(|entry| (entry.version, entry.value)), &bucket.functions)?;

        let read = self.generator.range_read();
        let what = format!("a scan of {read:?}");
        let mut expected = model.list(self.name, &read.range, None).unwrap_or_default();
        if read.reverse {
            expected.reverse();
        }
        expected.truncate(if read.limit == 0 { usize::MAX } else { read.limit as usize });
        let expected: Vec<_> =
            expected.iter().map(|(key, value)| model.entry_for_reads(self.name, key, value)).collect();
        let found = self.pages(ReadOp::Scan {
            bucket: self.name.clone(),
            range: read.range,
            limit: read.limit,
            reverse: read.reverse,
            keys_only: false,
        })?;
        compare_lists(&what, &found, &expected)?;

        // The restore judges the elements of collections.
        let range = self.generator.range();
        let expected = model.list(self.name, &range, None).unwrap_or_default();
        let found = self.pages(ReadOp::Elements { bucket: self.name.clone(), range, position: 0 })?;
        if expected.iter().all(|(_, value)| matches!(value.content, Content::Plain(_))) {
            compare_lists("an exported key", found.iter().map(|it| &it.key), expected.iter().map(|(key, _)| key))?;
        }

        let key = self.generator.key();
        let value = model.get(self.name, key.as_bytes()).unwrap_or_default();
        let expected = value.map(|value| model.entry_for_reads(self.name, key.as_bytes(), &value));
        let outlines = ReadOp::Outlines { bucket: self.name.clone(), keys: vec![key.clone()], bytes_max: usize::MAX };
        let Reply::Entries(found) = self.read(outlines)? else { return Err(unexpected("outlines")) };
        compare("an outline", &found[0].as_ref().map(outline), &expected.as_ref().map(outline))?;
        compare("a get", &self.read(ReadOp::get(self.name.clone(), key))?, &Reply::Entry(expected))?;

        let all = model.list(self.name, &KeyRange::default(), None).unwrap_or_default();
        let counted = self.pages(ReadOp::Count { bucket: self.name.clone(), with_sizes: true })?;
        let expected = all.iter().map(|(key, value)| outline(&model.entry_for_reads(self.name, key, value)));
        compare_lists("a counted key", &counted.iter().map(outline).collect::<Vec<_>>(), &expected.collect::<Vec<_>>())
    }

    /// drey may end a scan early, if it says that there is more. A query that it ends early names its rest.
    fn queries(&mut self, history: &History) -> Result<(), String> {
        let model = &self.judge.model;
        let query = self.generator.query();
        if query.read.at.is_none_or(|at| history.check_visible(at).is_ok())
            && let Outcome::Found(found @ Found { rest: None, .. }) =
                self.read_keyspace(KeyspaceRead::Query(query.clone()))?
        {
            compare(&format!("{query:?}"), &Ok(found), &model.query(self.name, &query))?;
        }
        let read = self.generator.range_read();
        if read.at.is_some_and(|at| history.check_readable(at).is_err()) {
            return Ok(());
        }
        let what = format!("{read:?}");
        let query = Query { read: read.clone(), ..Query::new(read.range.clone()) };
        let mut expected = model.query(self.name, &query).map_err(unexpected)?;
        let scan = Transaction::new(Vec::new(), vec![TransactionOp::Scan(read)], Vec::new());
        let Outcome::Branch(branch) = self.read_keyspace(KeyspaceRead::Transaction(scan))? else {
            return Err(unexpected(what));
        };
        let [TransactionResult::Scan { entries, more }] = &branch.results[..] else { return Err(unexpected(branch)) };
        if *more {
            expected.entries.truncate(entries.len());
        }
        compare(&what, &(entries, *more || !expected.more), &(&expected.entries, true))
    }

    /// drey may give the search up. It may also report a removal that is compacted, but not yet forgotten.
    fn last_removal(&mut self, history: &History) -> Result<(), String> {
        let range = self.generator.range();
        let until = self.generator.version();
        let removals = history.changes.iter().filter(|change| match change.kind {
            // A key that had expired before the history began is in none of its states.
            ChangeKind::Delete | ChangeKind::Expire => range.contains(&change.key) && change.previous.is_some(),
            ChangeKind::Clear => true,
            ChangeKind::Put | ChangeKind::Drop => false,
        });
        let last = removals.map(|change| change.version).filter(|version| *version <= until).max();
        let what = format!("the last removal from {range:?} until {until}");
        match self.read_keyspace(KeyspaceRead::LastRemoval { ranges: Vec::<KeyRange>::from([range]), until })? {
            Outcome::LastRemoval { version: Some(found), first } => {
                compare(&what, &found.max(first), &last.unwrap_or(Version(0)).max(history.first))
            }
            Outcome::LastRemoval { version: None, .. } => Ok(()),
            outcome => Err(unexpected(outcome)),
        }
    }

    fn leases(&mut self, keyspace: &Keyspace) -> Result<(), String> {
        let live = || keyspace.leases.iter().filter(|(_, lease)| lease.ttl_ms > 0);
        let mut found = Vec::new();
        let mut from = Some(0);
        while let Some(first) = from {
            let outcome = self.read_keyspace(KeyspaceRead::Leases { from: first })?;
            let Outcome::Leases { leases, next } = outcome else { return Err(unexpected(outcome)) };
            found.extend(leases.iter().map(|lease| (lease.id, lease.ttl_ms)));
            from = next;
        }
        compare("the leases", &found, &live().map(|(id, lease)| (*id, lease.ttl_ms)).collect())?;

        let mut found = Vec::new();
        let mut from = Some(0);
        while let Some(first) = from {
            let outcome = self.read_keyspace(KeyspaceRead::Sessions { from: first })?;
            let Outcome::Sessions { sessions, next, index } = outcome else { return Err(unexpected(outcome)) };
            let epoch_start = self.judge.model.version_of(self.name).start_of_epoch();
            compare("the index of the sessions", &index, &(epoch_start.0 + keyspace.lease_events()))?;
            found.extend(sessions);
            from = next;
        }
        // The list has a session until the last of its locks is released, which can take several steps.
        compare_lists("a session", &found, keyspace.leases.iter().filter_map(|(_, lease)| lease.session.as_ref()))?;

        let id = self.generator.lease();
        let lease = live().find(|(other, _)| **other == id).map(|(_, lease)| lease);
        let outcome = self.read_keyspace(KeyspaceRead::Session { id })?;
        let Outcome::Sessions { sessions, .. } = outcome else { return Err(unexpected(outcome)) };
        compare_lists(&format!("session {id}"), &sessions, lease.and_then(|lease| lease.session.as_ref()))?;

        let mut found = Vec::new();
        let mut from = Some(Bytes::new());
        while from.is_some() {
            let outcome = self.read_keyspace(KeyspaceRead::Lease { id, keys_from: from })?;
            let Outcome::Lease { keys, next, .. } = outcome else { return Err(unexpected(outcome)) };
            found.extend(keys);
            from = next;
        }
        let all = self.judge.model.list(self.name, &KeyRange::default(), None).unwrap_or_default();
        let expected = all.iter().filter(|(_, value)| lease.is_some() && value.lease == id).map(|(key, _)| key);
        compare_lists(&format!("a key of lease {id}"), &found, expected)
    }
}
