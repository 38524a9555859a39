//! Tests the checkers with false replies. Some replies of the nodes are changed before the clients
//! receive them. Each kind of change breaks one invariant, and the checkers must report exactly
//! that invariant. Only `tests/false_replies.rs` uses this: no seed does.

use std::collections::BTreeMap;

use bytes::Bytes;
use drey_core::name::{BucketName, Key};
use drey_core::operation::{BatchOp, Command, Entry, Operation, ReadMode, ReadOp, Reply, Write};
use drey_core::{Error, Version};

use crate::checkers::{ONE_VERSION, counters, expiry, local_reads, locks, scans};
use crate::rng::Rng;
use crate::workloads::{invalid_requests, limited_bucket, watches};

/// How many of the matching replies are changed, in per mille.
const FORGED: u32 = 100;

macro_rules! false_replies {
    ($($(#[$doc:meta])* $name:ident breaks $invariant:expr,)*) => {
        /// A kind of false reply.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FalseReply { $($(#[$doc])* $name,)* }

        impl FalseReply {
            /// All kinds.
            pub const ALL: &'static [FalseReply] = &[$(FalseReply::$name,)*];

            /// Returns the invariant that it breaks.
            pub fn law(self) -> &'static str {
                match self { $(FalseReply::$name => $invariant,)* }
            }
        }
    };
}

false_replies! {
    /// An existing key is reported as absent.
    Absent breaks "linearizability",
    /// An existing key is reported as absent when everything is read for the last time.
    LostAtTheEnd breaks "acknowledged implies durable",
    /// A write has an old version.
    OldVersion breaks "versions never fall",
    /// In the last reads, a value has another version.
    OtherVersion breaks ONE_VERSION,
    /// A transaction does not return what it read.
    BlindTxn breaks "linearizability",
    /// A key of a dropped bucket still exists.
    DroppedComesBack breaks "linearizability",
    /// The creation of a new bucket reports that it existed.
    MadeBefore breaks "linearizability",
    /// A scan omits a key.
    ScanSkips breaks scans::INVARIANT,
    /// A watch omits a change.
    ChangeMissing breaks watches::INVARIANT,
    /// A page of a scan has another version.
    PagesDiffer breaks scans::INVARIANT,
    /// A local read returns an older value.
    LocalGoesBack breaks local_reads::BACK,
    /// A local read returns a value whose write was refused.
    LocalShowsRefused breaks local_reads::UNWRITTEN_VALUE,
    /// Two increments return the same sum.
    UpdateLost breaks counters::LOST,
    /// A sum is larger than all increments together.
    AddedTwice breaks counters::TWICE,
    /// A read returns an older sum.
    OldSum breaks counters::STALE,
    /// A lock is granted to a second client.
    TwoHolders breaks locks::TWO,
    /// A lock disappears while a client holds it.
    LockGone breaks locks::TAKEN_AWAY,
    /// An invalid request succeeds.
    Misuse breaks invalid_requests::INVARIANT,
    /// A bucket is larger than its limit.
    BucketTooLarge breaks limited_bucket::INVARIANT,
    /// A key expires too early.
    ExpiredEarly breaks expiry::EARLY,
    /// An expired key exists again.
    ExpiredComesBack breaks expiry::BACK,
    /// A key never expires.
    ExpiredStays breaks expiry::LATE,
}

type Name = (BucketName, Key);

/// Changes replies.
pub struct ReplyForger {
    kind: FalseReply,
    rng: Rng,
    /// For each key, its latest value in any reply, and the one before.
    seen: BTreeMap<Name, [Option<Entry>; 2]>,
    refused: BTreeMap<Name, Bytes>,
}

impl ReplyForger {
    /// Creates a forger of one kind of false reply.
    pub fn new(kind: FalseReply, rng: Rng) -> ReplyForger {
        ReplyForger { kind, rng, seen: BTreeMap::new(), refused: BTreeMap::new() }
    }

    /// Changes a reply, if it matches. `is_final`: this is one of the last reads.
    pub fn forge(&mut self, asked: &Operation, answer: &mut Result<Reply, Error>, is_final: bool) {
        let forges_now = self.rng.chance(FORGED);
        match asked {
            Operation::Read(_, mode, ReadOp::Get { bucket, key, .. }) => {
                let name = (bucket.clone(), key.clone());
                // Only true replies are remembered.
                match self.get(&name, *mode, answer, is_final, forges_now) {
                    Some(forged) => *answer = forged,
                    None => self.remember(name, answer),
                }
            }
            Operation::Read(_, mode, ReadOp::GetMany { bucket, keys, .. }) => {
                if self.kind == FalseReply::DroppedComesBack
                    && *mode == ReadMode::Linearizable
                    && !is_final
                    && matches!(answer, Err(Error::BucketNotFound(_)))
                {
                    self.resurrect(bucket, keys, answer);
                }
                let Ok(Reply::Entries(entries)) = answer else { return };
                for (key, entry) in keys.iter().zip(entries) {
                    let (name, answer) = ((bucket.clone(), key.clone()), Ok(Reply::Entry(entry.clone())));
                    match self.get(&name, *mode, &answer, is_final, forges_now) {
                        Some(Ok(Reply::Entry(forged))) => *entry = forged,
                        _ => self.remember(name, &answer),
                    }
                }
            }
            Operation::Read(_, _, op) => self.page(op, answer, forges_now),
            Operation::Write(command) => self.write(command, answer, forges_now),
            _ => {}
        }
    }

    /// Replaces the reply with the latest values of these keys, if there are any.
    fn resurrect(&self, bucket: &BucketName, keys: &[Key], answer: &mut Result<Reply, Error>) {
        let latest = |key: &Key| self.seen.get(&(bucket.clone(), key.clone())).and_then(|[latest, _]| latest.clone());
        let seen: Vec<Option<Entry>> = keys.iter().map(latest).collect();
        if seen.iter().any(Option::is_some) {
            *answer = Ok(Reply::Entries(seen));
        }
    }

    fn remember(&mut self, name: Name, answer: &Result<Reply, Error>) {
        if let Ok(Reply::Entry(Some(entry))) = answer {
            let [latest, before] = self.seen.entry(name).or_default();
            if latest.as_ref().is_none_or(|latest| latest.version < entry.version) {
                *before = latest.replace(entry.clone());
            }
        }
    }

    /// Returns the false reply for one key, if there is one.
    fn get(
        &mut self,
        name: &Name,
        mode: ReadMode,
        answer: &Result<Reply, Error>,
        is_final: bool,
        forges_now: bool,
    ) -> Option<Result<Reply, Error>> {
        let starts = |prefix: &str| name.1.as_bytes().starts_with(prefix.as_bytes());
        let (is_local, is_timed) = (mode == ReadMode::Local, starts("timed-"));
        let [latest, before] = self.seen.get(name).cloned().unwrap_or_default();
        let forged = match (self.kind, answer) {
            (FalseReply::Absent, Ok(Reply::Entry(Some(_))))
                if starts("key-") && !is_local && !is_final && forges_now =>
            {
                None
            }
            (FalseReply::LostAtTheEnd, Ok(Reply::Entry(Some(_)))) if starts("key-") && is_final => None,
            (FalseReply::OtherVersion, Ok(Reply::Entry(Some(entry)))) if starts("key-") && is_final => {
                Some(Entry { version: Version(entry.version.0 + 1), ..entry.clone() })
            }
            (FalseReply::DroppedComesBack, Err(Error::BucketNotFound(_))) if !is_local && !is_final => Some(latest?),
            (FalseReply::LocalGoesBack, Ok(Reply::Entry(Some(_)))) if is_local && forges_now => Some(before?),
            (FalseReply::LocalShowsRefused, Ok(Reply::Entry(Some(entry)))) if is_local => {
                Some(Entry { value: self.refused.get(name)?.clone(), ..entry.clone() })
            }
            (FalseReply::OldSum, Ok(Reply::Entry(Some(_)))) if starts("counter-") && forges_now && !is_final => {
                Some(before?)
            }
            (FalseReply::AddedTwice, Ok(Reply::Entry(Some(entry)))) if starts("counter-") && is_final => {
                let sum: u64 = std::str::from_utf8(&entry.value).ok()?.parse().ok()?;
                // This is more than all increments with unknown outcomes.
                Some(Entry { value: (sum + 1_000_000).to_string().into(), ..entry.clone() })
            }
            // The client must not find out that it does not hold the lock.
            (FalseReply::TwoHolders, Ok(_)) if starts("lock-") && !is_final => {
                return Some(Err(Error::DeadlineExceeded));
            }
            (FalseReply::LockGone, Ok(Reply::Entry(Some(_)))) if starts("lock-") && forges_now && !is_final => None,
            (FalseReply::ExpiredEarly, Ok(Reply::Entry(Some(_)))) if is_timed && forges_now => None,
            (FalseReply::ExpiredComesBack, Ok(Reply::Entry(None))) if is_timed && forges_now => Some(latest?),
            (FalseReply::ExpiredStays, Ok(Reply::Entry(None))) if is_timed => Some(latest?),
            _ => return None,
        };
        Some(Ok(Reply::Entry(forged)))
    }

    fn page(&self, op: &ReadOp, answer: &mut Result<Reply, Error>, forges_now: bool) {
        match (self.kind, op, answer) {
            (FalseReply::ScanSkips, ReadOp::Scan { .. }, Ok(Reply::Page(page))) if forges_now => {
                page.entries.pop();
            }
            (FalseReply::ChangeMissing, ReadOp::Changes { .. }, Ok(Reply::Changes(found))) if forges_now => {
                found.changes.pop();
            }
            (FalseReply::PagesDiffer, ReadOp::ScanNext { .. }, Ok(Reply::Page(page))) if forges_now => {
                page.version = Version(page.version.0 + 1);
            }
            (FalseReply::BucketTooLarge, ReadOp::DescribeBucket { .. }, Ok(Reply::Buckets(found))) => {
                found.iter_mut().for_each(|bucket| bucket.bytes_estimate += 1_000_000);
            }
            _ => {}
        }
    }

    fn write(&mut self, command: &Command, answer: &mut Result<Reply, Error>, forges_now: bool) {
        if let Write::Put { key, value, .. } = &command.write
            && command.id.is_none()
            && matches!(
                answer,
                Err(Error::NoLeader | Error::NotReady(_) | Error::Overloaded(_) | Error::QuotaExceeded(_))
            )
        {
            self.refused.insert((command.bucket.clone(), key.clone()), value.clone());
        }
        let key_starts = |key: &Key, prefix: &str| key.as_bytes().starts_with(prefix.as_bytes());
        match (self.kind, &command.write, answer) {
            (FalseReply::OldVersion, Write::Put { key, .. }, Ok(Reply::Put { applied: true, version, .. }))
                if key_starts(key, "key-") && forges_now =>
            {
                *version = Version(1);
            }
            (FalseReply::BlindTxn, Write::Txn { compare, .. }, Ok(Reply::Txn { results, .. }))
                if compare.iter().all(|(key, _)| key_starts(key, "key-")) =>
            {
                results.iter_mut().for_each(|result| result.entry = None);
            }
            (FalseReply::MadeBefore, Write::CreateBucket { .. }, Ok(Reply::Created { created, .. })) if forges_now => {
                *created = false;
            }
            (FalseReply::UpdateLost, Write::Put { key, .. }, Ok(Reply::Put { applied, .. }))
                if key_starts(key, "counter-") =>
            {
                *applied = true;
            }
            (FalseReply::UpdateLost, Write::Batch { ops }, Ok(Reply::Batch { results, .. })) if forges_now => {
                if let ([BatchOp::Increment { by, .. }], [result]) = (&ops[..], &mut results[..])
                    && let Some(entry) = &mut result.entry
                    && let Some(sum) = std::str::from_utf8(&entry.value).ok().and_then(|sum| sum.parse::<i64>().ok())
                {
                    entry.value = (sum - by).max(*by).to_string().into();
                }
            }
            (FalseReply::TwoHolders, Write::Put { key, .. }, Ok(Reply::Put { applied, .. }))
                if key_starts(key, "lock-") && forges_now =>
            {
                *applied = true;
            }
            (FalseReply::TwoHolders, Write::Delete { key, .. }, answer @ Ok(_)) if key_starts(key, "lock-") => {
                *answer = Err(Error::DeadlineExceeded);
            }
            (FalseReply::Misuse, _, answer @ Err(Error::InvalidArgument(_))) => *answer = Ok(Reply::Done),
            _ => {}
        }
    }
}
