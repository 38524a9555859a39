//! The summary of a run.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::protocol::{Route, Target};

/// The results of a run. Their JSON form is one line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The measured system.
    pub target: Target,
    /// Which endpoints received the operations.
    pub to: Route,
    /// Whether the operations went through `Kv.Pipeline`.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub pipeline: bool,
    /// Number of endpoints.
    pub endpoints: usize,
    /// Number of clients. Each has at most one outstanding operation.
    pub clients: usize,
    /// Number of connections, which the clients share.
    pub connections: usize,
    /// Size of each value, in bytes.
    pub value_size: usize,
    /// Number of different keys.
    pub key_count: u64,
    /// Percentage of puts.
    pub puts_percent: u8,
    /// Distribution of the keys, as given by the option.
    pub keys: String,
    /// Operations per second of an open loop. Absent in a closed loop.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub rate: Option<f64>,
    /// Seed of the random choices.
    pub seed: u64,
    /// Duration of the measurement, in seconds.
    pub elapsed_s: f64,
    /// Successful operations that ended within the measurement.
    pub operations: u64,
    /// Successful operations per second.
    pub ops_per_second: f64,
    /// Latency of all operations.
    #[serde(flatten)]
    pub latency: Latency,
    /// Latency of the puts alone.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub puts: Option<Latency>,
    /// Latency of the gets alone.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub gets: Option<Latency>,
    /// Gets of keys that did not exist. They count as successful operations.
    pub not_found: u64,
    /// Operations of an open loop that were due and that no client was free to start.
    pub missed: u64,
    /// Errors by gRPC code, or `connection`, `malformed`, `unfinished`.
    pub errors: BTreeMap<String, u64>,
    /// CPU time of the load generator in user and kernel mode, in microseconds per operation.
    pub client_cpu_us_per_op: f64,
    /// CPU time of the server processes in user and kernel mode, in microseconds per operation.
    /// Absent without `--server-pids`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub server_cpu_us_per_op: Option<f64>,
    /// CPU time of all processes on the machine, in microseconds per operation.
    pub machine_cpu_us_per_op: f64,
    /// Resident memory of the server processes at the end, in bytes. Absent without
    /// `--server-pids`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub server_rss_bytes: Option<u64>,
}

impl Summary {
    /// Returns the summary as one line of JSON, without a newline.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and text always have a JSON form")
    }
}

/// Percentiles of latencies, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// Number of latencies.
    #[serde(rename = "latencies")]
    pub count: u64,
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
    /// The 99.9th percentile.
    pub p999_us: u64,
    /// The maximum.
    pub max_us: u64,
}

impl Latency {
    /// Returns the percentiles of a histogram of microseconds.
    pub fn of(histogram: &Histogram<u64>) -> Self {
        Self {
            count: histogram.len(),
            p50_us: histogram.value_at_quantile(0.5),
            p99_us: histogram.value_at_quantile(0.99),
            p999_us: histogram.value_at_quantile(0.999),
            max_us: histogram.max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_round_trips_through_json() {
        let latency = Latency { count: 9, p50_us: 1, p99_us: 2, p999_us: 3, max_us: 4 };
        let summary = Summary {
            target: Target::Etcd,
            pipeline: false,
            to: Route::Leader,
            endpoints: 1,
            clients: 64,
            connections: 3,
            value_size: 256,
            key_count: 100_000,
            puts_percent: 50,
            keys: "zipf:0.99".into(),
            rate: None,
            seed: 1,
            elapsed_s: 10.25,
            operations: 1_000,
            ops_per_second: 97.5,
            latency,
            puts: Some(latency),
            gets: None,
            not_found: 0,
            missed: 0,
            errors: BTreeMap::from([("UNAVAILABLE".into(), 2)]),
            client_cpu_us_per_op: 8.5,
            server_cpu_us_per_op: Some(100.25),
            machine_cpu_us_per_op: 110.0,
            server_rss_bytes: Some(1 << 30),
        };
        let line = summary.to_json();
        assert!(!line.contains('\n'));
        assert_eq!(serde_json::from_str::<Summary>(&line).unwrap(), summary);

        let fields: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(fields["p99_us"], 2);
        assert_eq!(fields["puts"]["p999_us"], 3);
        assert_eq!(fields["errors"]["UNAVAILABLE"], 2);
        assert_eq!(fields["target"], "etcd");
        assert!(fields.get("gets").is_none() && fields.get("rate").is_none());
    }
}
