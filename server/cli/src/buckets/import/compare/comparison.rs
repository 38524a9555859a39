//! Compares all keys of a source with those of a bucket.

use std::{fmt, io};

use bytes::Bytes;
use drey_client::proto::KeyRange;
use drey_client::{Code, Error, Scan};
use drey_core::limits::TTL_MS_MAX;
use drey_core::name::after_prefix;
use drey_node::runtime;
use drey_rows::Row;
use drey_service::collections::part_of;
use drey_service::text::duration;

use super::fingerprint::{Digester, Fingerprint, TYPES};
use super::piles::{OF_DREY, Pair, Piles};
use crate::buckets::import::{Losses, Source, TIMEOUT_MIN, failed};
use crate::keys::flags::Flags;
use crate::output::printable;
use crate::output::progress::Progress;
use crate::{Context, Failure};

/// A time to live counts from the write, which follows the read of the source by some time.
const TOLERANCE_MS: u64 = 5_000;

/// How exactly times to live must agree.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::buckets::import) enum Times {
    Equal,
    /// Both keys expire, or none: the source has no clock, or renews its leases.
    Present,
    /// Leases are only copied now and then before the switch.
    Ignored,
}

pub(in crate::buckets::import) struct Comparison {
    piles: Piles,
    times: Times,
    /// Whether the source has revisions.
    has_versions: bool,
    /// Whether the source has the flags of Consul.
    has_flags: bool,
    /// The source has only the keys that begin with this.
    pub prefix: Bytes,
    /// Whether the bucket gives a time to live to the rows that name none.
    pub has_default_ttl: bool,
    keys: u64,
    /// The keys of the source that drey cannot hold.
    pub losses: Losses,
    /// Whether the bucket has an import that has not switched.
    pub is_unfinished: bool,
}

