//! The writing side of a shard's log. It collects records while a write is in progress, and makes
//! the next batch of them.

use std::collections::{BTreeMap, VecDeque};

use drey_types::{GroupId, Ticket};
use thiserror::Error;

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, BatchKind};
use super::output::LogOutput;
use super::segment::{checksum_seed, data_end, payload_room};
use super::{BLOCK_BYTES, LOG_BATCH_BYTES_MAX, LogConfig, LogWrite, Ranges, Record, SegmentId};

/// If the pending records do not fit in the rest of the segment, and the rest is smaller than this,
/// it stays empty. That is better than a small write in front of a large one.
const ABANDON_BYTES_MAX: usize = 128 << 10;

/// A node with more chains than this prepares a chain's second segment only once that part of its first one is used.
const EAGER_CHAINS_MAX: u32 = 2;
const IDLE_PARTS_OF_SEGMENT: u64 = 16;

/// Returns how many segments the start of a node with so many chains creates.
pub fn segments_at_start(chains: u32) -> u32 {
    if chains <= EAGER_CHAINS_MAX { 2 * chains } else { chains }
}

/// Something was completed that is not in progress. The caller has mixed something up, and the
/// state of the disk is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum UnknownCompletion {
    /// A write.
    #[error("no log write with ticket {0} is in progress")]
    Write(Ticket),
    /// The preparation of a segment.
    #[error("log segment {0} was not requested")]
    Segment(SegmentId),
}

/// Writes one chain of segments, for one epoch of one shard.
#[derive(Debug)]
pub struct LogWriter {
    config: LogConfig,
    epoch: u32,
    shard: u32,
    /// The records that no write contains yet.
    pending: VecDeque<Pending>,
    pending_bytes: usize,
    pushed: u64,
    /// How many of them are in writes.
    taken: u64,
    durable: u64,
    /// The number of batches so far.
    sequence: u64,
    in_flight: Option<InFlight>,
    current: Option<CurrentSegment>,
    next: NextSegment,
    /// The segments that hold something, the oldest first. The last one is the current segment.
    live: VecDeque<LiveSegment>,
    /// The first segment that is still needed. Every batch names it.
    oldest: u64,
    releases: VecDeque<Release>,
    earlier_epochs: EarlierEpochs,
    /// Whether the last batch contains records, so that nothing attests it yet.
    unattested: bool,
    /// Whether a tick has found the log idle since the last batch.
    is_idle: bool,
}

#[derive(Debug)]
struct Pending {
    record: Record,
    bytes: usize,
    /// Whether it is a complete record, or the last part of one.
    ends_record: bool,
}

#[derive(Debug)]
struct InFlight {
    ticket: Ticket,
    /// The mark that is durable once this write is synced.
    mark: u64,
    oldest: u64,
    earlier_epochs_carried: bool,
}

#[derive(Debug)]
struct CurrentSegment {
    number: u64,
    offset: u64,
}

/// The segment after the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextSegment {
    NotRequested,
    Preparing(u64),
    Ready(u64),
}

#[derive(Debug)]
struct LiveSegment {
    segment: SegmentId,
    /// The indexes of its entries, for each group.
    held: BTreeMap<GroupId, Ranges>,
}

/// The contents of the oldest segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldestSegment {
    /// Its id.
    pub segment: SegmentId,
    /// The indexes of its entries, for each group.
    pub held: BTreeMap<GroupId, Ranges>,
    /// Those of them that were not pushed again since.
    pub only: BTreeMap<GroupId, Ranges>,
}

/// A segment that is being released. First, the records up to `mark` are written. Then a synced
/// batch says that the segment is not needed. Then it is deleted.
#[derive(Debug)]
struct Release {
    segment: SegmentId,
    mark: u64,
}

/// The progress of releasing the earlier epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EarlierEpochs {
    Needed,
    /// When the records up to this mark are written, batches say that everything was carried over.
    CarriedAt(u64),
    /// Such a batch is synced, but not attested. If it was the only one and broke, everything would
    /// be lost without notice.
    Synced,
    /// It is attested.
    Attested,
    /// The caller was told to release them.
    Released,
}

