//! `/v1/kv`.

use bytes::Bytes;
use drey_core::name::{Key, KeyRange};
use drey_core::operation::keyspace::locks::Unmet;
use drey_core::operation::{TransactionOp, TransactionResult};
use drey_node::node::known_indexes::IndexUse;
use http::{HeaderValue, StatusCode};

use crate::blocking;
use crate::reads::{Selection, Shape};
use crate::request::Request;
use crate::response::{Entry, Failure, Served, text};
use crate::sessions::check_owners;
use crate::verbs::{Arguments, Verb};

fn key_of(request: &Request) -> Served<Bytes> {
    if request.argument.is_empty() {
        return Err(Failure::bad("Missing key name"));
    }
    Ok(Key::new(request.argument.clone())?.as_bytes().clone())
}

pub(crate) async fn get(request: &Request<'_>) -> Served {
    let parameters = request.parameters;
    let shape = if parameters.has("keys") {
        // Consul also takes its former spelling.
        let separator = parameters.get("separator").or_else(|| parameters.get("seperator")).filter(|it| !it.is_empty());
        separator.map_or(Shape::Names, |separator| Shape::Children(separator.into_owned()))
    } else if parameters.has("recurse") {
        Shape::Tree
    } else {
        Shape::Key
    };
    let mut is_filtered = false;
    let ranges = if shape == Shape::Key {
        vec![KeyRange::of_key(key_of(request)?)]
    } else {
        let range = KeyRange::prefix(request.argument.clone())?;
        let readable = request.keyspace.readable(range.clone());
        is_filtered = readable != [range];
        readable
    };
    let selection = Selection { request, shape, ranges };
    let state = match request.index {
        0 => selection.read(request.mode).await?,
        _ => Box::pin(blocking::read(&selection)).await?,
    };
    selection.remember(&state, IndexUse::Given);
    let index = state.index();
    let entries = state.entries;
    let bytes = request.json_bytes(&entries)?;
    let mut response = match selection.shape {
        Shape::Names | Shape::Children(_) if !entries.is_empty() || request.argument.is_empty() => {
            let names = entries.into_iter().map(|found| String::from_utf8_lossy(&found.entry.key).into_owned());
            request.large_json(bytes, Vec::from_iter(names)).await
        }
        _ if entries.is_empty() => text(StatusCode::NOT_FOUND, Bytes::new()),
        Shape::Key if parameters.has("raw") => text(StatusCode::OK, entries[0].entry.value.clone()),
        _ => request.large_json(bytes, Vec::from_iter(entries.into_iter().map(Entry))).await,
    };
    if is_filtered {
        response.headers_mut().insert("x-consul-results-filtered-by-acls", HeaderValue::from_static("true"));
    }
    Ok(request.with_index(response, Some(index.0)))
}

pub(crate) async fn put(request: &Request<'_>, value: Bytes) -> Served {
    let parameters = request.parameters;
    let key = key_of(request)?;
    parameters.check_exclusive(&["cas", "acquire", "release"])?;
    let plain = Arguments { key, value, flags: parameters.number("flags")?.unwrap_or(0), ..Arguments::default() };
    let (verb, arguments) = match (parameters.number("cas")?, parameters.get("acquire"), parameters.get("release")) {
        (Some(index), ..) => (Verb::Cas, Arguments { index, ..plain }),
        (_, Some(session), _) => (Verb::Lock, Arguments { session: session.into_owned(), ..plain }),
        (.., Some(session)) => (Verb::Unlock, Arguments { session: session.into_owned(), ..plain }),
        _ => (Verb::Set, plain),
    };
    write(request, verb, arguments).await
}

pub(crate) async fn delete(request: &Request<'_>) -> Served {
    request.parameters.check_exclusive(&["recurse", "cas"])?;
    if request.parameters.has("recurse") {
        let range = KeyRange::prefix(request.argument.clone())?;
        request.keyspace.apply(vec![TransactionOp::Remove { range, with_previous: false }]).await?;
        return Ok(request.json(&true));
    }
    let key = key_of(request)?;
    let index = request.parameters.number("cas")?;
    let verb = if index.is_some() { Verb::DeleteCas } else { Verb::Delete };
    write(request, verb, Arguments { key, index: index.unwrap_or(0), ..Arguments::default() }).await
}

async fn write(request: &Request<'_>, verb: Verb, arguments: Arguments) -> Served {
    let ops = vec![TransactionOp::Guarded(verb.op(&arguments)?)];
    check_owners(request, &ops).await?;
    let branch = request.keyspace.apply(ops).await?;
    match branch.results[..] {
        [TransactionResult::Guarded { unmet: Some(unmet @ Unmet::NoSession), .. }] => {
            Err(Failure::internal(verb.explain(&arguments, None, unmet)))
        }
        _ => Ok(request.json(&branch.succeeded)),
    }
}
