//! `drey diff`, and the differences between two states of a bucket.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Instant;
use std::{fmt, io};

use bytes::Bytes;
use clap::Args;
use drey_client::proto::{Entry, FlaggedEntry, KeyRange, Moment};
use drey_client::{Bucket, Error, ReadMode, Scan};
use drey_core::name::after_prefix;
use drey_service::json::JsonBytes;
use drey_service::kubernetes::Object;
use drey_service::text::duration;
use drey_service::text::numbers::format_count;
use serde::Serialize;

use super::{failed, parse_moment, version_at};
use crate::keys::flags::Flags;
use crate::keys::object::{self, SecretsOption};
use crate::keys::scan::{EntryLine, shortened};
use crate::output::{Output, printable, shell_word};
use crate::{Context, Failure};

/// How much of each state is in memory at once.
const FETCHED_KEYS_MAX: u64 = 4_000;
const FETCHED_BYTES_MAX: usize = 16 << 20;
/// How much of two long values a terminal shows before their first difference.
const CONTEXT_BYTES: usize = 20;
/// How many changed fields of an object a terminal shows.
const FIELDS_SHOWN_MAX: usize = 200;
/// Expiry times that are closer count as equal, because replies only have the time that is left.
const EXPIRY_ERROR_MS: u64 = 5_000;

#[derive(Debug, Args)]
pub(super) struct Selection {
    /// The bucket
    pub bucket: String,
    /// Only this key
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Only keys that start with this prefix
    #[arg(long, value_name = "PREFIX", conflicts_with = "key")]
    prefix: Option<OsString>,
}

#[derive(Debug, Args)]
pub struct DiffArgs {
    #[command(flatten)]
    selection: Selection,
    /// The earlier state: a version, or a time such as '10m ago'
    #[arg(long, value_name = "WHEN", value_parser = parse_moment)]
    since: Moment,
    /// The later state
    #[arg(long, value_name = "WHEN", value_parser = parse_moment, default_value = "now")]
    until: Moment,
    #[command(flatten)]
    secrets: SecretsOption,
}

impl Selection {
    /// Returns the key or the prefix as it can be typed, with a space behind it.
    pub(super) fn typed(&self) -> String {
        let word = |word: &OsString, name| shell_word(word.as_encoded_bytes(), name);
        let of_key = self.key.as_ref().map(|key| word(key, "KEY") + " ");
        of_key
            .or(self.prefix.as_ref().map(|prefix| format!("--prefix {} ", word(prefix, "PREFIX"))))
            .unwrap_or_default()
    }

    pub(super) fn names_key(&self) -> bool {
        self.key.is_some()
    }

    fn range(&self) -> Result<KeyRange, Failure> {
        range_of(&self.bucket, self.key.as_ref(), self.prefix.as_ref())
    }
}

/// Returns the range of a key, of a prefix, or else of the whole bucket.
pub(super) fn range_of(bucket: &str, key: Option<&OsString>, prefix: Option<&OsString>) -> Result<KeyRange, Failure> {
    let Some(word) = key.or(prefix) else { return Ok(KeyRange::default()) };
    let start = Bytes::from(word.clone().into_vec());
    // An empty variable in a script must not change a whole bucket.
    if start.is_empty() {
        return Err(Failure::usage(
            "the key or the prefix is empty",
            "for the whole bucket, leave it out",
            &format!("drey scan {}", shell_word(bucket.as_bytes(), "BUCKET")),
        ));
    }
    let end = if key.is_some() { Some(after(&start)) } else { after_prefix(&start) };
    Ok(KeyRange { start: Some(start), end, prefix: None })
}

pub(super) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

pub(super) async fn diff(context: &mut Context, args: DiffArgs) -> Result<(), Failure> {
    let DiffArgs { selection, since, until, secrets } = args;
    let since = version_at(context, &selection.bucket, since, ReadMode::Linearizable).await?;
    let until = version_at(context, &selection.bucket, until, ReadMode::Linearizable).await?;
    let (mut differences, mut counts) = (Differences::new(context, &selection, since, until)?, Counts::default());
    while let Some(difference) = differences.next(context).await? {
        counts.add(&difference);
        difference.print(&mut context.output, secrets)?;
    }
    if !context.output.is_json() {
        context.output.line(&format!("from version {since} to {until}: {counts}"))?;
    }
    Ok(())
}

