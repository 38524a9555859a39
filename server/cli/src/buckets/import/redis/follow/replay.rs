//! Repeats the commands of a primary in drey, many in one transaction.
//!
//! A command that drey refuses, or whose outcome is unknown, leaves its keys different. The switch finds
//! these, and copies them again.

use std::collections::BTreeMap;

use bytes::Bytes;
use redis_protocol::resp2::types::OwnedFrame::{self, Array};

use super::claims::{Claims, MARK};
use super::replica::Replica;
use crate::buckets::import::redis::link::words;
use crate::buckets::import::{BATCH_BYTES_MAX, BATCH_ROWS_MAX, say};
use crate::output::printable;
use crate::resp::Connection;
use crate::{Exit, Failure};

/// A longer transaction of the source is split.
const TRANSACTION_BYTES_MAX: usize = 16 << 20;
/// About the memory of a word besides its bytes.
const WORD_BYTES: usize = 32;

pub(super) struct Replay {
    drey: Connection,
    /// The number of commands that a program has sent. Deletes do not count, because keys that expire cause
    /// them, too.
    pub writes: i64,
    has_missed: bool,
}

impl Replay {
    pub(super) fn new(drey: Connection) -> Replay {
        Replay { drey, writes: 0, has_missed: false }
    }

    /// Repeats a batch of the commands that have arrived. Returns whether there were any.
    pub(super) async fn step(&mut self, replica: &mut Replica, claims: &mut Claims<'_>) -> Result<bool, Failure> {
        let (mut count, mut bytes, mut in_transaction) = (0, 0, false);
        let mut pending = BTreeMap::<String, Vec<Vec<Bytes>>>::new();
        while match in_transaction {
            true => bytes < TRANSACTION_BYTES_MAX,
            false => count < BATCH_ROWS_MAX && bytes < BATCH_BYTES_MAX && replica.has_input(),
        } {
            let mut command = replica.next_command()?;
            count += 1;
            bytes += command.iter().map(|word| WORD_BYTES + word.len()).sum::<usize>();
            let name = command[0].to_ascii_uppercase();
            match &name[..] {
                b"MULTI" | b"EXEC" => in_transaction = name == b"MULTI",
                b"SELECT" => {
                    let number = command.get(1).and_then(|number| str::from_utf8(number).ok()?.parse().ok());
                    replica.database = number.ok_or_else(|| replica.server.unexpected())?;
                }
                // The switch copies the functions.
                b"PING" | b"REPLCONF" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"FUNCTION" => {}
                b"FLUSHDB" if claims.databases.bucket_of(replica.database)?.is_none() => {}
                b"FLUSHDB" | b"FLUSHALL" | b"SWAPDB" => {
                    let why = format!("it has run {}, so the copy begins again", printable(&name));
                    return Err(Failure::new(Exit::Unavailable, "cannot follow Redis", why, "the same command again"));
                }
                _ => {
                    let Some(bucket) = claims.claim(replica.database).await? else { continue };
                    self.writes += i64::from(!matches!(&name[..], b"DEL" | b"UNLINK" | b"HDEL"));
                    if name == b"RESTORE-ASKING" {
                        command[0] = "RESTORE".into();
                    }
                    let has_database = || command.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"DB"));
                    if name == b"MOVE" || (name == b"COPY" && has_database()) {
                        self.miss("it is between two databases");
                    } else {
                        pending.entry(bucket).or_default().push(command);
                    }
                }
            }
        }
        for (bucket, commands) in pending {
            if let Err(failure) = self.write(&bucket, commands, claims.mark()) {
                if failure.exit != Exit::Unavailable {
                    return Err(failure);
                }
                // The next node gets the next batch. Without any, the import must notice it.
                self.miss(&failure.reason());
                self.drey.run(&words("PING"))?;
            }
        }
        replica.acknowledge();
        Ok(count > 0)
    }

    fn write(&mut self, bucket: &str, commands: Vec<Vec<Bytes>>, mark: Bytes) -> Result<(), Failure> {
        let end = [vec!["SET".into(), MARK.into(), mark], words("EXEC")];
        let mut transaction: Vec<_> = [words("MULTI")].into_iter().chain(commands).chain(end).collect();
        self.drey.select(bucket)?;
        loop {
            let mut replies = self.drey.run_all(&transaction)?;
            let results = replies.pop().unwrap_or(OwnedFrame::Null);
            let error_in =
                |reply: &OwnedFrame| if let OwnedFrame::Error(error) = reply { Some(error.clone()) } else { None };
            if let Some(error) = [replies.first(), replies.last()].into_iter().flatten().find_map(error_in) {
                return Err(Failure::new(Exit::Unavailable, "drey refuses a transaction", error, ""));
            }
            let Some(error) = replies.iter().find_map(error_in) else {
                let error =
                    if let Array(results) = &results { results.iter().find_map(error_in) } else { error_in(&results) };
                error.iter().for_each(|error| self.miss(error));
                return Ok(());
            };
            // A command that was not queued has ended the transaction, so the others are sent again.
            self.miss(&error);
            let mut replies = replies.iter();
            transaction.retain(|_| replies.next().and_then(error_in).is_none());
        }
    }

    fn miss(&mut self, why: &str) {
        if !std::mem::replace(&mut self.has_missed, true) {
            say(&format!(
                "a command was not repeated, so the switch will copy its keys again: {}",
                printable(why.as_bytes())
            ));
        }
    }
}
