//! Tests the limits that keep one client or bucket from harming the others.

mod buckets;
mod budgets;
mod growing_requests;
mod many_shards;
mod memory;
mod worst_inputs;
