//! A table of events, with the time at the left, one column for the clients and one for each node.
//! Events that concern the whole world span all columns.

use std::fmt::Write as _;

use super::{Event, EventKind, Timeline};
use crate::faults::network::CLIENTS;

/// The approximate width of all columns together.
const CHARS: usize = 168;
/// The narrowest and the widest column.
const COLUMN_CHARS: (usize, usize) = (20, 44);

/// Returns a table of the events.
pub fn table(timeline: &Timeline, hosts: usize) -> String {
    let shown: Vec<usize> = (0..=hosts).filter(|host| is_shown(timeline, *host)).collect();
    let width = (CHARS / shown.len().max(1)).clamp(COLUMN_CHARS.0, COLUMN_CHARS.1);
    let mut text = row("", shown.iter().map(|&host| title(timeline, host)), width);
    let mut rest = &timeline.events[..];
    while let Some(first) = rest.first() {
        let simultaneous = rest.iter().take_while(|event| event.at_ms == first.at_ms).count();
        let (now, later) = rest.split_at(simultaneous);
        rest = later;
        write_tick(&mut text, timeline, now, &shown, width);
    }
    text
}

fn is_shown(timeline: &Timeline, host: usize) -> bool {
    host == CLIENTS
        || timeline.names.contains_key(&host)
        || timeline.events.iter().any(|event| event.host == Some(host))
}

/// Returns the name of a host's node, and that of the host if it has another number.
pub fn title(timeline: &Timeline, host: usize) -> String {
    match timeline.names.get(&host) {
        _ if host == CLIENTS => "clients".to_owned(),
        Some(name) if *name == format!("n{host}") => name.clone(),
        Some(name) => format!("{name} (h{host})"),
        None => format!("h{host}"),
    }
}

/// Writes the events of a tick. They are simultaneous: only the events within a column are in
/// order.
fn write_tick(text: &mut String, timeline: &Timeline, events: &[Event], shown: &[usize], width: usize) {
    let time = format!("{:.3}", events[0].at_ms as f64 / 1000.0);
    let mut time = time.as_str();
    for stretch in events.chunk_by(|one, other| one.host.is_some() == other.host.is_some()) {
        if stretch[0].host.is_none() {
            for event in stretch {
                let _ = writeln!(text, "{time:>8} | ---- {}", shorten(&event.text, CHARS));
                time = "";
            }
            continue;
        }
        let of = |&host: &usize| {
            let own = stretch.iter().filter(move |event| event.host == Some(host));
            own.map(|event| words(timeline, event))
        };
        let mut columns: Vec<_> = shown.iter().map(of).collect();
        loop {
            let cells: Vec<Option<String>> = columns.iter_mut().map(Iterator::next).collect();
            if cells.iter().all(Option::is_none) {
                break;
            }
            text.push_str(&row(time, cells.into_iter().map(Option::unwrap_or_default), width));
            time = "";
        }
    }
}

/// Returns the text of an event: its group, its sender or receiver, and its description.
fn words(timeline: &Timeline, event: &Event) -> String {
    let group = event.group.map_or(String::new(), |group| format!("g{group} "));
    let name = |host: &usize| if *host == CLIENTS { "clients".to_owned() } else { title(timeline, *host) };
    match &event.kind {
        EventKind::Sent(to, _) => format!("{group}-> {} {}", name(to), event.text),
        EventKind::Received(from, _) => format!("{group}<- {} {}", name(from), event.text),
        _ => format!("{group}{}", event.text),
    }
}

fn row(time: &str, cells: impl Iterator<Item = String>, width: usize) -> String {
    let mut line = format!("{time:>8}");
    for cell in cells {
        let _ = write!(line, " | {:<width$}", shorten(&cell, width));
    }
    // There are no trailing separators.
    line.truncate(line.trim_end_matches([' ', '|']).len());
    line.push('\n');
    line
}

/// Returns at most `chars_max` characters of a text, without control characters.
pub fn shorten(text: &str, chars_max: usize) -> String {
    let clean = |char: char| if char.is_control() { ' ' } else { char };
    if text.chars().count() <= chars_max {
        return text.chars().map(clean).collect();
    }
    text.chars().take(chars_max.saturating_sub(1)).map(clean).chain(std::iter::once('…')).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{MessageId, Topic};
    use super::*;
    use drey_core::GroupId;

    #[test]
    fn each_host_has_a_column_and_global_events_span_all() {
        let at = |at_ms, event: Event| Event { at_ms, ..event };
        let said = |host: usize, text: &str| Event::new(host, Topic::Apply, text);
        let timeline = Timeline {
            events: vec![
                at(1_000, said(0, "c1 put a=b").with_kind(EventKind::Sent(2, MessageId::Request(1)))),
                at(1_000, said(1, "applied 3").in_group(GroupId(2))),
                at(1_000, said(1, "applied 4")),
                at(1_005, Event::new(None, Topic::Fault, "h1|h2 cut")),
                at(1_005, said(2, "a word\nthat is far too long for the column that it is to stand in")),
                at(1_005, said(1, "applied 5")),
            ],
            names: [(1, "n1".to_owned()), (2, "n7".to_owned())].into(),
        };
        let lines: Vec<String> = table(&timeline, 3).lines().map(str::to_owned).collect();
        let column = |text: &str| format!("{text:<44}");
        assert_eq!(lines.len(), 5, "{lines:#?}");
        assert_eq!(lines[0], format!("         | {} | {} | n7 (h2)", column("clients"), column("n1")));
        assert_eq!(lines[1], format!("   1.000 | {} | g2 applied 3", column("-> n7 (h2) c1 put a=b")));
        assert_eq!(lines[2], format!("         | {} | applied 4", column("")));
        assert_eq!(lines[3], "   1.005 | ---- h1|h2 cut");
        let cut = "a word that is far too long for the column …";
        assert_eq!(
            lines[4],
            format!("         | {} | applied 5 | {cut}", column("")).replace("applied 5", &column("applied 5"))
        );
    }
}