pub(in crate::buckets::import) struct Difference {
    pub key: Bytes,
    /// None if the source lacks the key.
    pub origin: Option<u16>,
    pub how: String,
    pub has_expiring_fields: bool,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` {}", printable(&self.key), self.how)
    }
}

fn no_room(error: io::Error) -> Failure {
    Failure::local("cannot use a temporary file in TMPDIR", &error)
}

impl Comparison {
    pub(in crate::buckets::import) fn new(times: Times) -> Comparison {
        Comparison {
            piles: Piles::new(),
            times,
            has_versions: false,
            has_flags: false,
            prefix: Bytes::new(),
            has_default_ttl: false,
            keys: 0,
            losses: Losses::default(),
            is_unfinished: false,
        }
    }

    /// Returns the number of the source's keys, after the last differences.
    pub(in crate::buckets::import) fn keys(&self) -> u64 {
        self.keys
    }

    /// Adds a key of the source. A later one with the same name replaces it.
    pub(in crate::buckets::import) fn add(&mut self, print: &Fingerprint, origin: u16) -> Result<(), Failure> {
        self.has_versions |= print.version > 0;
        self.piles.add(print, origin).map_err(no_room)
    }

    pub(in crate::buckets::import) fn add_source(
        &mut self,
        source: &mut dyn Source,
        origin: u16,
    ) -> Result<(), Failure> {
        let progress = Progress::count(true, "rows compared");
        self.add_rows(source, origin, |count| {
            progress.set(count);
            true
        })
    }

    /// Now and then, `goes_on` gets the number of rows so far, and can stop it.
    pub(in crate::buckets::import) fn add_rows(
        &mut self,
        source: &mut dyn Source,
        origin: u16,
        goes_on: impl Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        let mut digester = Digester::default();
        let mut count = 0_u64;
        while let Some(row) = source.next_row()? {
            if let Some(print) = digester.take(row, runtime::now().wall_ms) {
                self.has_flags |= source.flags().is_some();
                self.add(&Fingerprint { flags: source.flags().unwrap_or(0), ..print }, origin)?;
            }
            count += 1;
            if count.is_multiple_of(1_000) && !goes_on(count) {
                break;
            }
        }
        self.losses.extend(source.take_losses());
        Ok(())
    }

    /// Adds the current keys of a bucket. One that does not exist has none.
    pub(in crate::buckets::import) async fn add_bucket(
        &mut self,
        context: &Context,
        name: &str,
    ) -> Result<(), Failure> {
        let bucket = context.client.with_timeout(context.client.timeout().max(TIMEOUT_MIN)).bucket(name);
        self.is_unfinished = context.client.describe_bucket(name).await.is_ok_and(|it| it.importing.is_some());
        match self.add_scan(&bucket, Scan::prefix(self.prefix.clone()).elements()).await? {
            Err(error) if error.code != Code::BucketNotFound => {
                Err(failed(context, name, format!("cannot read bucket `{name}`"), &error))
            }
            _ => Ok(()),
        }
    }

    /// Adds keys of drey, after those of the source.
    pub(in crate::buckets::import) async fn add_scan(
        &mut self,
        bucket: &drey_client::Bucket,
        scan: Scan,
    ) -> Result<Result<(), Error>, Failure> {
        let (mut digester, mut chunks) = match bucket.scan(scan).await {
            Ok(chunks) => (Digester::default(), chunks),
            Err(error) => return Ok(Err(error)),
        };
        let range = KeyRange { start: Some(self.prefix.clone()), end: after_prefix(&self.prefix), prefix: None };
        let mut flags = Flags::new(self.has_flags.then_some(range), None);
        loop {
            let chunk = match chunks.next_chunk().await {
                Ok(Some(chunk)) => chunk,
                end => return Ok(end.map(drop)),
            };
            let now_ms = runtime::now().wall_ms;
            for entry in chunk.entries {
                let flags = match flags.of(bucket, &entry.key).await {
                    Ok(flagged) => flagged.flags,
                    Err(error) => return Ok(Err(error)),
                };
                let print =
                    Fingerprint::of_string(entry.key, &entry.value, entry.ttl_ms.map_or(0, |ttl_ms| now_ms + ttl_ms));
                self.piles.add(&Fingerprint { version: entry.version, flags, ..print }, OF_DREY).map_err(no_room)?;
            }
            for part in chunk.parts {
                let part = part_of(part).map_err(io::Error::other)?;
                let row = Row {
                    key: part.key.as_bytes().clone(),
                    value: Bytes::new(),
                    ttl_ms: part.ttl_ms,
                    part: Some(Box::new(part)),
                };
                digester.take(row, now_ms).map_or(Ok(()), |print| self.piles.add(&print, OF_DREY)).map_err(no_room)?;
            }
        }
    }

    /// Returns some of the differences, perhaps none, until all keys are compared.
    pub(in crate::buckets::import) fn next_differences(&mut self) -> Result<Option<Vec<Difference>>, Failure> {
        let Some(pairs) = self.piles.take().map_err(no_room)? else { return Ok(None) };
        self.keys += pairs.values().filter(|pair| pair.source.is_some()).count() as u64;
        let now_ms = runtime::now().wall_ms;
        let difference = |(key, pair): (Bytes, Pair)| {
            let how = self.judge(&pair, now_ms)?;
            let (source, origin) = pair.source.unzip();
            let has_expiring_fields = source.iter().chain(&pair.copy).any(|print| print.fields_expire_ms > 0);
            Some(Difference { key, origin, how, has_expiring_fields })
        };
        Ok(Some(pairs.into_iter().filter_map(difference).collect()))
    }

    fn judge(&self, pair: &Pair, now_ms: u64) -> Option<String> {
        // The two sides are read at different times, between which a key may expire.
        let expires_by =
            |print: &Fingerprint, time_ms| self.times == Times::Equal && (1..=time_ms).contains(&print.expires_ms);
        let (source, copy) = match (&pair.source, &pair.copy) {
            (Some((source, _)), Some(copy)) => (source, copy),
            (Some((source, _)), None) if !expires_by(source, now_ms) => {
                return Some("is only in the source".to_owned());
            }
            (None, Some(copy)) if !expires_by(copy, now_ms + TOLERANCE_MS) => {
                return Some("is only in drey".to_owned());
            }
            _ => return None,
        };
        let name = |print: &Fingerprint| TYPES[usize::from(print.kind.unwrap_or_default())];
        let left = |print: &Fingerprint| match print.expires_ms {
            0 => "never".to_owned(),
            _ if self.times != Times::Equal => "expires".to_owned(),
            expires_ms => format!("in {}", duration::format(expires_ms.saturating_sub(now_ms))),
        };
        Some(if source.kind != copy.kind {
            format!("is a {} in the source, and a {} in drey", name(source), name(copy))
        } else if source.digest != copy.digest {
            format!("has {}", if source.kind == Some(0) { "another value" } else { "other elements" })
        } else if source.flags != copy.flags {
            format!("has the flags {} in the source, and {} in drey", source.flags, copy.flags)
        } else if self.has_versions && source.version != copy.version {
            format!("has revision {} in the source, and {} in drey", source.version, copy.version)
        } else if !self.agree(source.expires_ms, copy.expires_ms, now_ms) {
            format!("has another time to live: {} in the source, {} in drey", left(source), left(copy))
        } else if !self.agree(source.fields_expire_ms, copy.fields_expire_ms, now_ms) {
            "has fields with other times to live".to_owned()
        } else {
            return None;
        })
    }

    fn agree(&self, one_ms: u64, other_ms: u64, now_ms: u64) -> bool {
        // An import cuts longer times, each from its own moment.
        let are_cut = one_ms.min(other_ms) > now_ms + TTL_MS_MAX / 2;
        match self.times {
            Times::Equal => one_ms.abs_diff(other_ms) <= TOLERANCE_MS || are_cut,
            Times::Present => (one_ms == 0) == (other_ms == 0) || (one_ms == 0 && self.has_default_ttl),
            Times::Ignored => true,
        }
    }
}
