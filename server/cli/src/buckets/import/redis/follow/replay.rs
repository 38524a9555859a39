//! Repeats the commands of the primaries in drey, many in one write, which also stores their offset.
//!
//! A command that drey refuses leaves its keys different. Like all keys that change, they become [`Suspects`].

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use drey_client::Code;
use drey_client::proto::ReplicateRequest;
use drey_client::proto::replicate_request::Step;
use tokio::time::Instant;

use super::barriers::Barrier;
use super::claims::{Claims, cannot_import};
use super::progress::{Position, Progress};
use super::replica::Replica;
use super::suspects::{Suspects, is_delete};
use super::{IDLE_PAUSE, QUIET_MIN};
use crate::Failure;
use crate::buckets::import::quiet::Quiet;
use crate::buckets::import::{BATCH_BYTES_MAX, BATCH_ROWS_MAX, say};
use crate::output::printable;

/// A longer transaction of the source is split.
const TRANSACTION_BYTES_MAX: usize = 16 << 20;
/// About the memory of a word besides its bytes.
const WORD_BYTES: usize = 32;
/// A bucket without commands stores its offset when it is this far behind, so that it stays in the source's backlog.
const IDLE_BYTES_MAX: u64 = 64 << 10;
const IDLE_TIME_MAX: Duration = Duration::from_millis(500);

pub(super) struct Replay<'a> {
    pub claims: Claims<'a>,
    /// Empty after a link has failed, and if replication is forbidden.
    pub replicas: Vec<Replica>,
    pub incarnation: u64,
    /// Whether the stream has a command that only a new copy gets past.
    pub needs_copy: bool,
    /// The number of copies that have begun since the switch was last offered.
    pub copies: u32,
    pub suspects: Suspects,
    pub quiet: Quiet,
    /// The number of commands that a program has sent. Deletes do not count, because keys that expire cause
    /// them, too.
    pub writes: i64,
    has_missed: bool,
    /// Whether a bucket was emptied since the switch was last offered.
    pub has_flushed: bool,
}

pub(super) struct Command {
    pub words: Vec<Bytes>,
    pub end_offset: u64,
}

/// Commands that have arrived from one primary.
#[derive(Default)]
struct Batch {
    by_database: BTreeMap<u32, Vec<Command>>,
    /// It is inside no transaction, unless that is too large.
    end: Position,
    is_full: bool,
    /// The command after its end.
    barrier: Option<Barrier>,
    /// Whether the link has ended. A restarted primary continues only at its very last offset.
    is_last: bool,
}

