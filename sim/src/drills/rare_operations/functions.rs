//! A drill in which a task reads the functions of its bucket.

use drey_core::Version;
use drey_core::operation::{ReadOp, Reply, Write};
use drey_core::small_limits::VALUE_BYTES_MAX;

use crate::drills::client::{DrillClient, Stop, ensure};
use crate::workloads::programs::{Program, Verb};

pub(super) fn functions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, None)?;
    let set = |functions| Write::SetFunctions { former: Version(0), functions };
    client.refuses("functions have a maximum size", set(vec![0; VALUE_BYTES_MAX + 1].into()), "invalid_argument")?;
    client.extended(set("code".into()))?;
    let read = client.succeeds(client.read(ReadOp::Functions { bucket: client.bucket.clone() }))?;
    let reply = client.succeeds(Program { verb: Verb::ExpireField, number: 1 }.request(client.bucket.clone()))?;
    let is_read = matches!(&read, Reply::Entry(Some(entry)) if entry.value == "code");
    ensure("reads and tasks have the functions", is_read && reply == Reply::Task("code".into()), (read, reply))
}