/// A key whose value, expiry time or flags differ.
#[derive(Default)]
pub(super) struct Difference {
    pub key: Bytes,
    pub before: Option<Entry>,
    pub after: Option<Entry>,
    /// The flags, the lease and the lock of both.
    pub facts: [FlaggedEntry; 2],
}

impl Difference {
    pub(super) fn print(&self, output: &mut Output, secrets: SecretsOption) -> io::Result<()> {
        #[derive(Serialize)]
        struct Line<'a> {
            key: JsonBytes<'a>,
            before: Option<EntryLine<'a>>,
            after: Option<EntryLine<'a>>,
            /// Those before and after, if they differ.
            #[serde(skip_serializing_if = "Option::is_none")]
            flags: Option<[u64; 2]>,
        }
        let flags = Some(self.facts.each_ref().map(|facts| facts.flags)).filter(|[before, after]| before != after);
        if output.is_json() {
            let [before, after] = [&self.before, &self.after].map(|side| Some(EntryLine::new(side.as_ref()?, false)));
            return output.json(&Line { key: JsonBytes(&self.key), before, after, flags });
        }
        let both = self.before.as_ref().zip(self.after.as_ref());
        let values = both.map(|(before, after)| [&before.value[..], &after.value[..]]);
        let has_object = output.is_terminal() && values.iter().flatten().any(|value| Object::of(value).is_some());
        let skipped = match values {
            Some([before, after]) if !has_object => skipped_bytes(before, after),
            _ => 0,
        };
        for (side, (sign, entry)) in [('-', &self.before), ('+', &self.after)].into_iter().enumerate() {
            let Some(Entry { value, ttl_ms, .. }) = entry else { continue };
            let value = match output.is_terminal() {
                true => format!("{}{}", if skipped > 0 { "…" } else { "" }, shortened(&value[skipped..])),
                false => printable(value),
            };
            let expires = expiry_note(*ttl_ms);
            let flags = flags
                .filter(|flags| flags[side] != 0)
                .map(|flags| format!("  (flags {})", flags[side]))
                .unwrap_or_default();
            output.line(&format!("{sign} {}  {value}{expires}{flags}", printable(&self.key)))?;
        }
        match values {
            Some(values) if has_object => object::print_changes(output, values, secrets, FIELDS_SHOWN_MAX),
            _ => Ok(()),
        }
    }
}

/// Returns the text that follows a value with a time to live.
pub(super) fn expiry_note(ttl_ms: Option<u64>) -> String {
    match ttl_ms {
        None => String::new(),
        Some(1) => "  (has expired)".to_owned(),
        Some(ms) => format!("  (expires in {})", duration::format(ms)),
    }
}

fn are_equal(one: &Entry, other: &Entry) -> bool {
    let [one_ms, other_ms] = [one, other].map(|entry| entry.ttl_ms.unwrap_or(u64::MAX));
    one.value == other.value && one_ms.abs_diff(other_ms) < EXPIRY_ERROR_MS
}

/// Returns how much of the common beginning of two values must go, so that a line shows where they differ.
fn skipped_bytes(one: &[u8], other: &[u8]) -> usize {
    let common = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    let begins_character = |at: &usize| one[*at] & 0xc0 != 0x80;
    (CONTEXT_BYTES..common.saturating_sub(CONTEXT_BYTES)).rfind(begins_character).unwrap_or(0)
}

/// The numbers of differences.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Counts {
    added: u64,
    changed: u64,
    deleted: u64,
}

impl Counts {
    pub(super) fn add(&mut self, difference: &Difference) {
        match (&difference.before, &difference.after) {
            (None, _) => self.added += 1,
            (_, None) => self.deleted += 1,
            _ => self.changed += 1,
        }
    }

    /// Returns the number of deleted keys, if there is no other difference.
    pub(super) fn only_deleted(self) -> Option<u64> {
        (self.deleted == self.total()).then_some(self.deleted)
    }

