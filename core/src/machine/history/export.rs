//! Reads a bucket with its history, for a backup: the leases, the first state, each change, the current keys.
//!
//! A part of a history is a list of [`Step`]s. Archives contain these bytes, so later versions must
//! read them. They describe writes and not records, so that no archive can make a store
//! inconsistent. Times are in milliseconds since 1970.

use bytes::Bytes;

use super::state::Order;
use super::{Gap, History, Kind, Past, PastScan, Position};
use crate::codec::{Codec, codec};
use crate::limits::{FORMER_VALUE_BYTES_MAX, SCAN_PAGE_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX, SCAN_PAGE_READ_BYTES_MAX};
use crate::machine::applier::Failure;
use crate::machine::record::{Lineage, StoredRecord};
use crate::machine::{Catalog, ScanEnd};
use crate::name::{BucketName, KeyRange};
use crate::operation::keyspace::locks::{Attributes, LockSession};
use crate::operation::{Entry, Moment};
use crate::store::{Read, StoreError};
use crate::types::Version;
use crate::wire::format::{FORMAT_WITH_FORKS, FORMAT_WITH_HISTORY, FORMAT_WITH_KEYSPACES, corrections};

/// A step that rebuilds a history.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Begin(Beginning),
    /// A key of the state before the first change.
    Key {
        key: Bytes,
        value: Bytes,
        expiry_ms: Option<u64>,
        version: Version,
        created: Version,
        puts: u64,
        lease: u64,
    },
    /// Only a put has a value and an expiry time.
    Change {
        key: Bytes,
        value: Bytes,
        expiry_ms: Option<u64>,
        version: Version,
        time_ms: u64,
        kind: Kind,
    },
    /// The last step, with the bucket's version.
    End(Version),
    /// A lease of a keyspace. Its time starts again.
    Lease {
        id: u64,
        ttl_ms: u64,
    },
    /// The lease of the put that follows in the same part.
    LeaseOfNext(u64),
    /// By how much the wall times of this part are ahead of the group's clock. No export has it: the
    /// leader adds it, from format 17 on.
    WallsAhead(i64),
    /// The attributes of the key or the put that follows in the same part.
    AttributesOfNext(Attributes),
    /// A session. It follows its lease.
    Session(LockSession),
    /// The history [yields](History::yields).
    Yields,
}

/// Returns the steps of a part, behind a [`Step::WallsAhead`].
pub(crate) fn steps_with_walls_ahead(steps: &Bytes, ahead_ms: i64) -> Bytes {
    let Some((count, rest)) = steps.split_first_chunk() else { return steps.clone() };
    let mut out = u32::from_le_bytes(*count).saturating_add(1).to_le_bytes().to_vec();
    Step::WallsAhead(ahead_ms).put(&mut out);
    out.extend_from_slice(rest);
    out.into()
}

impl Step {
    /// Returns the first format whose members apply it as this program does.
    pub(crate) fn format(&self) -> u16 {
        match self {
            Step::Yields => corrections::CONSUL_HISTORY_YIELDS,
            Step::AttributesOfNext(_) | Step::Session(_) => FORMAT_WITH_FORKS,
            Step::Lease { .. } | Step::LeaseOfNext(_) | Step::Key { lease: 1.., .. } => FORMAT_WITH_KEYSPACES,
            Step::Key { value, .. } | Step::Change { value, .. } if value.len() > FORMER_VALUE_BYTES_MAX => {
                FORMAT_WITH_KEYSPACES
            }
            Step::Key { .. } | Step::Change { .. } | Step::Begin(_) | Step::End(_) | Step::WallsAhead(_) => {
                FORMAT_WITH_HISTORY
            }
        }
    }

    fn of_attributes(attributes: Attributes) -> Option<Step> {
        (attributes != Attributes::NONE).then_some(Step::AttributesOfNext(attributes))
    }
}

/// See [`History`].
#[derive(Clone, Debug)]
pub(crate) struct Beginning {
    pub origin: u64,
    pub keep_ms: u64,
    pub first: Version,
    pub first_ms: u64,
    pub first_change: Version,
    pub named_since: Version,
    pub gaps: Vec<Gap>,
}

codec! {
    enum Step {
        0: Begin(beginning),
        1: Key { key, value, expiry_ms, version, created, puts, lease },
        2: Change { key, value, expiry_ms, version, time_ms, kind },
        3: End(version),
        4: Lease { id, ttl_ms },
        5: LeaseOfNext(id),
        6: WallsAhead(ahead_ms),
        7: AttributesOfNext(attributes),
        8: Session(session),
        9: Yields,
    }
}
codec! { struct Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps } }

/// An export in progress. All its pages must come from the same view, or compactions would overtake it.
#[derive(Clone, Debug)]
pub(crate) struct Export {
    bucket: BucketName,
    version: Version,
    next: Phase,
}

#[derive(Clone, Debug)]
enum Phase {
    Begin,
    Leases(u64),
    Sessions(u64),
    FirstState(KeyRange),
    Changes(Position),
    CurrentState(PastScan),
}

