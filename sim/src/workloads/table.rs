//! A workload with a table that has more rows than a page of a scan. Some clients write a few rows
//! at a time, or scan the whole table page by page while others write. All pages of a scan are of
//! one view: together, they must show the state of the version that they name. For the checkers,
//! the table is an object with many keys. It is too large to search for a linearizable order, but
//! scans can be checked without one ([`crate::checkers::scans`]).
//!
//! Some scans omit the values, or stop after a number of rows. A scan ends with the process that
//! has its view, and then the client begins another one. Sometimes the client itself ends a scan,
//! which then must not continue.

use std::collections::BTreeSet;

use bytes::Bytes;
use drey_core::limits::VIEW_IDLE_MS_MAX;
use drey_core::name::{BucketName, Key, KeyRange};
use drey_core::operation::{BatchOp, Command, Operation, Page, ReadMode, ReadOp, Reply, Write};
use drey_core::placement::group_of;
use drey_core::{Error, GroupId, NodeId, ViewId};

use super::{Answer, Context, ReplyOrigin, Request, Workload, unexpected_reply};
use crate::checkers::history::{
    ABSENT, Call, Found, History, ObjectId, Operation as Recorded, Outcome, Slot, Step, ValueId,
};
use crate::checkers::{Violation, model, scans, versions};
use crate::plan::Plan;
use crate::rng::Rng;

/// The number of rows: more than in two pages.
const ROWS: usize = 2 * drey_core::limits::SCAN_PAGE_ENTRIES_MAX + 80;
/// The number of rows whose keys are prefixes of each other. A page may end among them.
const CHAIN: usize = 4;
/// The number of rows that are written at a time until all exist.
const FILLED_AT_A_TIME: usize = 300;
/// The most rows that are written at a time after that.
const WRITTEN_MAX: u64 = 8;

/// A pause after which the view may be closed.
const PAUSE_MS: u64 = VIEW_IDLE_MS_MAX + 1_000;

/// The options of a scan.
#[derive(Clone, Copy, Debug, Default)]
struct ScanOptions {
    reverse: bool,
    keys_only: bool,
    /// The most rows; 0: all.
    limit: u64,
}

/// The state of a client.
#[derive(Clone, Debug)]
enum State {
    Idle,
    Writing {
        recorded: usize,
        rows: Vec<Slot>,
    },
    /// It scans the table. `page` has the result so far.
    Scanning {
        recorded: usize,
        options: ScanOptions,
        page: Option<ScanProgress>,
    },
    /// It ends a scan.
    Ending(usize, ViewId, u64),
    /// It has ended a scan, and tries to continue it.
    Ended(usize, ViewId),
}

/// The received pages of a scan.
#[derive(Clone, Debug)]
struct ScanProgress {
    host: usize,
    /// The host's `disturbed` count when the first page arrived.
    disturbed: u64,
    /// The same when the page was requested. The view may be lost while the page is in transit.
    disturbed_before: u64,
    /// When the client asks for the next page, if it has made a long pause.
    resumes_ms: Option<u64>,
    view: Option<ViewId>,
    version: u64,
    found: Vec<Found>,
    last: Option<Slot>,
    rows: u64,
    /// When the first page arrived. No page contains writes that were sent later.
    returned: (u64, u64),
}

/// The workload.
pub struct Table {
    rng: Rng,
    bucket: BucketName,
    group: GroupId,
    states: Vec<State>,
    /// Whether each row was ever written.
    filled: Vec<bool>,
    values: ValueId,
    /// The views so far, with the node of each. A number is never used twice, even after a restart.
    views: BTreeSet<(NodeId, u64)>,
    /// All writes and scans, as operations on one object.
    pub history: History,
    /// The positions of scans without values.
    keys_only: BTreeSet<usize>,
    /// The number of complete scans.
    pub scans: usize,
}

