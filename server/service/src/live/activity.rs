//! The recent rates and latencies of this node or of another member.

use std::time::Duration;

use drey_client::proto::{self, ActivityRequest, ActivityResponse};
use drey_core::Error;
use drey_node::{ACTIVITY_STEP, ActivityStep};

use crate::Call;

/// Returns the activity of the member that the request names, or of this node.
pub async fn activity(call: &Call, request: ActivityRequest) -> Result<ActivityResponse, Error> {
    let ActivityRequest { member, since_ms } = request;
    if let Some(other) = call.other_member(&member)? {
        return other.ask(|client| async move { client.activity("", since_ms).await }).await;
    }
    let steps = call.backend().node().activity(since_ms).into_iter().map(step).collect();
    Ok(ActivityResponse { step_ms: ACTIVITY_STEP.as_millis() as u32, steps })
}

fn step(step: ActivityStep) -> proto::ActivityStep {
    let us = |duration: Duration| duration.as_micros() as u64;
    proto::ActivityStep {
        at_ms: step.at_ms,
        reads: step.reads,
        writes: step.writes,
        failures: step.failures,
        read_p50_us: us(step.read_p50),
        read_p99_us: us(step.read_p99),
        write_p50_us: us(step.write_p50),
        write_p99_us: us(step.write_p99),
        cpu: step.cpu,
        memory_bytes: step.memory_bytes,
        disk_bytes: step.disk_bytes,
        connections: step.connections,
    }
}
