//! HTML pages of a run that need no other file. The scripts in `page.html` and `replay.html` draw
//! the data, which the pages contain as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use drey_core::GroupId;

use super::{Event, EventKind, Filter, MessageId, Topic, table};
use crate::run::Report;

/// The most events that browsers can scroll smoothly.
const EVENTS_MAX: usize = 100_000;
/// The topics that are omitted first if there are more events.
const LEFT_OUT_FIRST: &[Topic] = &[Topic::Heartbeat, Topic::Log, Topic::Store];
const PAGE: &str = include_str!("page.html");
const REPLAY: &str = include_str!("replay.html");
const DATA: &str = "{{data}}";
const TITLE: &str = "{{title}}";

/// Returns the page of a run with its complete timeline.
pub fn page(report: &Report) -> String {
    let title = format!("seed {} on {}", report.seed, report.driver);
    PAGE.replace(TITLE, &title).replace(DATA, &data(report, report.simulated_ms))
}

/// The topics that a replay does not show.
const NOT_PLAYED: &[Topic] = &[Topic::Log, Topic::Store, Topic::Link, Topic::Members, Topic::Commit];

/// Returns the filter for a replay: the events of one group until this time.
pub fn replay_filter(group: GroupId, until_ms: u64) -> Filter {
    Filter { until_ms, group: Some(group), without: NOT_PLAYED, ..Filter::ALL }
}

/// Returns the page that plays a run, for people who have never seen one.
pub fn replay(report: &Report, until_ms: u64) -> String {
    let title = format!("seed {} on {}", report.seed, report.driver);
    REPLAY.replace(TITLE, &title).replace(DATA, &data(report, report.simulated_ms.min(until_ms)))
}

fn data(report: &Report, end_ms: u64) -> String {
    let violation = report.verdict.as_ref().err();
    let broken_ms = violation.map(|violation| violation.at_ms.unwrap_or(end_ms));
    let (events, left_out) = choose(&report.timeline.events, broken_ms.unwrap_or(end_ms));
    let hosts = (0..=report.plan.hosts()).map(|host| table::title(&report.timeline, host));
    let mut drawing = Drawing::default();
    events.iter().for_each(|event| drawing.add(event));
    // The omitted events still determine who was up, who led, and what was cut.
    report.timeline.events.iter().for_each(|event| drawing.follow(event));
    drawing.end(end_ms);
    let mut json = String::from("{");
    let _ = write!(json, "\"title\":{},", string(&crate::run::report::line(report)));
    let _ = write!(json, "\"broken\":{},", violation.map_or("null".to_owned(), |said| string(&said.to_string())));
    let _ = write!(json, "\"broken_ms\":{},", broken_ms.map_or("null".to_owned(), |at_ms| at_ms.to_string()));
    let _ = write!(json, "\"end_ms\":{end_ms},\"left_out\":{},", string(&left_out));
    let _ = write!(json, "\"hosts\":{},", array(hosts.map(|name| string(&name))));
    let _ = write!(json, "\"topics\":{},", array(Topic::ALL.iter().map(|topic| string(topic.name()))));
    let _ = write!(json, "\"groups\":{},", report.plan.groups + 1);
    let Drawing { texts, points, messages, up, leads, cuts, .. } = drawing;
    let mut ordered = vec![""; texts.len()];
    texts.iter().for_each(|(text, at)| ordered[*at] = text);
    let _ = write!(json, "\"texts\":{},", array(ordered.iter().map(|text| string(text))));
    for (name, rows) in [("points", points), ("messages", messages), ("up", up), ("leads", leads), ("cuts", cuts)] {
        let _ = write!(json, "\"{name}\":{},", array(rows.into_iter().map(|row| array(row.into_iter()))));
    }
    json.pop();
    json.push('}');
    json
}

/// Selects as many events as can be drawn, preferably those before `until_ms`. Also returns a
/// description of what is missing.
fn choose(events: &[Event], until_ms: u64) -> (Vec<&Event>, String) {
    let mut chosen: Vec<&Event> = events.iter().collect();
    let mut left_out = Vec::new();
    for topic in LEFT_OUT_FIRST {
        if chosen.len() > EVENTS_MAX {
            let before = chosen.len();
            chosen.retain(|event| event.topic != *topic);
            left_out.push(format!("{} events of {}", before - chosen.len(), topic.name()));
        }
    }
    if chosen.len() > EVENTS_MAX {
        // A few later events help to understand the earlier ones.
        let end = chosen.partition_point(|event| event.at_ms <= until_ms);
        let end = (end + EVENTS_MAX / 10).clamp(EVENTS_MAX, chosen.len());
        let (earlier, later) = (end - EVENTS_MAX, chosen.len() - end);
        chosen = chosen[earlier..end].to_vec();
        let (first_ms, last_ms) = (chosen[0].at_ms, chosen[EVENTS_MAX - 1].at_ms);
        left_out.push(format!(
            "{earlier} events before {:.3} s and {later} behind {:.3} s",
            first_ms as f64 / 1000.0,
            last_ms as f64 / 1000.0
        ));
    }
    (chosen, left_out.join(", "))
}