impl Table {
    /// Creates the workload.
    pub fn new(plan: &Plan, buckets: &[BucketName]) -> Table {
        let mut rng = Rng::stream(plan.seed, "table", 0);
        let bucket = rng.pick(buckets).clone();
        let group = group_of(&bucket, plan.groups);
        let history = History {
            operations: Vec::new(),
            groups: vec![group],
            names: vec![vec![format!("{bucket}/row-")]],
            own_buckets: vec![false],
        };
        let states = vec![State::Idle; plan.workloads.tables];
        Table {
            rng,
            bucket,
            group,
            states,
            filled: vec![false; ROWS],
            values: 0,
            views: BTreeSet::new(),
            history,
            keys_only: BTreeSet::new(),
            scans: 0,
        }
    }

    fn draw_steps(&mut self) -> Vec<Step> {
        let mut rows: Vec<Slot> = (0..ROWS).filter(|&row| !self.filled[row]).take(FILLED_AT_A_TIME).collect();
        if rows.is_empty() {
            rows = (0..self.rng.between(1, WRITTEN_MAX)).map(|_| self.rng.below(ROWS as u64) as usize).collect();
            rows.sort();
            rows.dedup();
        }
        let fills = rows.len() > WRITTEN_MAX as usize;
        let step = |row| {
            if !fills && self.rng.chance(200) {
                return Step::Delete(row);
            }
            self.values += 1;
            Step::Put(row, self.values)
        };
        rows.into_iter().map(step).collect()
    }

    fn write(&self, steps: &[Step]) -> Operation {
        let op = |step: &Step| match *step {
            Step::Put(row, value) => {
                BatchOp::Put { key: key(row), value: Bytes::copy_from_slice(&value.to_le_bytes()), ttl_ms: None }
            }
            Step::Delete(row) => BatchOp::Delete { key: key(row) },
            Step::Get(row) => BatchOp::Get { key: key(row) },
        };
        let write = Write::Batch { ops: steps.iter().map(op).collect() };
        Operation::Write(Command { bucket: self.bucket.clone(), id: None, write })
    }

    fn draw_scan(&mut self) -> ScanOptions {
        let limit = if self.rng.chance(250) { self.rng.between(1, ROWS as u64) } else { 0 };
        // A reverse scan with a limit would omit the first rows.
        ScanOptions { reverse: limit == 0 && self.rng.chance(500), keys_only: self.rng.chance(250), limit }
    }

    fn scan(&self, options: ScanOptions) -> ReadOp {
        let ScanOptions { reverse, keys_only, limit } = options;
        let range = KeyRange::prefix(Bytes::from_static(b"row-")).expect("a short prefix");
        ReadOp::Scan { bucket: self.bucket.clone(), range, limit, reverse, keys_only }
    }

    fn view_request(&self, host: usize, op: ReadOp) -> Request {
        Request { operation: Operation::Read(self.group, ReadMode::Local, op), host: Some(host) }
    }

    fn record(&mut self, client: usize, call: Call, context: &Context<'_>) -> usize {
        self.history.operations.push(Recorded {
            object: ObjectId(0),
            client,
            node: 0,
            process: None,
            call,
            called: context.event,
            returned: u64::MAX,
            outcome: Outcome::Unknown,
            called_ms: context.ms,
            returned_ms: u64::MAX,
        });
        self.history.operations.len() - 1
    }

    fn settle(&mut self, recorded: usize, outcome: Outcome, (returned, returned_ms): (u64, u64)) {
        let operation = &mut self.history.operations[recorded];
        (operation.outcome, operation.returned, operation.returned_ms) = (outcome, returned, returned_ms);
    }

