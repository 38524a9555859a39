//! The commands that no task of a single bucket can repeat. Each ends its batch, and runs after all commands before it.

use bytes::Bytes;
use drey_client::proto::replicate_request::Step;
use drey_client::proto::{KeyRange, PutOp, op::Op};
use drey_client::{Bucket, Error, Scan};
use drey_core::name::Key;

use super::claims::cannot_import;
use super::progress::Position;
use super::replay::{Command, Replay};
use super::replica::database_number;
use crate::buckets::import::{Writer, say};
use crate::{Exit, Failure};

pub(super) enum Barrier {
    /// `FLUSHDB` with its database, or `FLUSHALL`.
    Flush(Option<u32>),
    Swap(u32, u32),
    /// `MOVE`, or `COPY` with a database.
    Copy {
        key: Bytes,
        new_key: Bytes,
        database: u32,
        is_move: bool,
    },
}

impl Barrier {
    pub(super) fn of(words: &[Bytes], selected: u32) -> Option<Barrier> {
        let copy = |key: &Bytes, new_key: &Bytes, number, is_move| {
            Some(Barrier::Copy {
                key: key.clone(),
                new_key: new_key.clone(),
                database: database_number(number)?,
                is_move,
            })
        };
        match (&words[0][..], &words[1..]) {
            (b"FLUSHDB", _) => Some(Barrier::Flush(Some(selected))),
            (b"FLUSHALL", _) => Some(Barrier::Flush(None)),
            (b"SWAPDB", [one, other]) => Some(Barrier::Swap(database_number(one)?, database_number(other)?)),
            (b"MOVE", [key, number, ..]) => copy(key, key, number, true),
            (b"COPY", [key, new_key, options @ ..]) => {
                copy(key, new_key, options.iter().skip_while(|word| !word.eq_ignore_ascii_case(b"DB")).nth(1)?, false)
            }
            _ => None,
        }
    }
}

/// Returns the scan of one key with its elements.
pub(super) fn scan_of(key: &Bytes) -> Scan {
    let end = [&key[..], &[0]].concat().into();
    Scan::range(KeyRange { start: Some(key.clone()), end: Some(end), ..KeyRange::default() }).elements()
}

impl Replay<'_> {
    /// Repeats the last command that was read from a primary.
    pub(super) async fn pass(&mut self, primary: usize, barrier: Barrier) -> Result<(), Failure> {
        let end = self.replicas[primary].position.clone();
        if let Barrier::Copy { database, .. } = barrier {
            self.claims.claim([database]).await?;
        }
        let targets = self.claims.targets.iter().filter(|(_, target)| {
            target.progress.as_ref().is_none_or(|progress| progress.positions[primary].offset < end.offset)
        });
        let behind: Vec<u32> = targets.map(|(database, _)| *database).collect();
        match barrier {
            Barrier::Flush(only) => {
                for database in behind.into_iter().filter(|database| only.is_none_or(|only| only == *database)) {
                    self.flush(primary, database, &end).await?;
                }
            }
            Barrier::Swap(one, other) if behind.contains(&one) || behind.contains(&other) => {
                return Err(self.begin_again("it has swapped two databases"));
            }
            Barrier::Swap(..) => {}
            // The destination comes first, so that the key is still there after an interruption.
            Barrier::Copy { key, new_key, database, is_move } => {
                if behind.contains(&database) {
                    self.writes += 1;
                    let writer = self.claims.targets[&database].writer(false);
                    let is_valid = Key::new(key.clone()).and(Key::new(new_key.clone())).is_ok();
                    if is_valid && let Some(origin) = self.claims.targets.get(&end.database) {
                        let copied = copy_key(&origin.bucket, &key, &writer, &new_key).await;
                        copied.map_err(|error| cannot_import(self.claims.context, writer.bucket.name(), &error))?;
                    }
                    self.suspects.add((database, new_key));
                    self.write(primary, database, &[], &end).await?;
                }
                if is_move && behind.contains(&end.database) {
                    let delete = Command { words: vec!["DEL".into(), key], end_offset: end.offset };
                    self.write(primary, end.database, &[delete], &end).await?;
                }
            }
        }
        Ok(())
    }

    /// Swaps an empty copy in.
    async fn flush(&mut self, primary: usize, database: u32, end: &Position) -> Result<(), Failure> {
        if self.replicas.len() > 1 {
            return Err(self.begin_again("one of its shards was flushed"));
        }
        self.writes += 1;
        self.has_flushed = true;
        let progress = self.progress_at(primary, database, end.clone());
        let target = self.claims.targets.get_mut(&database).expect("the database is taken");
        say(&format!("Redis has flushed database {database}, so bucket `{}` is emptied", target.bucket.name()));
        for (step, progress) in [(Step::Stage, None), (Step::Swap, Some(progress))] {
            let done = target.advance(target.request(step), progress).await;
            done.map_err(|error| cannot_import(self.claims.context, target.bucket.name(), &error))?;
        }
        Ok(())
    }

    fn begin_again(&mut self, why: &str) -> Failure {
        self.writes += 1;
        self.needs_copy = true;
        Failure::new(
            Exit::Unavailable,
            "cannot follow Redis",
            format!("{why}, which needs a new copy"),
            "the same command again",
        )
    }
}

async fn copy_key(origin: &Bucket, key: &Bytes, writer: &Writer, new_key: &Bytes) -> Result<(), Error> {
    let mut chunks = origin.scan(scan_of(key)).await?;
    while let Some(chunk) = chunks.next_chunk().await? {
        for entry in chunk.entries {
            let put = PutOp { key: new_key.clone(), value: entry.value, ttl_ms: entry.ttl_ms, keep_ttl: false };
            writer.apply([Op::Put(put)].into_iter()).await?;
        }
        for mut part in chunk.parts {
            part.entry.get_or_insert_default().key = new_key.clone();
            writer.load(vec![part]).await?;
        }
    }
    Ok(())
}
