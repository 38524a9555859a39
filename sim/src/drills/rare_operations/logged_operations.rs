//! A drill on the operations that a logged round refuses. Their leader then runs them itself, or leaves them to their
//! commands.

use bytes::Bytes;
use drey_core::collection::Kind;
use drey_core::collection::operation::{ITEMS_MAX, POPPED_BYTES_MAX, ProgramBuilder, Returned, Verb};
use drey_core::operation::{Reply, Write};

use super::collections::{archived_parts, load, part};
use crate::drills::client::{DrillClient, Stop, all_served, broken, create_bucket, ensure, key, put};
use crate::workloads::collections::operations::returned;
use crate::workloads::programs::request_of_operations;

/// Four such elements are more than a program may pop.
const ELEMENT_BYTES: usize = POPPED_BYTES_MAX / 3;
/// Half of these fields expire at once, and the others within as many milliseconds.
const FIELDS: u64 = 2_000;

pub(super) fn logged_operations(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let element = "e".repeat(ELEMENT_BYTES);
    let large = element.repeat(4);
    let build = |count, argument: &str| {
        let arguments = vec![Bytes::from(argument.to_owned()); count];
        ProgramBuilder::default().with(Verb::PushBack, &key("list"), &arguments)
    };
    let built = build(1, &large).or(build(ITEMS_MAX / 2, &element));
    ensure("a program and its arguments are bounded", built.is_none(), built)?;

    client.host = client.world.leader_host(client.group()).ok_or(Stop::Interrupted)?;
    let list = |name, element: &str| part(name, Kind::List, &[element; 4]);
    load(client, vec![list("large", &large), list("list", &element), part("set", Kind::Set, &["a"])])?;
    let mut appended = list("large", "small");
    appended.position = 4;
    client.extended(Write::Load { parts: vec![appended].into(), is_restore: true })?;
    client.apply([put("plain", large)])?;
    let before = archived_parts(client)?;
    let refused: [(Verb, &str, &[&str]); 3] =
        [(Verb::PushBack, "set", &["a"]), (Verb::PushBack, "plain", &["a"]), (Verb::PopFront, "large", &[])];
    for operation in refused {
        begin_logging(client)?;
        let found = run(client, &[operation])?;
        ensure("an operation leaves other types and large elements to its command", found.is_empty(), found)?;
    }
    begin_logging(client)?;
    let found = run(client, &[(Verb::AddMembers, "set", &["a"])])?;
    ensure("a set has a member once", found == [Returned::Count(0)], found)?;
    let after = archived_parts(client)?;
    ensure("these operations have no effect", after == before, after)?;
    begin_logging(client)?;
    for expected in [3, 1] {
        let found = run(client, &[(Verb::PopFront, "list", [].as_slice()); 4])?;
        let popped = found.iter().filter(|it| matches!(it, Returned::Element(Some(_)))).count();
        ensure("a program pops just the elements that fit into its reply", popped == expected, popped)?;
    }
    expiring_fields(client)?;

    begin_logging(client)?;
    let history = Write::SetHistory { keep_ms: Some(1_000) }.checked().expect("it is valid");
    let replacement = [Write::DropBucket { created_version: None }, create_bucket(None, None), history];
    all_served(&client.request_all(replacement.map(|write| client.write(write)))?)?;
    let found = run(client, &[(Verb::PushBack, "list", &["a"])])?;
    ensure("an operation creates no collection in a history", found.is_empty(), found)
}

/// An idle executor forgets its refusals, and a busy one logs its rounds after a few have had effects.
fn begin_logging(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.world.run_for(3 * client.plan.timing.tick_ms)?;
    for _ in 0..3 {
        run(client, &[(Verb::PushBack, "queue", &["a"])])?;
        run(client, &[(Verb::PopFront, "queue", &[])])?;
    }
    Ok(())
}

/// Adds fields to a hash whose other fields keep expiring.
fn expiring_fields(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    let fields: Vec<String> = (0..FIELDS).map(|number| format!("{number} v {}", 1 + number % 2 * number)).collect();
    let fields: Vec<&str> = fields.iter().map(String::as_str).chain(["stays v"]).collect();
    load(client, vec![part("hash", Kind::Hash, &fields)])?;
    for number in 0..10 {
        let found = run(client, &[(Verb::SetFields, "hash", &[&format!("new-{number}"), "v"])])?;
        ensure("a field is added once beside expired ones", found == [Returned::Count(1)], found)?;
    }
    Ok(())
}

/// Returns the results of those operations that have run.
fn run(client: &mut DrillClient<'_>, operations: &[(Verb, &str, &[&str])]) -> Result<Vec<Returned>, Stop> {
    let program = operations.iter().try_fold(ProgramBuilder::default(), |program, (verb, name, arguments)| {
        let arguments: Vec<Bytes> = arguments.iter().map(|text| Bytes::copy_from_slice(text.as_bytes())).collect();
        program.with(*verb, &key(*name), &arguments)
    });
    match client.succeeds(request_of_operations(client.bucket.clone(), &program.expect("it is small").finish()))? {
        Reply::Task(reply) => Ok(returned(&reply)),
        reply => Err(broken("a task has a reply", reply)),
    }
}
