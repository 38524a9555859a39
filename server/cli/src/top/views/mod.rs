//! The views of `drey top`: their names, their titles, the data that they need, and their content.

mod buckets;
mod details;
mod events;
pub(super) mod findings;
mod groups;
mod help;
mod keys;
mod load;
mod nodes;
pub(super) mod statistics;

use bytes::Bytes;
use ratatui_core::text::Line;

use super::app::App;
use super::queries::{KEYS_STEP, Query};
use super::table::{Table, TableState};
use super::value::ValueFormat;

/// A view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum View {
    Nodes,
    Groups,
    Buckets,
    /// The keys of a bucket.
    Keys(String),
    Value(String, Bytes),
    Statistics,
    Logs,
    Calls,
    Findings,
    Slowest,
    BusyKeys,
    BusyClients,
    /// The largest keys of a bucket.
    Largest(String),
    /// The details of one thing.
    Details(Subject),
    Help,
}

/// The subject of a details view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Node(String),
    Group(u32),
    Bucket(String),
    /// A line of the log, which [`App::opened`] has.
    LogLine,
    /// A call, which [`App::opened`] has.
    Call,
}

/// The views that `:` opens, with descriptions.
pub(super) const NAMES: [(&str, &str); 13] = [
    ("nodes", "the members of the cluster"),
    ("groups", "Raft groups and their leaders"),
    ("buckets", "the buckets and their sizes"),
    ("keys", "the keys of a bucket"),
    ("stats", "recent rates and latencies"),
    ("logs", "the log of all nodes, live"),
    ("calls", "the calls of clients, live"),
    ("help", "all keys"),
    ("findings", "what is wrong, and what to do"),
    ("slow", "the slowest calls"),
    ("hot", "the busiest keys"),
    ("clients", "the busiest clients"),
    ("largest", "the largest keys of a bucket"),
];

/// An open view, with the user's changes to it.
#[derive(Clone, Debug)]
pub(super) struct Page {
    pub(super) view: View,
    pub(super) table_state: TableState,
    pub(super) filter: String,
    /// How many keys to load.
    pub(super) count: u64,
    /// The format of a value, if the user has chosen one.
    pub(super) value_format: Option<ValueFormat>,
}

/// The content of a view.
pub(super) enum Content {
    Table(Table),
    Lines(Vec<Line<'static>>),
    Charts,
}

impl Page {
    pub(super) fn new(view: View) -> Page {
        let table_state = match view {
            View::Logs | View::Calls => TableState::at_end(),
            _ => TableState::default(),
        };
        Page { view, table_state, filter: String::new(), count: KEYS_STEP, value_format: None }
    }

    /// Returns the query that loads the view's data.
    pub(super) fn query(&self) -> Query {
        match &self.view {
            View::Buckets | View::Details(Subject::Bucket(_)) => Query::Buckets,
            View::Keys(bucket) => {
                Query::Keys { bucket: bucket.clone(), prefix: self.filter.clone(), count: self.count }
            }
            View::Value(bucket, key) => Query::Value { bucket: bucket.clone(), key: key.clone() },
            // The list continues to be loaded while one of its items is described.
            View::Logs | View::Details(Subject::LogLine) => Query::Logs,
            View::Calls | View::Details(Subject::Call) => Query::Calls,
            View::Slowest | View::BusyKeys | View::BusyClients => Query::Load,
            View::Largest(bucket) => Query::Largest { bucket: bucket.clone() },
            _ => Query::Nothing,
        }
    }

    /// Returns the title.
    pub(super) fn title(&self) -> String {
        match &self.view {
            View::Nodes => "nodes".to_owned(),
            View::Groups => "groups".to_owned(),
            View::Buckets => "buckets".to_owned(),
            View::Keys(bucket) => format!("keys of {bucket}"),
            View::Value(bucket, key) => format!("{bucket}/{}", crate::output::printable(key)),
            View::Statistics => "statistics of all nodes".to_owned(),
            View::Logs => "log".to_owned(),
            View::Calls => "calls".to_owned(),
            View::Findings => "findings".to_owned(),
            View::Slowest => "slowest calls".to_owned(),
            View::BusyKeys => "busiest keys".to_owned(),
            View::BusyClients => "busiest clients".to_owned(),
            View::Largest(bucket) => format!("largest keys of {bucket}"),
            View::Details(Subject::Node(name)) => format!("node {name}"),
            View::Details(Subject::Group(group)) => format!("group {group}"),
            View::Details(Subject::Bucket(name)) => format!("bucket {name}"),
            View::Details(Subject::LogLine) => "a line of the log".to_owned(),
            View::Details(Subject::Call) => "a call".to_owned(),
            View::Help => "help".to_owned(),
        }
    }

    /// Returns the content, filtered and sorted as the user chose.
    pub(super) fn content(&self, app: &App, width: u16) -> Content {
        let mut table = match &self.view {
            View::Nodes => nodes::table(&app.cluster),
            View::Groups => groups::table(&app.cluster),
            View::Buckets => buckets::table(&app.buckets),
            View::Keys(_) => keys::table(&app.keys),
            View::Logs => events::logs(&app.events),
            View::Calls => events::calls(&app.events),
            View::Slowest => load::slowest(app.load.as_ref()),
            View::BusyKeys => load::keys(app.load.as_ref()),
            View::BusyClients => load::clients(app.load.as_ref()),
            View::Largest(_) => load::largest(app.largest.as_deref()),
            View::Findings => return Content::Lines(findings::all(&app.cluster, width.into())),
            View::Value(..) => return Content::Lines(keys::value(app.value.as_ref(), self.value_format, width)),
            View::Details(subject) => return Content::Lines(details::lines(app, subject, width)),
            View::Help => return Content::Lines(help::lines()),
            View::Statistics => return Content::Charts,
        };
        // For keys, the filter is already part of the query.
        if !matches!(self.view, View::Keys(_)) && !self.filter.is_empty() {
            let wanted = self.filter.to_lowercase();
            table.rows.retain(|row| row.cells.iter().any(|cell| cell.text.to_lowercase().contains(&wanted)));
            table.empty = "Nothing matches the filter.".to_owned();
        }
        self.table_state.sort(&mut table);
        Content::Table(table)
    }

    /// Returns the view that Enter opens for a row.
    pub(super) fn open(&self, id: &Bytes) -> Option<View> {
        let name = || String::from_utf8_lossy(id).into_owned();
        match &self.view {
            View::Buckets => Some(View::Keys(name())),
            View::Keys(bucket) => Some(View::Value(bucket.clone(), id.clone())),
            _ => self.describe(id),
        }
    }

    /// Returns the view with the details of a row.
    pub(super) fn describe(&self, id: &Bytes) -> Option<View> {
        let name = || String::from_utf8_lossy(id).into_owned();
        match &self.view {
            View::Nodes => Some(View::Details(Subject::Node(name()))),
            View::Groups => name().parse().ok().map(|group| View::Details(Subject::Group(group))),
            View::Buckets => Some(View::Details(Subject::Bucket(name()))),
            View::Keys(bucket) | View::Largest(bucket) => Some(View::Value(bucket.clone(), id.clone())),
            View::Logs => Some(View::Details(Subject::LogLine)),
            View::Calls => Some(View::Details(Subject::Call)),
            _ => None,
        }
    }
}
