//! `drey tail`: prints the log lines and calls of all nodes, live.

use std::io::Write;
use std::time::Duration;

use clap::{Args, ValueEnum};
use drey_client::proto::{TailItem, TailRequest, TailResponse};
use drey_service::json::live::{DetailedEvent, EventView, detailed_events};
use drey_service::text::duration;
use nu_ansi_term::{Color, Style};
use serde::Serialize;
use tokio::sync::mpsc::{self, Receiver};
use tokio::time::{Instant, timeout_at};

use super::call_text;
use super::event_stream::{self, MemberUpdate, StreamUpdate, is_permanent};
use super::formats::{clock, latency};
use crate::output::printable;
use crate::{Context, Exit, Failure};

/// The help of `drey tail`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey tail                                 The logs of all nodes
  drey tail --level warn --lines 1000 --no-follow
  drey tail --calls --bucket users          Who reads and writes a bucket
  drey tail --calls --slower-than 50ms      Only slow calls";

const FAILED_ACTION: &str = "cannot watch the nodes";

/// How long to wait for the earlier lines of all nodes, which are then sorted by time.
const EARLIER_LINES_WITHIN: Duration = Duration::from_millis(300);

/// Arguments of `drey tail`.
#[derive(Debug, Args)]
pub struct TailArgs {
    /// Show calls instead of log lines
    #[arg(long)]
    calls: bool,
    /// Show log lines and calls
    #[arg(long, conflicts_with = "calls")]
    all: bool,
    /// Only this node; can be repeated
    #[arg(long, value_name = "NAME")]
    member: Vec<String>,
    /// Only log lines of at least this severity
    #[arg(long, value_name = "LEVEL", value_enum, default_value = "info")]
    level: TailLevel,
    /// Only calls that take longer than this, such as 10ms
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    slower_than: Option<Duration>,
    /// Only calls on this bucket
    #[arg(long, value_name = "BUCKET")]
    bucket: Option<String>,
    /// Start with this many earlier log lines of each node
    #[arg(long, short = 'n', value_name = "LINES", default_value_t = 10)]
    lines: u32,
    /// Stop after the earlier lines
    #[arg(long, conflicts_with_all = ["calls", "all"])]
    no_follow: bool,
}

/// The lowest severity of the log lines to show.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum TailLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

#[derive(Serialize)]
struct MemberEvent<'a> {
    member: &'a str,
    #[serde(flatten)]
    event: DetailedEvent<'a>,
}

impl TailArgs {
    fn request(&self) -> TailRequest {
        TailRequest {
            logs: !self.calls,
            calls: self.calls || self.all,
            recent: self.lines,
            level: format!("{:?}", self.level).to_ascii_lowercase(),
            slower_than_us: self.slower_than.map_or(0, |time| time.as_micros() as u64),
            bucket: self.bucket.clone().unwrap_or_default(),
            follow: Some(!self.no_follow),
            ..TailRequest::default()
        }
    }

    pub(crate) async fn run(self, context: &mut Context) -> Result<(), Failure> {
        let status = context.client.status().await;
        let status =
            status.map_err(|error| Failure::of_call(FAILED_ACTION, &error, |code| context.suggest_for(code)))?;
        let exists = |name: &&String| status.members.iter().any(|member| member.name == **name);
        if let Some(name) = self.member.iter().find(|name| !exists(name)) {
            let why = format!("there is no member named {name:?}");
            return Err(Failure::new(Exit::NotFound, FAILED_ACTION, why, context.suggest("cluster")));
        }
        let (sender, mut updates) = mpsc::channel(64);
        let watch = event_stream::watch(context.client.clone(), self.member.clone(), self.request(), sender);
        let watch = tokio::spawn(watch);
        self.print_earlier(context, &mut updates).await?;
        while let Some(update) = updates.recv().await {
            print_update(context, update)?;
        }
        match watch.await {
            Ok(Err(error)) => Err(Failure::of_call(FAILED_ACTION, &error, |code| context.suggest_for(code))),
            _ => Ok(()),
        }
    }

    /// Prints the earlier lines of all nodes ordered by time.
    async fn print_earlier(&self, context: &mut Context, updates: &mut Receiver<MemberUpdate>) -> Result<(), Failure> {
        let mut earlier = Vec::new();
        let until = Instant::now() + EARLIER_LINES_WITHIN;
        loop {
            let next = match self.no_follow {
                true => Ok(updates.recv().await),
                false => timeout_at(until, updates.recv()).await,
            };
            match next {
                Ok(Some(MemberUpdate { member, update: StreamUpdate::Items(items) })) => {
                    earlier.extend(items.into_iter().map(|item| (member.clone(), item)));
                }
                Ok(Some(update)) => print_update(context, update)?,
                Ok(None) | Err(_) => break,
            }
        }
        earlier.sort_by_key(|(_, item)| item.at_ms);
        earlier.into_iter().try_for_each(|(member, item)| print(context, &member, vec![item], 0))
    }
}

fn print_update(context: &mut Context, MemberUpdate { member, update }: MemberUpdate) -> Result<(), Failure> {
    match update {
        StreamUpdate::Items(items) => print(context, &member, items, 0),
        StreamUpdate::Dropped(dropped) => print(context, &member, Vec::new(), dropped),
        StreamUpdate::Lost(error) if is_permanent(error.code) => {
            Err(Failure::of_call(FAILED_ACTION, &error, |code| context.suggest_for(code)))
        }
        StreamUpdate::Lost(error) => {
            let message = format!("{member} cannot be watched now: {}\n", printable(error.message.as_bytes()));
            // Continue if stderr is closed.
            drop(std::io::stderr().write_all(message.as_bytes()));
            Ok(())
        }
    }
}

fn print(context: &mut Context, member: &str, items: Vec<TailItem>, dropped: u64) -> Result<(), Failure> {
    let output = &mut context.output;
    let has_colors = output.is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let node = printable(member.as_bytes());
    for event in detailed_events(&TailResponse { items, dropped }) {
        if output.is_json() {
            output.json(&MemberEvent { member, event })?;
            continue;
        }
        let paint = |style: Style, text: &str| {
            // Escape control characters: text from the nodes must not control the terminal.
            let text = printable(text.as_bytes());
            if has_colors { style.paint(text).to_string() } else { text }
        };
        let line = match &event.event {
            EventView::Log { at_ms, level, message, fields, .. } => {
                let style = match *level {
                    "error" => Color::Red.bold(),
                    "warn" => Color::Yellow.normal(),
                    _ => Style::new().dimmed(),
                };
                let fields: String = fields.iter().map(|(name, value)| format!(" {name}={value}")).collect();
                let level = paint(style, &format!("{level:<5}"));
                let fields = paint(Style::new().dimmed(), &fields);
                format!("{} {node:<4} {level} {}{fields}", clock(*at_ms), paint(Style::new(), message))
            }
            EventView::Call { at_ms, bucket, duration_us, code, .. } => {
                let Some(call) = event.call else { continue };
                let style = if *code == "ok" { Style::new().dimmed() } else { Color::Red.normal() };
                let took = latency((*duration_us).max(1));
                let code = paint(style, code);
                let about = paint(Style::new(), &format!("{bucket:<10} {}", call_text::command(call)));
                let client = paint(Style::new().dimmed(), &call_text::client(call));
                format!("{} {node:<4} {took:>9} {about} {code} {client}", clock(*at_ms))
            }
            EventView::Dropped { count } => format!("{node}: {count} more were too many to show"),
        };
        writeln!(output.raw(), "{line}")?;
    }
    Ok(output.finish()?)
}