impl LogWriter {
    /// Creates an empty chain. Nothing of this epoch may exist yet: see
    /// [`super::RecoveredLog::next_epoch`].
    ///
    /// A shard beyond those of the configuration has no groups. It gets no records, and has no files.
    ///
    /// # Panics
    /// If the configuration is invalid.
    pub fn new(config: LogConfig, epoch: u32, shard: u32) -> LogWriter {
        assert_eq!(config.check(), Ok(()), "the log's configuration was checked");
        LogWriter {
            config,
            epoch,
            shard,
            pending: VecDeque::new(),
            pending_bytes: 0,
            pushed: 0,
            taken: 0,
            durable: 0,
            sequence: 0,
            in_flight: None,
            current: None,
            next: NextSegment::NotRequested,
            live: VecDeque::new(),
            oldest: 0,
            releases: VecDeque::new(),
            earlier_epochs: EarlierEpochs::Needed,
            unattested: false,
            is_idle: false,
        }
    }

    /// Adds a record to one of the next writes. Ignores records without entries that should have
    /// some.
    ///
    /// # Panics
    /// If the record's entries have gaps, or one is larger than [`LogConfig::entry_bytes_max`]. The
    /// caller refuses such messages.
    pub fn push(&mut self, record: Record) {
        assert!(self.has_chain(), "shard {} of {} has no log", self.shard, self.config.shards);
        if let Record::Append(_, entries) | Record::Carried(_, entries) = &record {
            let entry_bytes_max = self.config.entry_bytes_max();
            let Some(first) = entries.first() else { return };
            for (index, entry) in (first.index.0..).zip(entries) {
                assert_eq!(entry.index.0, index, "the entries of a record follow each other");
                let bytes = entry.data.len() + entry.context.len();
                assert!(bytes <= entry_bytes_max, "an entry of {bytes} bytes does not fit into a log segment");
            }
        }
        let bytes = record.encoded_bytes();
        let cannot_be_cut = record.entries().is_empty();
        assert!(
            !cannot_be_cut || bytes <= self.payload_max(),
            "a record of {bytes} bytes does not fit into a log segment"
        );
        self.pending_bytes += bytes;
        self.pending.push_back(Pending { record, bytes, ends_record: true });
        self.pushed += 1;
    }

    /// The number of records pushed so far. They are durable when [`LogWriter::durable_mark`]
    /// reaches it.
    pub fn mark(&self) -> u64 {
        self.pushed
    }

    /// The value of [`LogWriter::mark`] up to which everything is synced.
    pub fn durable_mark(&self) -> u64 {
        self.durable
    }

    /// The size of the records that no write contains yet.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Whether a write is in progress.
    pub fn writing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether any record is not on disk yet.
    pub fn is_waiting(&self) -> bool {
        self.in_flight.is_some() || !self.pending.is_empty()
    }

    /// Notes a tick. If the log has nothing to write, an empty batch then attests the last write.
    /// An earlier one would delay the next write of a client that waits for each reply.
    pub fn idle(&mut self) {
        if self.in_flight.is_none() && self.pending.is_empty() {
            self.is_idle = true;
        }
    }

    /// Tells the log that everything of this shard's groups from earlier epochs has been pushed, as
    /// [`super::GroupLog::checkpoint_records`] returns it, and that nothing was pushed for a group
    /// before that. When a batch that says so is synced and attested, `turn` emits
    /// [`LogOutput::ReleaseEarlierEpochs`]. A shard without groups must call this too.
    pub fn earlier_epochs_carried(&mut self) {
        if self.earlier_epochs == EarlierEpochs::Needed {
            self.earlier_epochs =
                if self.has_chain() { EarlierEpochs::CarriedAt(self.pushed) } else { EarlierEpochs::Attested };
        }
    }

    /// Emits the next write, if there is something to write and no write is in progress. Requests
    /// the next segment, and releases what is no longer needed. `T` is the caller's own type.
    pub fn turn<T: From<LogOutput>>(&mut self, next_ticket: &mut dyn FnMut() -> Ticket, out: &mut Vec<T>) {
        if self.in_flight.is_none()
            && let Some(write) = self.next_write()
        {
            let ticket = next_ticket();
            self.in_flight = Some(InFlight {
                ticket,
                mark: self.taken,
                oldest: write.header.oldest,
                earlier_epochs_carried: write.header.earlier_epochs_carried,
            });
            out.push(LogOutput::Write(ticket, write).into());
        }
        if self.next == NextSegment::NotRequested && self.wants_next_segment() {
            let number = self.current.as_ref().map_or(0, |current| current.number + 1);
            self.next = NextSegment::Preparing(number);
            out.push(LogOutput::PrepareSegment(self.segment(number)).into());
        }
        while self.releases.front().is_some_and(|release| release.segment.number < self.oldest) {
            out.extend(self.releases.pop_front().map(|release| LogOutput::ReleaseSegment(release.segment).into()));
        }
        if self.earlier_epochs == EarlierEpochs::Attested {
            self.earlier_epochs = EarlierEpochs::Released;
            out.push(LogOutput::ReleaseEarlierEpochs.into());
        }
    }

