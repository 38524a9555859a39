//! A drill in which the fields of hashes expire, also beside tasks on the same hash.

use drey_core::collection::{Element, Kind, Part};
use drey_core::operation::{BatchOp, Reply};

use super::collections::{archived_parts, load, part};
use crate::drills::client::{DrillClient, Stop, all_served, ensure, key};
use crate::workloads::Answer;
use crate::workloads::collections::fields::COUNTER;
use crate::workloads::programs::{Program, Verb, difference};

const SHORT_MS_MAX: u64 = 600;
const LONG_MS: u64 = 3_600_000;
const ROUNDS: usize = 6;
const TASKS: usize = 3;

pub(super) fn fields(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let mut short = |name, count| {
        let ttl_ms = client.rng.between(1, SHORT_MS_MAX);
        let fields: Vec<_> = (0..count).map(|field| format!("{field} v {}", ttl_ms + field % 3)).collect();
        part(name, Kind::Hash, &fields.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let (mut first, all, replaced) = (short("some", 80), short("all", 80), short("replaced", 2));
    let mut last = part("some", Kind::Hash, &["for-ever v", &format!("long v {LONG_MS}")]);
    (first.more, last.position) = (true, 80);
    load(client, vec![all, replaced, first, last])?;
    client.apply([
        BatchOp::Delete { key: key("replaced") },
        BatchOp::Expire { key: key("some"), ttl_ms: Some(2 * LONG_MS) },
    ])?;
    for _ in 0..ROUNDS {
        let task = |_| Program { verb: Verb::ExpireField, number: client.rng.between(1, 40) };
        let tasks: Vec<_> = (0..TASKS).map(task).collect();
        let bucket = client.bucket.clone();
        let answers = client.request_all(tasks.into_iter().map(|task| task.request(bucket.clone())))?;
        all_served(&answers)?;
        let differs = |reply: &Reply| difference(Answer::Reply(reply));
        let seen = answers.iter().flatten().find_map(differs);
        ensure("a task sees the fields that have not expired", seen.is_none(), seen)?;
    }
    client.world.run_for(2 * SHORT_MS_MAX)?;
    let mut parts = archived_parts(client)?;
    parts.iter_mut().for_each(|part| part.age(2 * LONG_MS));
    let rows = |parts: Vec<Part>| -> Vec<(_, Element)> {
        let rows_of = |part: Part| part.elements.into_iter().map(move |element| (part.key.clone(), element));
        parts.into_iter().flat_map(rows_of).collect()
    };
    let counted = format!("{} {}", COUNTER.escape_ascii(), "+".repeat(ROUNDS * TASKS));
    let expected = vec![part("busy", Kind::Hash, &[&counted]), part("some", Kind::Hash, &["for-ever v", "long v 1"])];
    let found = rows(parts);
    ensure("just the expired fields are removed", found == rows(expected), found)
}
