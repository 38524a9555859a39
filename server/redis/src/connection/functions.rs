//! `FUNCTION`. The client's node loads a library, and then replaces all functions of the bucket in one write.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::operation::WriteId;
use drey_core::small_limits::VALUE_BYTES_MAX;
use drey_core::system::Permission;
use drey_core::{Error, Version};
use drey_node::calls::functions;
use drey_node::runtime;
use drey_rdb::payload::{self, Payload};
use drey_service::budgets::Resource;
use drey_service::budgets::script_time::script_time_limit;
use drey_service::{Call, TimeSlice};
use prost::Message;

use super::batch;
use crate::commands::is;
use crate::commands::scan::checked_pattern;
use crate::databases::{all_after, first_of, is_unwritten};
use crate::interpreter::Context;
use crate::interpreter::script::libraries::{Function, Libraries, Library};
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

/// How often a change begins again because another client has changed the functions.
const ATTEMPTS_MAX: u32 = 64;
/// The longest pause before the next attempt grows by this much. Without pauses, the same clients keep losing.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) async fn manage(
    call: &Call,
    bucket: &BucketName,
    subcommand: &Bytes,
    arguments: &[Bytes],
) -> Result<Value, Refusal> {
    match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"LOAD", [options @ .., code]) => {
            if let Some(unknown) = options.iter().find(|option| !is(option, "REPLACE")) {
                return Err(Refusal::error(format_args!("Unknown option given: {}", repeat(unknown))));
            }
            let new = load(call, bucket, vec![code.clone()]).await?;
            change(call, bucket, false, |libraries| libraries.add(&new, !options.is_empty())).await?;
            Ok(Value::Bytes(new[0].name.clone()))
        }
        (b"RESTORE", [payload, policy @ ..]) if policy.len() <= 1 => {
            let has = |name| policy.iter().any(|policy| is(policy, name));
            if !(policy.is_empty() || has("APPEND") || has("REPLACE") || has("FLUSH")) {
                return Err(Refusal::new(
                    "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
                ));
            }
            // A small payload can expand to this size, and then waits for a thread.
            let _memory = call.client().hold(Resource::BufferBytes, VALUE_BYTES_MAX)?;
            let new = load(call, bucket, codes_in(payload)?).await?;
            change(call, bucket, has("FLUSH"), |libraries| libraries.add(&new, has("REPLACE"))).await
        }
        (b"DELETE", [name]) => {
            let remove = |libraries: &mut Libraries| {
                let removed = libraries.all.extract_if(.., |library| library.name == name).next();
                removed.map(drop).ok_or(Refusal::new("ERR Library not found"))
            };
            change(call, bucket, false, remove).await
        }
        (b"FLUSH", []) => change(call, bucket, true, |_| Ok(())).await,
        (b"FLUSH", [mode]) if is(mode, "SYNC") || is(mode, "ASYNC") => change(call, bucket, true, |_| Ok(())).await,
        (b"FLUSH", _) => Err(Refusal::new("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        (b"LIST", options) => list(read(call, bucket).await?, options).await,
        (b"DUMP", []) => Ok(Value::Bytes(payload::of_libraries(
            read(call, bucket).await?.all.iter().map(|library| &library.code[..]),
        ))),
        (b"STATS", []) => Ok(stats(&read(call, bucket).await?)),
        (b"LOAD" | b"RESTORE" | b"DELETE" | b"DUMP" | b"STATS", _) => Err(Refusal::arity("function")),
        _ => Err(Refusal::unknown_subcommand("FUNCTION", subcommand)),
    }
}

fn codes_in(payload: &[u8]) -> Result<Vec<Bytes>, Refusal> {
    // A compressed library counts with both its sizes.
    let payload = Payload::open(payload, 2 * VALUE_BYTES_MAX).ok_or(Refusal::WRONG_PAYLOAD)?;
    payload.libraries().map_err(|error| match error {
        drey_rdb::Error::TooLarge => too_large(),
        drey_rdb::Error::Unknown(_) => Refusal::new("ERR given type is not a function"),
        _ => Refusal::new("ERR Failed loading library payload"),
    })
}

fn too_large() -> Refusal {
    Refusal::limit(format_args!("the functions have more than {VALUE_BYTES_MAX} bytes"))
}

async fn read_stored(call: &Call, bucket: &BucketName) -> Result<(Version, Bytes), Error> {
    match functions::read(call, bucket.clone()).await {
        Err(error) if is_unwritten(bucket, &error) => Ok(Default::default()),
        found => Ok(found?.map(|entry| (entry.version, entry.value)).unwrap_or_default()),
    }
}

async fn read(call: &Call, bucket: &BucketName) -> Result<Libraries, Refusal> {
    Libraries::of_stored(read_stored(call, bucket).await?.1)
}

