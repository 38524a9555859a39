//! The description of a bucket's history, as a message and in JSON.

use drey_client::proto;
use drey_core::operation::HistoryInfo;
use schemars::JsonSchema;
use serde::Serialize;

/// The history of a bucket.
#[derive(Debug, Serialize, JsonSchema)]
pub struct History {
    /// How long changes are kept.
    keep_ms: u64,
    /// The first version that can be read.
    first_version: u64,
    /// The time of that version, since the Unix epoch.
    first_ms: u64,
    /// The first version from which a watch can start.
    first_watchable: u64,
    /// The current version.
    version: u64,
    /// The size of the changed keys and of their former values.
    bytes: u64,
}

pub fn message(info: HistoryInfo) -> proto::History {
    proto::History {
        keep_ms: info.keep_ms,
        first_version: info.first_version.0,
        first_ms: info.first_ms,
        first_watchable: info.first_watchable.0,
        version: info.version.0,
        bytes: info.bytes,
    }
}

impl From<proto::History> for History {
    fn from(history: proto::History) -> History {
        let proto::History { keep_ms, first_version, first_ms, first_watchable, version, bytes } = history;
        History { keep_ms, first_version, first_ms, first_watchable, version, bytes }
    }
}

impl From<HistoryInfo> for History {
    fn from(info: HistoryInfo) -> History {
        message(info).into()
    }
}