    fn written(
        &mut self,
        (recorded, rows): (usize, Vec<Slot>),
        answer: Answer<'_>,
        context: &Context<'_>,
    ) -> Option<()> {
        let outcome = match answer {
            Answer::Reply(Reply::Batch { version, results }) if results.len() == rows.len() => {
                rows.into_iter().for_each(|row| self.filled[row] = true);
                let results = results.iter().map(|result| (result.affected, None)).collect();
                Outcome::Batch { version: version.0, results }
            }
            Answer::Refused => Outcome::Refused,
            Answer::Unknown => Outcome::Unknown,
            _ => return None,
        };
        self.settle(recorded, outcome, (context.event, context.ms));
        Some(())
    }

    /// Takes a page. Returns the client's next state, or `None` if the page is wrong.
    fn page(
        &mut self,
        (recorded, options, before): (usize, ScanOptions, Option<ScanProgress>),
        page: &Page,
        place: ReplyOrigin,
        context: &Context<'_>,
    ) -> Option<State> {
        let mut scanned = before.unwrap_or_else(|| ScanProgress {
            host: place.host,
            disturbed: place.disturbed,
            disturbed_before: place.disturbed_before,
            resumes_ms: None,
            view: None,
            version: page.version.0,
            found: vec![None; ROWS],
            last: None,
            rows: 0,
            returned: (context.event, context.ms),
        });
        for entry in &page.entries {
            let row = row_of(&entry.key)?;
            let in_order = scanned.last.is_none_or(|last| if options.reverse { row < last } else { row > last });
            let value = match options.keys_only {
                true if entry.value.is_empty() => ABSENT,
                true => return None,
                false => ValueId::from_le_bytes(*entry.value.as_array()?),
            };
            if !in_order || (!options.keys_only && !(1..=self.values).contains(&value)) {
                return None;
            }
            scanned.found[row] = Some((value, entry.version.0));
            scanned.last = Some(row);
            scanned.rows += 1;
        }
        let is_cut = page.more && page.next.is_none() && scanned.rows == options.limit;
        if scanned.version != page.version.0
            || page.more != is_cut
            || (options.limit > 0 && scanned.rows > options.limit)
        {
            return None;
        }
        if is_cut {
            // The rows after the last one are not part of the result.
            scanned.found.truncate(scanned.last? + 1);
        }
        let is_first = scanned.view.is_none();
        scanned.view = page.next;
        if let Some(view) = page.next {
            if is_first && !self.views.insert((view.at.unwrap_or(place.node), view.number)) {
                return None;
            }
            return Some(State::Scanning { recorded, options, page: Some(scanned) });
        }
        self.scans += 1;
        let ScanProgress { found, version, returned, .. } = scanned;
        self.settle(recorded, Outcome::Scanned { found, version }, returned);
        Some(State::Idle)
    }
}

impl ScanProgress {
    /// Returns whether the view may be closed for this reason: its process may have ended or may be
    /// unreachable, the node's data was replaced, or the client has made a long pause.
    fn may_be_gone(&self, place: ReplyOrigin, why: &str) -> bool {
        self.disturbed_before != place.disturbed || self.resumes_ms.is_some() || why.contains("replaced its data")
    }
}

impl Workload for Table {
    fn next(&mut self, client: usize, context: &Context<'_>) -> Option<Request> {
        if let State::Scanning {
            page: Some(ScanProgress { host, view: Some(view), disturbed, resumes_ms, .. }), ..
        } = &mut self.states[client]
        {
            let (host, view, disturbed) = (*host, *view, *disturbed);
            if resumes_ms.is_none() && self.rng.chance(20) {
                *resumes_ms = Some(context.ms + PAUSE_MS);
            }
            if resumes_ms.is_some_and(|resumes_ms| context.ms < resumes_ms) {
                return None;
            }
            if self.rng.chance(150) {
                self.states[client] = State::Ending(host, view, disturbed);
                return Some(self.view_request(host, ReadOp::ScanEnd { view }));
            }
            return Some(self.view_request(host, ReadOp::ScanNext { view }));
        }
        if let State::Ended(host, view) = self.states[client] {
            return Some(self.view_request(host, ReadOp::ScanNext { view }));
        }
        if self.filled.contains(&false) || self.rng.chance(600) {
            let steps = self.draw_steps();
            let operation = self.write(&steps);
            let rows = steps.iter().map(|step| row_written(*step)).collect();
            let recorded = self.record(client, Call::Batch(steps), context);
            self.states[client] = State::Writing { recorded, rows };
            return Some(Request::any(operation));
        }
        let options = self.draw_scan();
        let recorded = self.record(client, Call::Scan, context);
        if options.keys_only {
            self.keys_only.insert(recorded);
        }
        self.states[client] = State::Scanning { recorded, options, page: None };
        Some(Request::any(Operation::Read(self.group, ReadMode::Linearizable, self.scan(options))))
    }

