//! A drill on the functions of buckets.

use bytes::Bytes;
use drey_core::Version;
use drey_core::archive::{ArchivedBucket, Part, Reader, Source, Writer};
use drey_core::internal::small_limits::VALUE_BYTES_MAX;
use drey_core::name::KeyRange;
use drey_core::operation::{Entry, ExtendedRead, ExtendedWrite, Reply, Write};

use crate::drills::client::{DrillClient, Stop, broken, ensure};
use crate::workloads::programs::{Program, Verb};

pub(super) fn functions(client: &mut DrillClient<'_>) -> Result<(), Stop> {
    client.use_new_bucket();
    client.create(None, None)?;
    set(client, Version(0), "replaced", true)?;
    let replaced = client.bucket.clone();
    let names = client.names_in(client.group());
    client.bucket = names.filter(|name| *name != replaced).nth(OTHER_NAME).ok_or(Stop::Interrupted)?;
    let created_version = client.create(None, None)?.created_version;
    set(client, Version(0), "first", true)?;
    set(client, Version(0), "lost", false)?;
    let first = expect(client, "a write with a wrong version has no effect", "first")?;
    set(client, first, "second", true)?;
    let too_large = ExtendedWrite::SetFunctions { former: first, functions: vec![0; VALUE_BYTES_MAX + 1].into() };
    client.refuses("functions have a maximum size", too_large, "invalid_argument")?;

    client.succeeds(client.write(Write::RenameBucket { to: replaced.clone(), created_version, replace: true }))?;
    client.create(None, None)?;
    expect(client, "a new bucket has no functions", "")?;
    set(client, Version(0), "dropped", true)?;
    client.succeeds(client.write(Write::DropBucket { created_version: None }))?;
    client.bucket = replaced;
    let empty = Write::DeleteRange { range: KeyRange::default(), return_keys: false, in_steps: false };
    client.succeeds(client.write(empty))?;
    let second = expect(client, "functions follow a rename, and outlast the keys", "second")?;
    let reply = client.succeeds(Program { verb: Verb::ExpireField, number: 1 }.request(client.bucket.clone()))?;
    ensure("a task has the functions", matches!(&reply, Reply::Entry(Some(entry)) if entry.value == "second"), reply)?;
    set(client, second, "", true)?;
    expect(client, "functions can be removed", "")?;
    // These stay for the audit.
    set(client, Version(0), "third", true)?;
    archive(client)
}

/// The place of a name that no other drill uses.
const OTHER_NAME: usize = 50;

fn set(client: &mut DrillClient<'_>, former: Version, functions: &'static str, wins: bool) -> Result<(), Stop> {
    let reply = client.extended(ExtendedWrite::SetFunctions { former, functions: functions.into() })?;
    ensure(
        "functions change if they have their version",
        matches!(reply, Reply::Put { applied, .. } if applied == wins),
        reply,
    )
}

/// Returns the version of the functions.
fn expect(client: &mut DrillClient<'_>, claim: &str, functions: &str) -> Result<Version, Stop> {
    match client.succeeds(client.read(ExtendedRead::Functions.of(client.bucket.clone())))? {
        Reply::Entry(Some(Entry { value, version, .. })) if value == functions => Ok(version),
        Reply::Entry(None) if functions.is_empty() => Ok(Version(0)),
        reply => Err(broken(claim, reply)),
    }
}

fn archive(client: &DrillClient<'_>) -> Result<(), Stop> {
    let ((mut writer, start), name) = (Writer::start(&Source::default()), client.bucket.clone());
    let bucket = ArchivedBucket { name, created_ms: 1, version: Version(1), default_ttl_ms: None, max_bytes: None };
    let archive =
        [start, writer.bucket(&bucket), writer.functions(b"third"), writer.end_bucket(), writer.end()].concat();
    let second = Reader::new(&archive[..]).and_then(|mut reader| reader.next_part().and_then(|_| reader.next_part()));
    let expected = Part::Functions(Bytes::from("third"));
    ensure("an archive has the functions", matches!(&second, Ok(Some(part)) if *part == expected), second)
}