impl Export {
    pub(crate) fn new(bucket: BucketName) -> Export {
        Export { bucket, version: Version(0), next: Phase::Begin }
    }

    /// Returns the group's version, once a page was read. Later versions of the bucket can jump to it.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Reads the next page: current entries, or one entry that carries a part of the history.
    pub(crate) fn page(
        &mut self,
        catalog: &Catalog,
        reader: &dyn Read,
        clock_ms: u64,
    ) -> Result<(Vec<Entry>, ScanEnd), Failure> {
        let past = catalog.past(reader, &self.bucket, clock_ms)?;
        self.version = catalog.version;
        // An import may have written only a part of the last version.
        let last = past.history.complete_version().unwrap_or(past.history.version());
        past.history.check_complete_at(last)?;
        let (mut steps, mut next) = match &mut self.next {
            Phase::Begin if past.history.has_leases() => (past.beginning(), Phase::Leases(0)),
            Phase::Begin => (past.beginning(), Phase::FirstState(KeyRange::default())),
            Phase::Leases(from) => {
                let (leases, next) = past.leases(*from)?;
                let steps = leases.iter().map(|lease| Step::Lease { id: lease.id, ttl_ms: lease.ttl_ms });
                (steps.collect(), next.map_or(Phase::Sessions(0), Phase::Leases))
            }
            Phase::Sessions(from) => {
                let (sessions, next) = past.sessions(*from)?;
                let steps = sessions.into_iter().map(Step::Session);
                (steps.collect(), next.map_or(Phase::FirstState(KeyRange::default()), Phase::Sessions))
            }
            Phase::FirstState(range) => past.first_state(range)?,
            Phase::Changes(from) => past.changes_from(*from, last)?,
            Phase::CurrentState(scan) => return scan.page(catalog, reader, clock_ms),
        };
        if steps.is_empty() && matches!(self.next, Phase::Changes(_)) {
            steps.push(Step::End(last));
            let at = if last == past.history.version() { Moment::Now } else { Moment::Version(last) };
            let scan = PastScan::new(&self.bucket, KeyRange::default(), 0, false, false, at);
            next = Phase::CurrentState(scan.without_lease_times());
        }
        self.next = next;
        Ok((vec![Entry::of_history(steps.to_bytes())], ScanEnd::More))
    }
}

impl Past<'_> {
    fn beginning(&self) -> Vec<Step> {
        let History { origin, keep_ms, first, first_ms, first_change, named_since, gaps, .. } = self.history.clone();
        let first_ms = self.wall_ms(first_ms);
        let begin = Step::Begin(Beginning { origin, keep_ms, first, first_ms, first_change, named_since, gaps });
        [begin].into_iter().chain(self.history.yields().then_some(Step::Yields)).collect()
    }

    fn first_state(&self, range: &KeyRange) -> Result<(Vec<Step>, Phase), StoreError> {
        let first_change = self.history.first_change;
        let span = self.state(first_change.previous()).span(range, Order::default(), SCAN_PAGE_ENTRIES_MAX)?;
        let step = |(key, StoredRecord { header, value })| {
            let expiry_ms = header.expiry_ms.map(|expiry_ms| self.wall_ms(expiry_ms));
            let Lineage { created, puts, lease, attributes } = header.lineage;
            let key = Step::Key { key, value, expiry_ms, version: header.version, created, puts, lease };
            Step::of_attributes(attributes).into_iter().chain([key])
        };
        let next = span.rest.map_or(Phase::Changes(Position::first_of(first_change)), Phase::FirstState);
        Ok((span.records.into_iter().flat_map(step).collect(), next))
    }

    fn changes_from(&self, mut next: Position, last: Version) -> Result<(Vec<Step>, Phase), StoreError> {
        let (mut steps, mut bytes, mut replaced_bytes) = (Vec::new(), 0, 0);
        for listed in self.fetch_changes(next)?.into_iter().take_while(|it| it.mark.position.version <= last) {
            let written = (listed.kind == Kind::Put).then(|| self.written_by(&listed)).transpose()?;
            let expiry_ms = written.as_ref().and_then(|record| record.header.expiry_ms).map(|ms| self.wall_ms(ms));
            let lease = written.as_ref().map(|record| record.header.lineage.lease).filter(|lease| *lease != 0);
            steps.extend(lease.map(Step::LeaseOfNext));
            steps.extend(written.as_ref().and_then(|record| Step::of_attributes(record.header.lineage.attributes)));
            let value = written.map(|record| record.value).unwrap_or_default();
            bytes += listed.key.len() + value.len();
            // A restore copies the replaced values again.
            replaced_bytes += listed.bytes() as usize;
            let (version, time_ms) = (listed.mark.position.version, self.wall_ms(listed.mark.clock_ms));
            steps.push(Step::Change { key: listed.key, value, expiry_ms, version, time_ms, kind: listed.kind });
            next = listed.mark.position.next();
            if bytes >= SCAN_PAGE_BYTES_MAX || replaced_bytes >= SCAN_PAGE_READ_BYTES_MAX {
                break;
            }
        }
        Ok((steps, Phase::Changes(next)))
    }
}
