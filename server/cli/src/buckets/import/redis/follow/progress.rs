//! The position of a bucket in its source, which the server stores with each write of the import.

use bytes::Bytes;
use prost::Message;

use crate::buckets::import::redis::link::Info;

/// A bucket has one as soon as it has a complete copy.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Progress {
    /// One for each primary. There are none after a scan.
    #[prost(message, repeated, tag = "1")]
    pub positions: Vec<Position>,
    /// That of the source's topology.
    #[prost(fixed64, tag = "2")]
    pub incarnation: u64,
    /// The bucket's database, and all that belong to the same copy.
    #[prost(uint32, tag = "3")]
    pub database: u32,
    #[prost(uint32, repeated, tag = "4")]
    pub databases: Vec<u32>,
}

/// A place between two commands of a replication stream.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Position {
    /// The replication id.
    #[prost(string, tag = "1")]
    pub history: String,
    #[prost(uint64, tag = "2")]
    pub offset: u64,
    /// The selected database. A partial resynchronization does not repeat the last `SELECT`.
    #[prost(uint32, tag = "3")]
    pub database: u32,
}

impl Progress {
    pub(super) fn of(stored: &Bytes) -> Option<Progress> {
        Progress::decode(stored.clone()).ok().filter(|progress| !progress.databases.is_empty())
    }

    /// Returns the position that is a part of a server's history.
    pub(super) fn position_at(&self, server: &Info) -> Option<&Position> {
        self.positions.iter().find(|position| position.is_known_to(server))
    }
}

impl Position {
    /// Returns whether a server has run all commands up to here. After a failover or a restart, it has those of its
    /// former id, but only below `second_repl_offset`.
    fn is_known_to(&self, server: &Info) -> bool {
        let number = |name| server.get(name).parse::<u64>().ok();
        (self.history == server.get("master_replid") && Some(self.offset) <= number("master_repl_offset"))
            || (self.history == server.get("master_replid2") && Some(self.offset) < number("second_repl_offset"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promoted_replica_knows_only_what_it_had_received() {
        let fields = [
            ("master_replid", "new"),
            ("master_repl_offset", "900"),
            ("master_replid2", "old"),
            ("second_repl_offset", "501"),
        ];
        let server = Info(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        let is_known = |(history, offset): (&str, u64)| {
            Position { history: history.to_owned(), offset, database: 0 }.is_known_to(&server)
        };
        let positions = [("old", 500), ("old", 501), ("new", 900), ("new", 901), ("other", 0)];
        assert_eq!(positions.map(is_known), [true, false, true, false, false]);
    }
}