/// Returns the code of the libraries of all numbered buckets. Redis has only one library of each name.
pub(super) async fn of_all_databases(call: &Call) -> Result<Vec<Bytes>, Refusal> {
    let mut codes = BTreeMap::new();
    for bucket in all_after(&first_of(call)) {
        for Library { name, code, .. } in read(call, &bucket).await?.all {
            if *codes.entry(name).or_insert_with(|| code.clone()) != code {
                return Err(Refusal::limit("two buckets have different libraries of the same name: use `drey export`"));
            }
        }
        if codes.values().map(Bytes::len).sum::<usize>() > VALUE_BYTES_MAX {
            return Err(too_large());
        }
    }
    Ok(codes.into_values().collect())
}

/// Runs libraries. Together they have the time of one script.
async fn load(call: &Call, bucket: &BucketName, codes: Vec<Bytes>) -> Result<Vec<Library>, Refusal> {
    call.require(Permission::Write, bucket, "set_functions")?;
    let time_limit = script_time_limit(call.client());
    let load_all = move || {
        let (began, mut bytes) = (Instant::now(), 0);
        let load = |code| {
            let left = time_limit.checked_sub(began.elapsed());
            let left = left.ok_or_else(|| Refusal::limit("the libraries take longer to load than a script may run"))?;
            let mut context = Context::default();
            context.script_time_limit = if bytes == 0 { time_limit } else { left };
            let library = Library::load(code, &mut context)?;
            bytes += library.encoded_len();
            (bytes <= VALUE_BYTES_MAX).then_some(library).ok_or_else(too_large)
        };
        codes.into_iter().map(load).collect()
    };
    call.backend().node().compute(call.owner(), load_all).await?
}

/// Edits the present libraries, or with `flushes` none, and stores the result.
async fn change(
    call: &Call,
    bucket: &BucketName,
    flushes: bool,
    edit: impl Fn(&mut Libraries) -> Result<(), Refusal>,
) -> Result<Value, Refusal> {
    call.require(Permission::Write, bucket, "set_functions")?;
    for attempt in 1..=ATTEMPTS_MAX {
        let (version, stored) = read_stored(call, bucket).await?;
        let mut libraries = if flushes { Libraries::default() } else { Libraries::of_stored(stored.clone())? };
        edit(&mut libraries)?;
        let edited = Bytes::from(libraries.encode_to_vec());
        // Each process of an application may load the same library at its start.
        if edited == stored {
            return Ok(Value::OK);
        }
        match functions::replace(call, bucket.clone(), Some(WriteId::AUTOMATIC), version, edited).await {
            Ok(true) => return Ok(Value::OK),
            Ok(false) => runtime::sleep(PAUSE.mul_f64(rand::random_range(0.0..f64::from(attempt)))).await,
            Err(error) if is_unwritten(bucket, &error) => batch::create(call, bucket).await?,
            Err(error) => return Err(error.into()),
        }
    }
    Err(Error::Overloaded("other clients keep changing the functions".to_owned()).into())
}

fn map<const N: usize>(fields: [(&'static str, Value); N]) -> Vec<(Value, Value)> {
    fields.into_iter().map(|(name, value)| (Value::text(name), value)).collect()
}

async fn list(libraries: Libraries, options: &[Bytes]) -> Result<Value, Refusal> {
    let (mut options, mut pattern, mut with_code) = (options.iter(), None, false);
    while let Some(option) = options.next() {
        match option.to_ascii_uppercase().as_slice() {
            b"WITHCODE" if !with_code => with_code = true,
            b"LIBRARYNAME" if pattern.is_none() => {
                let text = options.next().ok_or(Refusal::new("ERR library name argument was not given"))?;
                pattern = Some(checked_pattern(&text.to_ascii_lowercase().into())?);
            }
            _ => return Err(Refusal::error(format_args!("Unknown argument {}", repeat(option)))),
        }
    }
    let longest = libraries.all.iter().map(|library| library.name.len()).max().unwrap_or_default();
    let (matcher, mut listed, mut slice) = (pattern.map(|it| it.matcher(longest)), Vec::new(), TimeSlice::begin());
    for Library { name, code, functions, .. } in libraries.all {
        if matcher.as_ref().is_none_or(|matcher| matcher.matches(&name.to_ascii_lowercase())) {
            let functions = Value::Array(functions.into_iter().map(describe).collect());
            let mut fields =
                map([("library_name", Value::Bytes(name)), ("engine", Value::text("LUA")), ("functions", functions)]);
            fields.extend(with_code.then(|| (Value::text("library_code"), Value::Bytes(code))));
            listed.push(Value::Map(fields));
        }
        slice.yield_if_used().await;
    }
    Ok(Value::Array(listed))
}

fn describe(Function { name, description, flags }: Function) -> Value {
    let flags = Value::Set(flags.iter().map(|flag| Value::Status(flag.escape_ascii().to_string())).collect());
    Value::Map(map([("name", Value::Bytes(name)), ("description", Value::of_bytes(description)), ("flags", flags)]))
}

fn stats(libraries: &Libraries) -> Value {
    let functions = libraries.all.iter().map(|library| library.functions.len() as i64).sum();
    let counts = map([
        ("libraries_count", Value::Integer(libraries.all.len() as i64)),
        ("functions_count", Value::Integer(functions)),
    ]);
    Value::Map(map([("running_script", Value::Null), ("engines", Value::Map(map([("LUA", Value::Map(counts))])))]))
}