    pub(super) fn total(self) -> u64 {
        self.added + self.changed + self.deleted
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [added, changed, deleted] = [self.added, self.changed, self.deleted].map(format_count);
        write!(f, "{added} added, {changed} changed, {deleted} deleted")
    }
}

/// The differences between two versions, in the order of keys.
pub(super) struct Differences {
    bucket: Bucket,
    before: State,
    after: State,
}

impl Differences {
    pub(super) fn new(
        context: &Context,
        selection: &Selection,
        before: u64,
        after: u64,
    ) -> Result<Differences, Failure> {
        let rest = (before != after).then_some(selection.range()?);
        let [before, after] = [before, after].map(|version| State {
            version,
            fetched: [].into(),
            fetched_at: Instant::now(),
            rest: rest.clone(),
            flags: Flags::new(rest.clone(), Some(version)),
        });
        Ok(Differences { bucket: context.client.bucket(&selection.bucket), before, after })
    }

    pub(super) async fn next(&mut self, context: &Context) -> Result<Option<Difference>, Failure> {
        loop {
            for state in [&mut self.before, &mut self.after] {
                state.fetch(&self.bucket).await.map_err(|error| failed(context, "read", self.bucket.name(), &error))?;
            }
            let (key, order) = match (self.before.fetched.front(), self.after.fetched.front()) {
                (Some(before), Some(after)) => ((&before.key).min(&after.key).clone(), before.key.cmp(&after.key)),
                (Some(before), None) => (before.key.clone(), Ordering::Less),
                (None, Some(after)) => (after.key.clone(), Ordering::Greater),
                (None, None) => return Ok(None),
            };
            let before = self.before.take_if(order.is_le());
            let after = self.after.take_if(order.is_ge());
            let both = before.as_ref().zip(after.as_ref());
            if both.is_some_and(|(before, after)| before.version == after.version) {
                continue;
            }
            let unreadable = |error| failed(context, "read", self.bucket.name(), &error);
            let facts = [
                self.before.flags.of(&self.bucket, &key).await.map_err(unreadable)?,
                self.after.flags.of(&self.bucket, &key).await.map_err(unreadable)?,
            ];
            if facts[0].flags != facts[1].flags || !both.is_some_and(|(before, after)| are_equal(before, after)) {
                return Ok(Some(Difference { key, before, after, facts }));
            }
        }
    }
}

/// The keys at a version. No scan stays open: one state can wait long for the other, and a node
/// serves no client that leaves its replies unread.
struct State {
    version: u64,
    fetched: VecDeque<Entry>,
    fetched_at: Instant,
    rest: Option<KeyRange>,
    flags: Flags,
}

impl State {
    /// Takes the next entry, with what is left of its time to live by now.
    fn take_if(&mut self, is_next: bool) -> Option<Entry> {
        let entry = self.fetched.pop_front_if(|_| is_next)?;
        let left = |ms: u64| ms.saturating_sub(self.fetched_at.elapsed().as_millis() as u64).max(1);
        Some(Entry { ttl_ms: entry.ttl_ms.map(left), ..entry })
    }

    /// Fetches further keys if none are left.
    async fn fetch(&mut self, bucket: &Bucket) -> Result<(), Error> {
        let Some(range) = self.rest.take_if(|_| self.fetched.is_empty()) else { return Ok(()) };
        let mut chunks =
            bucket.scan(Scan::range(range.clone()).at_version(self.version).limit(FETCHED_KEYS_MAX)).await?;
        self.fetched_at = Instant::now();
        let mut bytes = 0;
        while bytes < FETCHED_BYTES_MAX
            && let Some(chunk) = chunks.next_chunk().await?
        {
            bytes += chunk.entries.iter().map(|entry| entry.key.len() + entry.value.len()).sum::<usize>();
            self.fetched.extend(chunk.entries);
        }
        if bytes >= FETCHED_BYTES_MAX || self.fetched.len() as u64 >= FETCHED_KEYS_MAX {
            self.rest = self.fetched.back().map(|last| KeyRange { start: Some(after(&last.key)), ..range });
        }
        Ok(())
    }
}
