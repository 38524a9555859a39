//! Live events and the recent activity of a node as JSON, for REST and for the command line.

use std::collections::BTreeMap;

use drey_client::proto::{self, ActivityResponse, LogField, TailItem, TailResponse, tail_item::Item};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use super::calls::CallDetails;

/// The activity of a node in the last minutes.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Activity")]
pub struct ActivityView {
    /// The usual length of a step.
    step_ms: u32,
    /// The oldest first.
    steps: Vec<StepView>,
}

/// The activity of a node during one step.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "ActivityStep")]
pub struct StepView {
    /// The end of the step, in milliseconds since 1970.
    at_ms: u64,
    /// Reads of keys per second.
    reads: f64,
    /// Writes of keys per second.
    writes: f64,
    /// Errors per second.
    failures: f64,
    /// Half of the reads were at least as fast. 0 if there were none.
    read_p50_us: u64,
    /// The 99th percentile of the latencies of reads.
    read_p99_us: u64,
    write_p50_us: u64,
    write_p99_us: u64,
    /// The number of processors that the node kept busy, such as 0.25.
    cpu: f64,
    memory_bytes: u64,
    disk_bytes: u64,
    /// The open connections of clients.
    connections: u64,
}

impl From<ActivityResponse> for ActivityView {
    fn from(activity: ActivityResponse) -> ActivityView {
        ActivityView { step_ms: activity.step_ms, steps: activity.steps.into_iter().map(StepView::from).collect() }
    }
}

impl From<proto::ActivityStep> for StepView {
    fn from(step: proto::ActivityStep) -> StepView {
        StepView {
            at_ms: step.at_ms,
            reads: rounded(step.reads),
            writes: rounded(step.writes),
            failures: rounded(step.failures),
            read_p50_us: step.read_p50_us,
            read_p99_us: step.read_p99_us,
            write_p50_us: step.write_p50_us,
            write_p99_us: step.write_p99_us,
            cpu: rounded(step.cpu),
            memory_bytes: step.memory_bytes,
            disk_bytes: step.disk_bytes,
            connections: step.connections,
        }
    }
}

/// Rounds to three decimal places. Further digits are noise.
pub fn rounded(number: f64) -> f64 {
    (number * 1_000.0).round() / 1_000.0
}

/// Something that happened on a node.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "lowercase")]
#[schemars(rename = "Event")]
pub enum EventView<'a> {
    /// A line of the log.
    Log {
        /// In milliseconds since 1970.
        at_ms: u64,
        /// `error`, `warn`, `info`, `debug` or `trace`.
        level: &'a str,
        /// The part of the program.
        target: &'a str,
        message: &'a str,
        fields: Fields<'a>,
    },
    /// A call that has ended.
    Call {
        /// In milliseconds since 1970.
        at_ms: u64,
        operation: &'a str,
        /// `grpc`, `rest` or `redis`.
        protocol: &'a str,
        bucket: &'a str,
        /// The first key, with escapes for what is not printable.
        key: &'a str,
        /// The address of the client.
        client: &'a str,
        duration_us: u64,
        /// `ok`, or the code of the error.
        code: &'a str,
    },
    /// Events that were dropped because there were too many.
    Dropped { count: u64 },
}

/// The fields of a log line, in their order.
#[derive(JsonSchema)]
#[schemars(transparent)]
pub struct Fields<'a>(#[schemars(with = "BTreeMap<String, String>")] &'a [LogField]);

impl Fields<'_> {
    /// Returns the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|field| (field.name.as_str(), field.value.as_str()))
    }
}

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|field| (&field.name, &field.value)))
    }
}

impl EventView<'_> {
    /// Returns whether this is a log line or a call after a time.
    pub fn is_since(&self, since_ms: u64) -> bool {
        match self {
            EventView::Log { at_ms, .. } | EventView::Call { at_ms, .. } => *at_ms > since_ms,
            EventView::Dropped { .. } => false,
        }
    }
}

/// Returns the events of a message, in their order.
pub fn events(news: &TailResponse) -> impl Iterator<Item = EventView<'_>> {
    let dropped = (news.dropped > 0).then_some(EventView::Dropped { count: news.dropped });
    news.items.iter().filter_map(event).chain(dropped)
}

/// An event, with the details of its call.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DetailedEvent")]
pub struct DetailedEvent<'a> {
    #[serde(flatten)]
    pub event: EventView<'a>,
    #[serde(flatten)]
    details: Option<CallDetails<'a>>,
    #[serde(skip)]
    pub call: Option<&'a proto::ServedCall>,
}

/// Like [`events`], with the details of calls.
pub fn detailed_events(news: &TailResponse) -> impl Iterator<Item = DetailedEvent<'_>> {
    let known = news.items.iter().filter_map(|item| item.item.as_ref());
    let calls = known.map(|item| if let Item::Call(call) = item { Some(call) } else { None });
    events(news).zip(calls.chain([None])).map(|(event, call)| DetailedEvent {
        event,
        details: call.map(CallDetails::from),
        call,
    })
}

/// Converts an event. Returns none if this version does not know its kind.
fn event(item: &TailItem) -> Option<EventView<'_>> {
    let at_ms = item.at_ms;
    Some(match item.item.as_ref()? {
        Item::Log(line) => EventView::Log {
            at_ms,
            level: &line.level,
            target: &line.target,
            message: &line.message,
            fields: Fields(&line.fields),
        },
        Item::Call(call) => EventView::Call {
            at_ms,
            operation: &call.operation,
            protocol: &call.protocol,
            bucket: &call.bucket,
            key: &call.key,
            client: &call.client,
            duration_us: call.duration_us,
            code: &call.code,
        },
    })
}