    fn answered(
        &mut self,
        client: usize,
        answer: Answer<'_>,
        place: ReplyOrigin,
        context: &Context<'_>,
    ) -> Result<(), Violation> {
        let answer = answer.before_buckets();
        let unexpected = |state: &str| Err(unexpected_reply(format!("{state} of a table"), answer));
        match std::mem::replace(&mut self.states[client], State::Idle) {
            State::Writing { recorded, rows } => match self.written((recorded, rows), answer, context) {
                Some(()) => Ok(()),
                None => unexpected("a write"),
            },
            State::Scanning { recorded, options, page } => match answer {
                // Connections end with the process, so the client does not receive the rest.
                _ if !place.same_process && page.is_some() => Ok(()),
                Answer::Reply(Reply::Page(next)) => match self.page((recorded, options, page), next, place, context) {
                    Some(state) => {
                        self.states[client] = state;
                        Ok(())
                    }
                    None => Err(Violation::new(scans::INVARIANT, format!("this cannot be the next page: {next:?}"))),
                },
                Answer::Error(Error::Compacted(why)) if page.is_some_and(|page| !page.may_be_gone(place, why)) => {
                    unexpected("a scan that nothing has disturbed")
                }
                Answer::Refused | Answer::Unknown | Answer::Error(Error::Compacted(_)) => Ok(()),
                _ => unexpected("a scan"),
            },
            State::Ending(host, view, disturbed) => match answer {
                // Without a link to the node with the view, that node is not told.
                Answer::Reply(Reply::Done) if place.same_process && place.disturbed == disturbed => {
                    self.states[client] = State::Ended(host, view);
                    Ok(())
                }
                // Ending a closed view succeeds.
                Answer::Reply(Reply::Done) | Answer::Refused | Answer::Unknown => Ok(()),
                _ => unexpected("the end of a scan"),
            },
            State::Ended(..) => match answer {
                Answer::Reply(_) if place.same_process => unexpected("a scan that was ended"),
                _ => Ok(()),
            },
            State::Idle => unexpected("nothing"),
        }
    }

    fn check(&self) -> Result<(), Violation> {
        let mut with_values = self.history.clone();
        let mut place = 0;
        with_values.operations.retain(|_| {
            place += 1;
            !self.keys_only.contains(&(place - 1))
        });
        versions::check(&with_values)?;
        model::Versions::gather(&with_values.operations)
            .map_err(|seen| Violation::new(crate::checkers::ONE_VERSION, seen))?;
        scans::check(&self.history)
    }
}

fn key(row: Slot) -> Key {
    Key::new(format!("row-{:05}{:!<2$}", row / CHAIN, "", row % CHAIN)).expect("a good key")
}

fn row_of(key: &[u8]) -> Option<Slot> {
    let name = std::str::from_utf8(key.strip_prefix(b"row-")?).ok()?;
    let chain = name.trim_end_matches('!');
    let row = chain.parse::<Slot>().ok()?.checked_mul(CHAIN)? + name.len() - chain.len();
    (row < ROWS && key == self::key(row).as_bytes()).then_some(row)
}

fn row_written(step: Step) -> Slot {
    match step {
        Step::Put(row, _) | Step::Delete(row) | Step::Get(row) => row,
    }
}