/// The data of a page as rows of numbers; -1 stands for none.
#[derive(Default)]
struct Drawing<'a> {
    texts: BTreeMap<&'a str, usize>,
    /// Time, host, group, topic, text.
    points: Vec<Vec<i64>>,
    /// Time, host, time of arrival, receiving host, group, topic, text.
    messages: Vec<Vec<i64>>,
    /// The row of each message in transit.
    in_transit: BTreeMap<MessageId, usize>,
    /// Host, start, end.
    up: Vec<Vec<i64>>,
    /// Host, group, start, end, text.
    leads: Vec<Vec<i64>>,
    /// Sending host, receiving host, start, end.
    cuts: Vec<Vec<i64>>,
    up_since: BTreeMap<usize, u64>,
    leads_since: BTreeMap<(usize, i64), (u64, usize)>,
    cut_since: BTreeMap<(usize, usize), (u64, u32)>,
}

impl<'a> Drawing<'a> {
    fn text(&mut self, text: &'a str) -> usize {
        let next = self.texts.len();
        *self.texts.entry(text).or_insert(next)
    }

    fn add(&mut self, event: &'a Event) {
        let at = event.at_ms as i64;
        let text = self.text(&event.text) as i64;
        let topic = event.topic as i64;
        let (group, host) = (group(event), event.host.map_or(-1, |host| host as i64));
        match &event.kind {
            EventKind::Sent(to, message_id) => {
                self.in_transit.insert(*message_id, self.messages.len());
                self.messages.push(vec![at, host, -1, *to as i64, group, topic, text]);
            }
            EventKind::Received(from, message_id) => match self.in_transit.get(message_id) {
                Some(&message) => self.messages[message][2] = at,
                // The send event was omitted.
                None => self.messages.push(vec![at, *from as i64, at, host, group, topic, text]),
            },
            _ => self.points.push(vec![at, host, group, topic, text]),
        }
    }

    /// Tracks states that last for some time.
    fn follow(&mut self, event: &'a Event) {
        let (at_ms, Some(host)) = (event.at_ms, event.host) else {
            return self.follow_cuts(event);
        };
        match &event.kind {
            EventKind::Started(_) => {
                self.up_since.insert(host, at_ms);
            }
            EventKind::Stopped => {
                self.down(host, at_ms);
            }
            EventKind::BecameLeader => {
                let text = self.text(&event.text);
                self.follows((host, group(event)), at_ms);
                self.leads_since.insert((host, group(event)), (at_ms, text));
            }
            EventKind::BecameFollower => self.follows((host, group(event)), at_ms),
            _ => {}
        }
    }

    fn follow_cuts(&mut self, event: &Event) {
        match &event.kind {
            EventKind::Cut(paths) => paths.iter().for_each(|path| {
                self.cut_since.entry(*path).or_insert((event.at_ms, 0)).1 += 1;
            }),
            // A path that two faults cut is healed twice, or once at the end of all faults.
            EventKind::Healed(paths) => paths.iter().for_each(|path| {
                if let Some((since_ms, times)) = self.cut_since.remove(path) {
                    match times {
                        0 | 1 => self.cuts.push(numbers([path.0 as u64, path.1 as u64, since_ms, event.at_ms])),
                        _ => {
                            self.cut_since.insert(*path, (since_ms, times - 1));
                        }
                    }
                }
            }),
            _ => {}
        }
    }

    fn down(&mut self, host: usize, at_ms: u64) {
        if let Some(since_ms) = self.up_since.remove(&host) {
            self.up.push(numbers([host as u64, since_ms, at_ms]));
        }
        let led: Vec<_> = self.leads_since.keys().filter(|(leader, _)| *leader == host).copied().collect();
        led.into_iter().for_each(|leader| self.follows(leader, at_ms));
    }

    fn follows(&mut self, (host, group): (usize, i64), at_ms: u64) {
        if let Some((since_ms, text)) = self.leads_since.remove(&(host, group)) {
            self.leads.push(vec![host as i64, group, since_ms as i64, at_ms as i64, text as i64]);
        }
    }

