//! The reusable requests of a client. Each operation only replaces the key and the value.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use prost::Message;

use super::{Target, drey, etcd};
use crate::grpc::write_message;
use crate::keys::{KEY_LENGTH, write_key};

/// The requests of a client to one system.
pub struct Messages {
    requests: Requests,
    buffer: BytesMut,
}

enum Requests {
    Drey { put: drey::PutRequest, get: drey::GetRequest },
    Etcd { put: etcd::PutRequest, get: etcd::RangeRequest },
}

impl Messages {
    /// Creates requests to `target`. etcd has no buckets and ignores `bucket`.
    pub fn new(target: Target, bucket: &str) -> Self {
        let (bucket, key) = (bucket.to_owned(), Vec::with_capacity(KEY_LENGTH));
        let requests = match target {
            Target::Drey => Requests::Drey {
                put: drey::PutRequest { bucket: bucket.clone(), key: key.clone(), value: Bytes::new() },
                get: drey::GetRequest { bucket, key },
            },
            Target::Etcd => Requests::Etcd {
                put: etcd::PutRequest { key: key.clone(), value: Bytes::new() },
                get: etcd::RangeRequest { key, range_end: Vec::new() },
            },
        };
        Self { requests, buffer: BytesMut::new() }
    }

    /// Returns a framed request that puts key number `key`.
    pub fn put(&mut self, key: u64, value: Bytes) -> Bytes {
        match &mut self.requests {
            Requests::Drey { put, .. } => {
                write_key(key, &mut put.key);
                put.value = value;
                write_message(put, &mut self.buffer)
            }
            Requests::Etcd { put, .. } => {
                write_key(key, &mut put.key);
                put.value = value;
                write_message(put, &mut self.buffer)
            }
        }
    }

    /// Returns a framed request that gets key number `key`.
    pub fn get(&mut self, key: u64) -> Bytes {
        match &mut self.requests {
            Requests::Drey { get, .. } => {
                write_key(key, &mut get.key);
                write_message(get, &mut self.buffer)
            }
            Requests::Etcd { get, .. } => {
                write_key(key, &mut get.key);
                write_message(get, &mut self.buffer)
            }
        }
    }

    /// Returns a framed request that reads the keys with these numbers.
    pub(crate) fn range(&mut self, keys: Range<u64>) -> Bytes {
        let (mut start, mut end) = (Vec::new(), Vec::new());
        write_key(keys.start, &mut start);
        write_key(keys.end, &mut end);
        match &self.requests {
            Requests::Drey { get, .. } => {
                let scan = drey::ScanRequest { bucket: get.bucket.clone(), range: drey::KeyRange { start, end } };
                write_message(&scan, &mut self.buffer)
            }
            Requests::Etcd { .. } => {
                write_message(&etcd::RangeRequest { key: start, range_end: end }, &mut self.buffer)
            }
        }
    }

    /// Returns the number of entries in a reply to a range, or `None` if the reply is invalid.
    pub(crate) fn count(&self, answer: &[u8]) -> Option<usize> {
        match &self.requests {
            Requests::Drey { .. } => Some(drey::ScanChunk::decode(answer).ok()?.entries.len()),
            Requests::Etcd { .. } => Some(etcd::CountedRangeResponse::decode(answer).ok()?.kvs.len()),
        }
    }

    /// Returns whether the last requested key was found, or `None` if the reply is invalid.
    pub fn found(&self, answer: Bytes) -> Option<bool> {
        match &self.requests {
            Requests::Drey { get, .. } => {
                let entry = drey::GetResponse::decode(answer).ok()?.entry;
                // The reply may omit the key.
                entry.map_or(Some(false), |entry| (entry.key.is_empty() || entry.key == get.key).then_some(true))
            }
            Requests::Etcd { get, .. } => match &*etcd::RangeResponse::decode(answer).ok()?.kvs {
                [] => Some(false),
                [found] if found.key == get.key => Some(true),
                _ => None,
            },
        }
    }
}