    /// Handles the completion of [`LogOutput::PrepareSegment`].
    pub fn segment_ready(&mut self, segment: SegmentId) -> Result<(), UnknownCompletion> {
        match self.next {
            NextSegment::Preparing(number) if self.segment(number) == segment => {
                self.next = NextSegment::Ready(number);
                Ok(())
            }
            _ => Err(UnknownCompletion::Segment(segment)),
        }
    }

    /// Handles the completion of [`LogOutput::Write`]. Returns the new [`LogWriter::durable_mark`].
    pub fn synced(&mut self, ticket: Ticket) -> Result<u64, UnknownCompletion> {
        let done = self.in_flight.take_if(|write| write.ticket == ticket).ok_or(UnknownCompletion::Write(ticket))?;
        self.durable = done.mark;
        self.oldest = done.oldest;
        if done.earlier_epochs_carried {
            self.earlier_epochs = match self.earlier_epochs {
                EarlierEpochs::Needed | EarlierEpochs::CarriedAt(_) => EarlierEpochs::Synced,
                EarlierEpochs::Synced => EarlierEpochs::Attested,
                done => done,
            };
        }
        Ok(self.durable)
    }

    /// Returns the oldest segment and its contents. None while there is only the current segment.
    pub fn oldest(&self) -> Option<OldestSegment> {
        let oldest = self.live.front().filter(|_| self.live.len() > 1)?;
        let mut only = oldest.held.clone();
        let newer = self.live.iter().skip(1).flat_map(|live| &live.held);
        for (group, held) in newer {
            if let Some(only) = only.get_mut(group) {
                only.remove(held);
            }
        }
        for record in self.pending.iter().map(|pending| &pending.record) {
            if let Some(only) = only.get_mut(&record.group()) {
                only.remove(&Ranges::of_entries(record.entries()));
            }
        }
        Some(OldestSegment { segment: oldest.segment, held: oldest.held.clone(), only })
    }

    /// The number of segments that hold something and are not being released.
    pub fn live_segments(&self) -> usize {
        self.live.len()
    }

    /// Starts to release the oldest segment. What only this segment holds must have been pushed
    /// again, as [`super::retention`] describes. When that is synced, and a batch that says so,
    /// `turn` emits [`LogOutput::ReleaseSegment`]. Returns the segment, or none if there is only
    /// the current one.
    pub fn release_oldest(&mut self) -> Option<SegmentId> {
        if self.live.len() < 2 {
            return None;
        }
        let segment = self.live.pop_front()?.segment;
        self.releases.push_back(Release { segment, mark: self.pushed });
        Some(segment)
    }

    /// The number of segments that are being released, but are needed until the records pushed for
    /// them are written.
    pub fn releasing_segments(&self) -> usize {
        self.releases.iter().filter(|release| release.segment.number >= self.oldest).count()
    }

    fn has_chain(&self) -> bool {
        self.shard < self.config.shards
    }

    /// Returns whether to prepare a further segment. Where there are many chains, most are idle, and a second segment
    /// for each would fill a small disk.
    fn wants_next_segment(&self) -> bool {
        let Some(current) = &self.current else { return self.has_chain() };
        let used_bytes = current.offset + self.pending_bytes as u64;
        self.config.shards <= EAGER_CHAINS_MAX
            || current.number > 0
            || used_bytes >= self.config.segment_bytes / IDLE_PARTS_OF_SEGMENT
    }

    fn segment(&self, number: u64) -> SegmentId {
        SegmentId { epoch: self.epoch, shard: self.shard, number }
    }

    /// The first segment that is needed after a batch with all records up to `mark`.
    fn oldest_after(&self, mark: u64) -> u64 {
        let released = self.releases.iter().take_while(|release| release.mark <= mark).last();
        released.map_or(self.oldest, |release| self.oldest.max(release.segment.number + 1))
    }

    /// Whether a batch is due even without records.
    fn empty_batch_due(&self) -> bool {
        let attest = self.unattested && self.is_idle;
        attest
            || matches!(self.earlier_epochs, EarlierEpochs::CarriedAt(_) | EarlierEpochs::Synced)
            || self.oldest_after(self.taken) > self.oldest
    }