    fn end(&mut self, end_ms: u64) {
        let up: Vec<_> = self.up_since.keys().copied().collect();
        up.into_iter().for_each(|host| self.down(host, end_ms));
        let cut = std::mem::take(&mut self.cut_since);
        self.cuts
            .extend(cut.iter().map(|(path, (since_ms, _))| numbers([path.0 as u64, path.1 as u64, *since_ms, end_ms])));
        // The page searches the messages by time.
        self.messages.sort();
    }
}

fn group(event: &Event) -> i64 {
    event.group.map_or(-1, |group| i64::from(group.0))
}

fn numbers<const COUNT: usize>(numbers: [u64; COUNT]) -> Vec<i64> {
    numbers.iter().map(|&number| number as i64).collect()
}

fn array<T: std::fmt::Display>(items: impl Iterator<Item = T>) -> String {
    let mut json = String::from("[");
    for (at, item) in items.enumerate() {
        let comma = if at > 0 { "," } else { "" };
        let _ = write!(json, "{comma}{item}");
    }
    json.push(']');
    json
}

/// Returns a JSON string that cannot end the script that contains it, whatever the text is.
fn string(text: &str) -> String {
    let mut json = String::from("\"");
    for char in text.chars() {
        match char {
            '"' | '\\' => json.extend(['\\', char]),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\x1f' | '{' | '}' => {
                let _ = write!(json, "\\u{:04x}", char as u32);
            }
            _ => json.push(char),
        }
    }
    json.push('"');
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_end_the_script() {
        assert_eq!(
            string("a</script>\"\\\n{{data}}"),
            r#""a\u003c/script\u003e\"\\\u000a\u007b\u007bdata\u007d\u007d""#
        );
    }

    #[test]
    fn sent_and_received_events_become_one_message() {
        let at = |at_ms, event: Event| Event { at_ms, ..event };
        let message_id = MessageId::Request(7);
        let events = [
            at(
                5,
                Event::new(1, Topic::Message, "Append 3")
                    .in_group(GroupId(2))
                    .with_kind(EventKind::Sent(2, message_id)),
            ),
            at(6, Event::new(1, Topic::Message, "Append 4").with_kind(EventKind::Sent(2, MessageId::Request(8)))),
            at(
                9,
                Event::new(2, Topic::Message, "Append 3")
                    .in_group(GroupId(2))
                    .with_kind(EventKind::Received(1, message_id)),
            ),
        ];
        let mut drawing = Drawing::default();
        events.iter().for_each(|event| drawing.add(event));
        let topic = Topic::Message as i64;
        assert_eq!(drawing.messages, [vec![5, 1, 9, 2, 2, topic, 0], vec![6, 1, -1, 2, -1, topic, 1]]);
    }

    #[test]
    fn states_end_with_their_process_or_with_the_run() {
        let at = |at_ms, event: Event| Event { at_ms, ..event };
        let process = |host: usize| Event::new(host, Topic::Process, "");
        let events = [
            at(1, process(1).with_kind(EventKind::Started("n1".to_owned()))),
            at(2, process(2).with_kind(EventKind::Started("n2".to_owned()))),
            at(3, Event::new(1, Topic::Leader, "leads t1").in_group(GroupId(0)).with_kind(EventKind::BecameLeader)),
            at(4, Event::new(None, Topic::Fault, "").with_kind(EventKind::Cut(vec![(1, 2), (2, 1)]))),
            at(6, process(1).with_kind(EventKind::Stopped)),
            at(7, Event::new(None, Topic::Fault, "").with_kind(EventKind::Healed(vec![(1, 2)]))),
        ];
        let mut drawing = Drawing::default();
        events.iter().for_each(|event| drawing.follow(event));
        drawing.end(10);
        assert_eq!(drawing.up, [[1, 1, 6], [2, 2, 10]]);
        assert_eq!(drawing.leads, [[1, 0, 3, 6, 0]]);
        assert_eq!(drawing.cuts, [[1, 2, 4, 7], [2, 1, 4, 10]]);
    }

    #[test]
    fn excess_events_are_omitted_and_reported() {
        let events: Vec<Event> = (0..EVENTS_MAX as u64 + 10)
            .map(|at_ms| {
                let topic = if at_ms % 20_000 == 0 { Topic::Heartbeat } else { Topic::Client };
                Event { at_ms, ..Event::new(0, topic, "") }
            })
            .collect();
        let (chosen, left_out) = choose(&events, 0);
        assert_eq!(chosen.len(), EVENTS_MAX);
        assert!(left_out.starts_with("6 events of heartbeats"), "{left_out}");
        assert!(left_out.contains("0 events before 0.001 s and 4 behind"), "{left_out}");
        assert_eq!(choose(&events[..50], 0).1, "");
    }
}
