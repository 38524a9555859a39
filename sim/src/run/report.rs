//! Describes a run for people: one line for each run, and for a failure the events before it and
//! the command that repeats it.

use std::fmt::Write as _;

use crate::checkers::Violation;
use crate::run::{Report, run_plan};
use crate::timeline::table::{shorten, table};
use crate::timeline::{Filter, Topic};
use crate::trace::Text;

/// The number of events that are shown before a failure.
const LAST_EVENTS: usize = 100;
/// Topics that are left out because they have too many events.
const HIDDEN_TOPICS: &[Topic] = &[Topic::Heartbeat, Topic::Log, Topic::Store];
/// The size of the violation's description, in lines and in characters per line.
const SEEN_LINES: usize = 12;
const SEEN_CHARS: usize = 240;

/// Describes a run in one line.
pub fn line(report: &Report) -> String {
    let Report {
        seed, driver, nodes, simulated_ms, completed, operations, elections, recovery_ms, events, hash, ..
    } = report;
    format!(
        "seed {seed} on {driver}: {} {nodes} nodes, {:.1} s, {completed} of {operations} operations completed, {elections} elections, \
         recovered in {recovery_ms} ms, {events} events, trace {hash:016x}; {}",
        match &report.verdict {
            Ok(()) if report.counts() => "ok,",
            Ok(()) => "does not count,",
            Err(_) => "FAILED,",
        },
        *simulated_ms as f64 / 1000.0,
        report.faults
    )
}

/// Describes a failure: the broken invariant and what was observed, the last events before it, and
/// the command that repeats the run. Returns `None` if no invariant was broken.
pub fn failure(report: &Report) -> Option<String> {
    let violation = report.verdict.as_ref().err()?;
    let mut text = String::new();
    let _ = writeln!(text, "seed {} breaks an invariant: {}", report.seed, violation.law);
    write_seen(&mut text, violation);
    let until_ms = violation.at_ms.unwrap_or(report.simulated_ms);
    let filter = Filter { last: LAST_EVENTS, until_ms, group: violation.group, without: HIDDEN_TOPICS };
    // Runs the plan again, this time with a timeline.
    let timeline = run_plan(&report.plan, report.driver, Text::Timeline(filter)).timeline;
    let of_group = violation.group.map_or(String::new(), |group| format!(" of group {group} or of no group"));
    let hidden_topics: Vec<_> = HIDDEN_TOPICS.iter().map(|topic| topic.name()).collect();
    let _ = writeln!(
        text,
        "the last {} events{of_group} until {:.3} s, without {}:",
        timeline.events.len(),
        until_ms as f64 / 1000.0,
        hidden_topics.join(", ")
    );
    text.push_str(&table(&timeline, report.plan.hosts()));
    let _ = writeln!(text, "to repeat the run: {}", command(report, "run"));
    let _ = write!(
        text,
        "instead of `run`: `trace` prints all events, `trace --html FILE` draws them, `shrink` finds a smaller run"
    );
    Some(text)
}

/// Returns the command line that runs `verb` with the same plan.
pub fn command(report: &Report, verb: &str) -> String {
    let Report { seed, driver, plan, .. } = report;
    let features = if cfg!(feature = "mutations") { " --features mutations" } else { "" };
    format!("cargo run --release -p drey-sim{features} -- {verb} --seed {seed} --driver {driver}{}", plan.overrides)
}

fn write_seen(text: &mut String, violation: &Violation) {
    let lines = violation.seen.lines();
    for line in lines.clone().take(SEEN_LINES) {
        let _ = writeln!(text, "  {}", shorten(line, SEEN_CHARS));
    }
    let more = lines.count().saturating_sub(SEEN_LINES);
    if more > 0 {
        let _ = writeln!(text, "  … and {more} more lines, which `trace` prints");
    }
}