    fn next_write(&mut self) -> Option<LogWrite> {
        if self.pending.is_empty() && !self.empty_batch_due() {
            return None;
        }
        let (number, offset, records) = self.place()?;
        let segment = self.segment(number);
        let payload_bytes: usize = records.iter().map(Record::encoded_bytes).sum();
        let mark = self.taken;
        self.sequence += 1;
        let header = BatchHeader {
            kind: if records.is_empty() { BatchKind::Attest } else { BatchKind::Records },
            earlier_epochs_carried: match self.earlier_epochs {
                EarlierEpochs::Needed => false,
                EarlierEpochs::CarriedAt(carried) => carried <= mark,
                EarlierEpochs::Synced | EarlierEpochs::Attested | EarlierEpochs::Released => true,
            },
            shards: self.config.shards,
            segment,
            offset,
            sequence: self.sequence,
            // This is the previous batch, since only one write is in progress at a time.
            synced_through: self.sequence - 1,
            oldest: self.oldest_after(mark),
            newest: if let NextSegment::Ready(number) = self.next { number } else { segment.number },
            payload_bytes: payload_bytes as u32,
            records: records.len() as u32,
            body_checksum: 0,
            body_hash: 0,
        };
        if let Some(current) = &mut self.current {
            current.offset += header.padded_bytes() as u64;
        }
        self.unattested = header.kind == BatchKind::Records;
        self.is_idle = false;
        self.hold(segment, &records);
        let seed = checksum_seed(self.config.cluster, self.config.node, segment);
        Some(LogWrite { segment, offset, header, records, seed })
    }

    /// Returns the segment, the position and the records of the next batch. Moves to the next
    /// segment if that is necessary and possible.
    fn place(&mut self) -> Option<(u64, u64, Vec<Record>)> {
        if let Some(current) = &self.current
            && current.offset < data_end(self.config.segment_bytes)
        {
            let (number, offset) = (current.number, current.offset);
            let room = payload_room(self.config.segment_bytes, offset);
            let abandon = self.pending_bytes.min(LOG_BATCH_BYTES_MAX) > room && room < self.abandon_bytes_max();
            if !abandon && let Some(records) = self.take(room) {
                return Some((number, offset, records));
            }
        }
        let NextSegment::Ready(number) = self.next else { return None };
        self.next = NextSegment::NotRequested;
        let offset = BLOCK_BYTES as u64;
        self.current = Some(CurrentSegment { number, offset });
        self.take(self.payload_max()).map(|records| (number, offset, records))
    }

    /// The maximum size of the records in a batch that has a segment for itself.
    fn payload_max(&self) -> usize {
        payload_room(self.config.segment_bytes, BLOCK_BYTES as u64)
    }

    fn abandon_bytes_max(&self) -> usize {
        ABANDON_BYTES_MAX.min(self.config.segment_bytes as usize / 8)
    }

    /// Returns as many of the next records as fit. None if there are some, but not even a part of
    /// the first one fits.
    fn take(&mut self, room: usize) -> Option<Vec<Record>> {
        let batch_max = LOG_BATCH_BYTES_MAX - BATCH_HEADER_BYTES;
        let mut left = room.min(batch_max);
        if let Some(mut first) = self.next_pending_if(|first| first.bytes > left) {
            if let Some(rest) = first.record.split(left) {
                self.pending_bytes -= first.bytes;
                first.bytes = first.record.encoded_bytes();
                let rest = Pending { bytes: rest.encoded_bytes(), record: rest, ends_record: first.ends_record };
                first.ends_record = false;
                self.pending_bytes += first.bytes + rest.bytes;
                self.pending.push_front(rest);
            }
            // A record that cannot be split further may exceed the maximum size of a batch. Then it
            // gets a batch of its own.
            left = first.bytes;
            self.pending.push_front(first);
            if left > room {
                return None;
            }
        }
        let mut records = Vec::new();
        while let Some(next) = self.next_pending_if(|next| next.bytes <= left) {
            left -= next.bytes;
            self.pending_bytes -= next.bytes;
            self.taken += u64::from(next.ends_record);
            records.push(next.record);
        }
        Some(records)
    }

    fn next_pending_if(&mut self, condition: impl FnOnce(&Pending) -> bool) -> Option<Pending> {
        self.pending.front().is_some_and(condition).then(|| self.pending.pop_front()).flatten()
    }

    fn hold(&mut self, segment: SegmentId, records: &[Record]) {
        if self.live.back().is_none_or(|live| live.segment != segment) {
            self.live.push_back(LiveSegment { segment, held: BTreeMap::new() });
        }
        let Some(live) = self.live.back_mut() else { return };
        for record in records.iter().filter(|record| !record.entries().is_empty()) {
            live.held.entry(record.group()).or_default().add(&Ranges::of_entries(record.entries()));
        }
    }
}
