//! `drey history BUCKET KEY`: lists the versions of a key.

use bytes::Bytes;
use drey_client::proto::event::Kind;
use drey_client::proto::moment::At;
use drey_client::proto::{Entry, KeyVersion, Moment};
use drey_client::{Code, ReadMode};
use drey_service::kubernetes::Object;
use drey_service::text::moment::format_time;
use serde::Serialize;

use super::diff::expiry_note;
use super::{failed, version_at};
use crate::keys::key_path::KeyPath;
use crate::keys::object::{self, SecretsOption};
use crate::keys::scan::{EntryLine, shortened};
use crate::output::{Output, printable, shell_word};
use crate::{Context, Exit, Failure};

/// How many changed fields of an object a terminal shows for each version.
const FIELDS_SHOWN_MAX: usize = 20;

pub(super) async fn list(
    context: &mut Context,
    key_path: &KeyPath,
    since: Option<Moment>,
    until: Option<Moment>,
    limit: usize,
    secrets: SecretsOption,
) -> Result<(), Failure> {
    let (name, bucket) = (&key_path.bucket, context.client.bucket(&key_path.bucket));
    let last = version_at(context, name, until.unwrap_or(Moment::now()), ReadMode::Linearizable).await?;
    let after = match since {
        None => 0,
        Some(since) => match (bucket.version_at(since, ReadMode::Linearizable).await, since.at) {
            // Every kept version is after that time.
            (Err(error), Some(At::TimeMs(_) | At::AgoMs(_))) if error.code == Code::Compacted => 0,
            (version, _) => version.map_err(|error| failed(context, "read", name, &error))?,
        },
    };
    let (mut before, mut count, width) = (last + 1, 0, last.to_string().len().max("VERSION".len()));
    let shows_fields = context.output.is_terminal() && !context.output.is_json();
    // The value in the last line, if it is an object. Its changes are known with the next, older version.
    let mut newer: Option<Bytes> = None;
    let mut print_changes = |output: &mut Output, older: &Bytes| {
        let is_object = shows_fields && Object::of(older).is_some();
        let Some(value) = std::mem::replace(&mut newer, is_object.then(|| older.clone())) else { return Ok(()) };
        object::print_changes(output, [older, &value], secrets, FIELDS_SHOWN_MAX)
    };
    loop {
        let page = bucket.key_history(key_path.key.clone(), Some(before)).await;
        let page = page.map_err(|error| failed(context, "read", name, &error))?;
        for version in &page.versions {
            let entry = Entry { key: key_path.key.clone(), ..version.entry.clone().unwrap_or_default() };
            print_changes(&mut context.output, &entry.value)?;
            if count == limit || entry.version <= after {
                return Ok(());
            }
            if count == 0 && !context.output.is_json() {
                context.output.line(&format!("{:>width$}  {:<24}  {:<6}  VALUE", "VERSION", "TIME", "CHANGE"))?;
            }
            print(&mut context.output, version, &entry, width)?;
            (before, count) = (entry.version, count + 1);
        }
        if count == 0 {
            let what = format!("key `{}` has no versions", key_path.key_text());
            let why = format!("it does not occur in the history of bucket `{name}`");
            let next = context.suggest(&format!("history {}", shell_word(name.as_bytes(), "BUCKET")));
            return Err(Failure::new(Exit::NotFound, what, why, next));
        }
        if !page.more {
            return Ok(print_changes(&mut context.output, &Bytes::new())?);
        }
    }
}

fn print(output: &mut Output, version: &KeyVersion, entry: &Entry, width: usize) -> std::io::Result<()> {
    #[derive(Serialize)]
    struct Line<'a> {
        kind: &'a str,
        #[serde(flatten)]
        entry: EntryLine<'a>,
        #[serde(skip_serializing_if = "Option::is_none")]
        time_ms: Option<u64>,
    }
    let kind = &version.kind().as_str_name().to_lowercase();
    if output.is_json() {
        let entry = EntryLine::new(entry, version.kind() != Kind::Put);
        return output.json(&Line { kind, entry, time_ms: version.time_ms });
    }
    let time = version.time_ms.map_or("before the history".to_owned(), format_time);
    let value = if output.is_terminal() { shortened(&entry.value) } else { printable(&entry.value) };
    output.line(&format!("{:>width$}  {time:<24}  {kind:<6}  {value}{}", entry.version, expiry_note(entry.ttl_ms)))
}
