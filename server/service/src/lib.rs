//! The service layer: the calls of clients, independent of their protocol.
//!
//! A protocol translates a request into core's own types, calls a function of this crate, and
//! translates the reply. This crate imports no protocol, and nothing of the command line.
//!
//! Every function takes a [`Call`]. It knows who makes the call ([`Caller`]), how much time is
//! left, and how much memory the call may use ([`budgets`]). The [`Backend`] gives access to the
//! node. The shards enforce deadlines: each operation gets the remaining time of its call.
//!
//! - [`kv`] reads and writes keys, [`scan`] reads ranges of them in pages, and [`watch`] returns
//!   their changes;
//! - [`buckets`] creates, drops and lists buckets, and [`history`] reads their past. Programs with
//!   an embedded node use the same code;
//! - [`keyspace`] has the calls of etcd's clients, and [`rpc`] brings them from gRPC and REST;
//! - [`collections`] has hashes, lists, sets, sorted sets, streams and bitmaps, and [`element_edit`] changes one
//!   of their elements;
//! - [`tasks`] read, compute and then write, at their bucket's executor;
//! - [`ownership`] keeps the sessions and idempotency keys of identities apart;
//! - `access` authenticates callers, and changes users and roles;
//! - [`time_slice`] and [`large_json`] let long work take turns with other clients;
//! - [`members`], [`backups`] and [`continuous_backup`] are the calls of administrators;
//! - [`status`] returns the state of the node, [`metrics`] its metrics for Prometheus, and [`live`]
//!   its current log lines and calls;
//! - `findings` says what is wrong with the node;
//! - [`logging`] writes the node's log;
//! - [`kubernetes`] makes the objects of Kubernetes readable, and [`protobuf`] reads their fields;
//! - [`json`] and [`text`] have the forms of values that several interfaces share.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod audit;
mod backend;
pub mod backups;
pub mod budgets;
mod call;
pub mod collections;
mod connection;
mod continuous_backup;
mod element_edit;
mod findings;
mod http_api;
mod imports;
pub mod json;
mod keys;
pub mod keyspace;
mod kubernetes;
pub mod large_json;
pub mod live;
pub mod logging;
pub mod members;
pub mod metrics;
mod ownership;
pub mod pattern;
mod programs;
mod protobuf;
mod regions;
mod reload;
pub mod rpc;
pub mod status;
mod tasks;
pub mod text;
mod time_slice;

pub use access::caller::{Caller, Permissions};
pub use backend::{AnyBackend, Backend, Shards};
pub use budgets::{Budgets, Client, Outgoing, Settings};
pub use call::{Call, TIMEOUT_DEFAULT_MS, TIMEOUT_MAX_MS};
pub use connection::{BoxedBody, Duplex, Socket};
pub use drey_core::executor::{Overlay, overlay};
use drey_io::calls::wrong_reply;
pub use drey_io::calls::{buckets, history};
pub use drey_io::metrics::Protocol;
pub use reload::{Change, Reload};
pub use time_slice::TimeSlice;

/// Items that only drey's own crates need. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use drey_io::calls::{protection, wrong_reply};

    pub use crate::access::users::set_judge_of_commands;
    pub use crate::access::{AccessSettings, Keeper, acl, admissions, bound_quotas, issuers, roles, users};
    pub use crate::audit::AuditedWrite;
    pub use crate::budgets::client::connect_deferred;
    pub use crate::budgets::etcd_limits::EtcdLimits;
    pub use crate::budgets::reserve::USUAL_BYTES_MAX;
    pub use crate::budgets::script_time::{
        SCRIPT_TIME_DEFAULT, SCRIPT_TIME_MAX, script_time_limit, set_script_time_limit,
    };
    pub use crate::budgets::transaction::TransactionMemory;
    pub use crate::call::ABANDONED_AFTER;
    /// Regions and their promotion.
    pub mod regions {
        pub use crate::regions::{claim, promote, set_region};
    }
    pub use crate::call::decoding::{Decodable, hold_instead_of_request, reserve_oversized};
    pub use crate::call::excess::charge_reply;
    pub use crate::call::lists::{checked_list, reserved_list};
    pub use crate::collections::message_of_entry;
    pub use crate::element_edit::{ElementEdit, edit_element};
    pub use crate::findings::{Examiner, finding_kinds, findings_of_cluster};
    pub use crate::http_api::{Answer, HttpApi};
    pub use crate::json::facts::JsonFacts;
    pub use crate::keys::{counts, described, facts, kv, largest, scan, search, watch};
    pub use crate::keyspace::parts::{RangePart, RangeParts, RangeTotals};
    pub use crate::keyspace::watch::restart_watcher;
    pub use crate::live::records;
    pub use crate::logging::audit_file::audit_to;
    pub use crate::metrics::rpc_counts::RpcCount;
    pub use crate::status::probes;

    /// The calls behind Consul's API.
    pub mod consul {
        pub use crate::keyspace::consul::*;
    }

    /// The importing state of buckets.
    pub mod imports {
        pub use crate::imports::replay;
    }

    /// The messages of tasks.
    pub mod programs {
        pub use crate::programs::{Advance, Denial, Line, Pop, Program, Reply, Report, Wait, Watch};
    }

    /// The objects of Kubernetes, for people.
    pub mod kubernetes {
        pub use crate::kubernetes::{Field, Object, Secrets, changes};
    }
}
