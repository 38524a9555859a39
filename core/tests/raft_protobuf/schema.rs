//! Raft's messages for prost, which wrote them in the releases up to 3ad2af0e. Types are plain
//! numbers here, so that tests can send unknown ones.

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Message {
    #[prost(int32, tag = 1)]
    pub msg_type: i32,
    #[prost(uint64, tag = 2)]
    pub to: u64,
    #[prost(uint64, tag = 3)]
    pub from: u64,
    #[prost(uint64, tag = 4)]
    pub term: u64,
    #[prost(uint64, tag = 5)]
    pub log_term: u64,
    #[prost(uint64, tag = 6)]
    pub index: u64,
    #[prost(message, repeated, tag = 7)]
    pub entries: Vec<Entry>,
    #[prost(uint64, tag = 8)]
    pub commit: u64,
    #[prost(message, optional, tag = 9)]
    pub snapshot: Option<Snapshot>,
    #[prost(bool, tag = 10)]
    pub reject: bool,
    #[prost(uint64, tag = 11)]
    pub reject_hint: u64,
    #[prost(bytes = "bytes", tag = 12)]
    pub context: Bytes,
    #[prost(uint64, tag = 13)]
    pub request_snapshot: u64,
    #[prost(uint64, tag = 14)]
    pub deprecated_priority: u64,
    #[prost(uint64, tag = 15)]
    pub commit_term: u64,
    #[prost(int64, tag = 16)]
    pub priority: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    #[prost(int32, tag = 1)]
    pub entry_type: i32,
    #[prost(uint64, tag = 2)]
    pub term: u64,
    #[prost(uint64, tag = 3)]
    pub index: u64,
    #[prost(bytes = "bytes", tag = 4)]
    pub data: Bytes,
    #[prost(bool, tag = 5)]
    pub sync_log: bool,
    #[prost(bytes = "bytes", tag = 6)]
    pub context: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Snapshot {
    #[prost(bytes = "bytes", tag = 1)]
    pub data: Bytes,
    #[prost(message, optional, tag = 2)]
    pub metadata: Option<SnapshotMetadata>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SnapshotMetadata {
    #[prost(message, optional, tag = 1)]
    pub conf_state: Option<ConfState>,
    #[prost(uint64, tag = 2)]
    pub index: u64,
    #[prost(uint64, tag = 3)]
    pub term: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ConfState {
    #[prost(uint64, repeated, tag = 1)]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, tag = 2)]
    pub learners: Vec<u64>,
    #[prost(uint64, repeated, tag = 3)]
    pub voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = 4)]
    pub learners_next: Vec<u64>,
    #[prost(bool, tag = 5)]
    pub auto_leave: bool,
}
