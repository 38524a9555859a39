//! `drey calls` and `drey largest`: what loads a cluster.

use std::cmp::Reverse;

use bytes::Bytes;
use clap::{Args, Subcommand, value_parser};
use drey_client::proto::{CallsRequest, CallsResponse, KeySize, LargestKeysRequest};
use drey_client::{Client, Error};
use drey_core::name::BucketName;
use drey_service::json::calls::{CallsView, KeySizeView};
use drey_service::text::numbers::{format_bytes, format_count, format_quantity};

use super::call_text;
use super::formats::{clock, latency, rate};
use crate::output::printable;
use crate::output::progress::Progress;
use crate::{Context, Failure};

// A doc comment would replace the first line of the program's help.
#[derive(Debug, Subcommand)]
pub enum LoadCommand {
    /// Show the slowest calls, and the busiest keys and clients
    ///
    /// The calls are those of the last hour that took 10ms or more, on all nodes. The rates are estimates for the last
    /// minute. A token sees only the buckets that it may read. Passwords and written values are never shown.
    Calls(CallsArgs),
    /// Find the largest keys of a bucket
    ///
    /// A node reads the whole bucket for this, but sends only the result.
    Largest(LargestArgs),
}

#[derive(Debug, Args)]
pub struct CallsArgs {
    /// Only this bucket; it can end with *
    #[arg(long, value_name = "BUCKET", value_parser = bucket_or_prefix)]
    bucket: Option<String>,
    /// Only this node
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Rows of each table, up to 128
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..=128))]
    limit: u32,
}

#[derive(Debug, Args)]
pub struct LargestArgs {
    /// The bucket
    #[arg(default_value = "default")]
    bucket: String,
    /// Keys to show, up to 128
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(1..=128))]
    limit: u32,
}

/// Refuses what can match no bucket, because empty tables would suggest that there are no calls.
fn bucket_or_prefix(text: &str) -> Result<String, drey_core::Error> {
    let prefix = text.strip_suffix('*');
    let name = BucketName::new(prefix.unwrap_or(text).to_owned())?;
    Ok(if prefix.is_some() { text } else { name.as_str() }.to_owned())
}

impl LoadCommand {
    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        match self {
            LoadCommand::Calls(args) => calls(context, args).await,
            LoadCommand::Largest(args) => largest(context, args).await,
        }
    }
}

async fn calls(context: &mut Context, CallsArgs { bucket, member, limit }: CallsArgs) -> Result<(), Failure> {
    let all_members = member.is_none();
    let request =
        CallsRequest { all_members, member: member.unwrap_or_default(), buckets: Vec::from_iter(bucket), limit };
    let failed = |error| Failure::of_call("cannot show the calls", &error, |code| context.suggest_for(code));
    let found = context.client.calls(request).await.map_err(failed)?;
    if context.output.is_json() {
        return Ok(context.output.json(&CallsView::from(&found))?);
    }
    let CallsResponse { slowest, keys, clients, missing } = found;
    let slow = slowest.into_iter().filter_map(|slow| {
        let call = slow.call?;
        let (client, spent) = (call_text::client(&call), call_text::time_spent(&call));
        let result = if call.code == "ok" { String::new() } else { format!(": {}", call.code) };
        let command = call_text::command(&call) + &result;
        Some(vec![latency(call.duration_us), clock(slow.at_ms), slow.member, call.bucket, client, spent, command])
    });
    let header = ["TOOK", "UTC", "NODE", "BUCKET", "CLIENT", "SPENT IN", "SLOWEST CALLS"];
    show(context, &header, slow.collect(), "No call took 10 ms or more in the last hour.")?;
    context.output.line("")?;
    let keys = keys.into_iter().map(|key| vec![rate(key.calls_per_second), key.bucket, key.key]);
    show(context, &["CALLS/S", "BUCKET", "BUSIEST KEYS"], keys.collect(), "No key was used in the last minute.")?;
    context.output.line("")?;
    let clients = clients.iter().map(|client| {
        vec![
            rate(client.calls_per_second),
            client.bucket.clone(),
            client.protocol.clone(),
            call_text::busy_client(client),
        ]
    });
    let header = ["CALLS/S", "BUCKET", "PROTOCOL", "BUSIEST CLIENTS"];
    show(context, &header, clients.collect(), "No client made a call in the last minute.")?;
    if !missing.is_empty() {
        context.output.line("")?;
        context.output.line(&format!("No answer from {}.", printable(missing.join(", ").as_bytes())))?;
    }
    Ok(())
}

/// Prints a table whose first column has numbers.
fn show(context: &mut Context, header: &[&str], rows: Vec<Vec<String>>, if_empty: &str) -> Result<(), Failure> {
    let escape = |row: Vec<String>| row.iter().map(|cell| printable(cell.as_bytes())).collect();
    let rows: Vec<Vec<String>> = rows.into_iter().map(escape).collect();
    Ok(if rows.is_empty() { context.output.line(if_empty) } else { context.output.table(header, &[0], rows) }?)
}

/// Returns the largest keys of a bucket, and the number of all. Reports that number after each part.
pub(crate) async fn largest_keys(
    client: &Client,
    bucket: &str,
    limit: u32,
    report: impl Fn(u64),
) -> Result<(Vec<KeySize>, u64), Error> {
    let (mut largest, mut examined, mut next) = (Vec::new(), 0, Some(Bytes::new()));
    while let Some(start) = next {
        let part = client.largest_keys(LargestKeysRequest { bucket: bucket.to_owned(), start, limit }).await?;
        largest.extend(part.keys);
        largest.sort_by_key(|key| Reverse(key.bytes));
        largest.truncate(limit as usize);
        examined += part.examined;
        next = part.next;
        report(examined);
    }
    Ok((largest, examined))
}

async fn largest(context: &mut Context, LargestArgs { bucket, limit }: LargestArgs) -> Result<(), Failure> {
    let progress = Progress::count(context.output.is_terminal(), "key");
    let found = largest_keys(&context.client, &bucket, limit, |examined| progress.set(examined)).await;
    progress.finish();
    let what = format!("cannot read bucket `{}`", printable(bucket.as_bytes()));
    let next = |code| {
        if code == drey_client::Code::BucketNotFound { context.suggest("ls") } else { context.suggest_for(code) }
    };
    let (keys, examined) = found.map_err(|error| Failure::of_call(what, &error, next))?;
    if context.output.is_json() {
        return Ok(keys.iter().try_for_each(|key| context.output.json(&KeySizeView::from(key)))?);
    }
    let row = |key: &KeySize| {
        let elements = if key.r#type == "string" { "-".to_owned() } else { format_count(key.elements) };
        vec![format_bytes(key.bytes), elements, key.r#type.clone(), printable(&key.key)]
    };
    if !keys.is_empty() {
        context.output.table(&["SIZE", "ELEMENTS", "TYPE", "KEY"], &[0, 1], keys.iter().map(row).collect())?;
    }
    Ok(context.output.line(&format!("The bucket has {}.", format_quantity(examined, "key")))?)
}
