//! The messages of etcd's v3 API, for the protocol and for `drey import`. Requests can also be read
//! from JSON, and responses written as JSON.

mod json;

#[allow(missing_docs, clippy::all)]
mod messages {
    include!("generated/etcd.rs");
}

pub use alarm_request::AlarmAction;
pub use compare::{CompareResult, CompareTarget};
pub use event::EventType;
pub use key_permission::PermissionType;
pub use messages::*;
pub use range_request::{SortOrder, SortTarget};
pub use watch_create_request::FilterType;