impl<'a> Replay<'a> {
    pub(super) fn new(claims: Claims<'a>) -> Replay<'a> {
        Replay {
            claims,
            replicas: Vec::new(),
            incarnation: 0,
            needs_copy: false,
            suspects: Suspects::default(),
            quiet: Quiet::new(QUIET_MIN),
            writes: 0,
            has_missed: false,
            has_flushed: false,
            copies: 0,
        }
    }

    /// Repeats a batch of each primary. Returns whether more commands wait. A failure ends all links.
    pub(super) async fn step(&mut self) -> Result<bool, Failure> {
        let mut is_behind = false;
        for primary in 0..self.replicas.len() {
            let mut batch = Batch { end: self.replicas[primary].position.clone(), ..Batch::default() };
            // What has arrived before a failure counts, because the source may be gone for good.
            let received = self.receive(primary, &mut batch);
            batch.is_last = received.is_err();
            is_behind |= batch.is_full;
            let applied = self.apply(primary, batch).await;
            self.quiet.see_put(self.writes, Instant::now());
            applied.and(received).inspect_err(|_| self.replicas.clear())?;
        }
        Ok(is_behind)
    }

    /// Repeats all that the primaries have accepted so far. Returns whether each has said how much that is.
    pub(super) async fn catch_up(&mut self) -> Result<bool, Failure> {
        let goals: Vec<_> = self.replicas.iter_mut().map(Replica::latest_offset).collect::<Result<_, _>>()?;
        while self.replicas.iter().zip(&goals).any(|(replica, goal)| Some(replica.position.offset) < *goal) {
            if !self.step().await? {
                tokio::time::sleep(IDLE_PAUSE).await;
            }
        }
        Ok(!goals.is_empty() && goals.iter().all(Option::is_some))
    }

    fn receive(&mut self, primary: usize, batch: &mut Batch) -> Result<(), Failure> {
        let replica = &mut self.replicas[primary];
        let mut count = 0;
        let mut bytes = 0;
        let mut in_transaction = false;
        while in_transaction || (!batch.is_full && replica.has_input()) {
            let start_offset = replica.position.offset;
            let words = replica.next_command().map_err(|error| {
                self.needs_copy = error.kind() != ErrorKind::ConnectionAborted;
                replica.server.lost(&error)
            })?;
            count += 1;
            bytes += words.iter().map(|word| WORD_BYTES + word.len()).sum::<usize>();
            let Position { offset: end_offset, database, .. } = replica.position;
            if let Some(barrier) = Barrier::of(&words, database) {
                batch.barrier = Some(barrier);
                batch.end.offset = start_offset;
                batch.end.database = database;
                batch.is_full = true;
                break;
            }
            match &words[0][..] {
                name @ (b"MULTI" | b"EXEC") => in_transaction = name == b"MULTI",
                // The switch copies the functions.
                b"SELECT" | b"PING" | b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"FUNCTION" => {}
                _ => batch.by_database.entry(database).or_default().push(Command { words, end_offset }),
            }
            in_transaction &= bytes < TRANSACTION_BYTES_MAX;
            batch.is_full = count >= BATCH_ROWS_MAX || bytes >= BATCH_BYTES_MAX;
            if !in_transaction {
                batch.end.offset = end_offset;
                batch.end.database = database;
            }
        }
        Ok(())
    }

    async fn apply(
        &mut self,
        primary: usize,
        Batch { mut by_database, end, is_last, barrier, .. }: Batch,
    ) -> Result<(), Failure> {
        self.claims.claim(by_database.keys().copied()).await?;
        for database in Vec::from_iter(self.claims.targets.keys().copied()) {
            let target = &self.claims.targets[&database];
            let stored = target.progress.as_ref().map(|progress| &progress.positions[primary]);
            let stored_offset = stored.map_or(0, |stored| stored.offset);
            let mut commands = by_database.remove(&database).unwrap_or_default();
            commands.retain(|command| (stored_offset + 1..=end.offset).contains(&command.end_offset));
            let Some(behind_bytes) = end.offset.checked_sub(stored_offset) else { continue };
            let is_due = is_last || behind_bytes > IDLE_BYTES_MAX || target.advanced_at.elapsed() > IDLE_TIME_MAX;
            if !commands.is_empty() || stored.is_none_or(|stored| *stored != end && is_due) {
                self.write(primary, database, &commands, &end).await?;
            }
        }
        let Some(barrier) = barrier else { return Ok(()) };
        self.pass(primary, barrier).await
    }

    /// Returns the progress of a bucket that has the commands of one primary up to a position.
    pub(super) fn progress_at(&self, primary: usize, database: u32, position: Position) -> Progress {
        let mut positions = match &self.claims.targets[&database].progress {
            Some(progress) => progress.positions.clone(),
            None => self.replicas.iter().map(|replica| replica.position.clone()).collect(),
        };
        positions[primary] = position;
        let databases = self.claims.targets.keys().copied().collect();
        Progress { positions, incarnation: self.incarnation, database, databases }
    }

    /// Commands that exceed a limit together are sent in halves.
    pub(super) async fn write(
        &mut self,
        primary: usize,
        database: u32,
        commands: &[Command],
        end: &Position,
    ) -> Result<(), Failure> {
        self.writes += commands.iter().filter(|command| !is_delete(&command.words)).count() as i64;
        let is_sharded = self.replicas.len() > 1;
        commands.iter().for_each(|command| self.suspects.add_written(database, &command.words, is_sharded));
        let mut parts = vec![(commands, end.clone())];
        while let Some((part, end)) = parts.pop() {
            let progress = self.progress_at(primary, database, end.clone());
            let target = self.claims.targets.get_mut(&database).expect("the database is taken");
            let request = ReplicateRequest {
                words: part.iter().flat_map(|command| command.words.iter().cloned()).collect(),
                word_counts: part.iter().map(|command| command.words.len() as u32).collect(),
                ..target.request(Step::Commands)
            };
            match (target.advance(request, Some(progress)).await, part) {
                (Ok(Some(response)), _) => {
                    for command in response.refused.iter().filter_map(|position| part.get(*position as usize)) {
                        self.miss(database, command, &response.reason);
                    }
                }
                (Ok(None), _) => part.iter().for_each(|command| self.suspects.add_missed(database, &command.words)),
                (Err(error), [command]) if error.code == Code::InvalidArgument => {
                    self.miss(database, command, &error.message);
                    parts.push((&[], end));
                }
                (Err(error), [_, _, ..]) if error.code == Code::InvalidArgument => {
                    let (first, second) = part.split_at(part.len() / 2);
                    let last = &first[first.len() - 1];
                    let middle = Position { offset: last.end_offset, database, ..end.clone() };
                    parts.extend([(second, end), (first, middle)]);
                }
                (Err(error), _) => return Err(cannot_import(self.claims.context, target.bucket.name(), &error)),
            }
        }
        Ok(())
    }

    fn miss(&mut self, database: u32, command: &Command, why: &str) {
        self.suspects.add_missed(database, &command.words);
        if !std::mem::replace(&mut self.has_missed, true) {
            say(&format!("a command was not repeated, so its keys are copied again: {}", printable(why.as_bytes())));
        }
    }
}
