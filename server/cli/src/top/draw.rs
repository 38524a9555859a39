//! Draws the screen: a summary of the cluster, the visible view, and a footer with the available
//! keys.

use drey_client::Code;
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Style};
use ratatui_core::text::{Line, Span};

use super::app::App;
use super::paint::{bars, put, put_line, put_right};
use super::prompt::{Prompt, PromptKind};
use super::theme::{BAD, GOOD, KEY, QUIET, TITLE, WARNING};
use super::views::{Content, View, findings, statistics};
use crate::live::formats;
use crate::live::series::Totals;

/// The height of the summary and the title.
const HEADER_LINES: u16 = 4;

/// The minimum height for charts below a table.
const CHARTS_HEIGHT_MIN: u16 = 10;

/// The column where the bars of the rates start.
const BARS_X: u16 = 46;

/// Draws the whole screen; ratatui sends only the changes. Returns the position of the cursor if
/// the user is typing.
pub(super) fn draw(app: &mut App, area: Rect, buffer: &mut Buffer) -> Option<(u16, u16)> {
    app.width = area.width;
    if area.height <= HEADER_LINES + 2 {
        put_line(buffer, area, (area.x, area.y), &Line::styled("The terminal is too small.", WARNING));
        return None;
    }
    summary(app, Rect { height: 1, ..area }, buffer);
    rates(app, Rect { y: area.y + 1, height: 2, ..area }, buffer);
    let view = Rect { y: area.y + HEADER_LINES, height: area.height - HEADER_LINES - 1, ..area };
    let position = content(app, view, buffer);
    title(app, Rect { y: area.y + HEADER_LINES - 1, height: 1, ..area }, &position, buffer);
    footer(app, Rect { y: area.bottom() - 1, height: 1, ..area }, buffer)
}

/// Draws the first line: the nodes and groups, and the health of the cluster.
fn summary(app: &App, area: Rect, buffer: &mut Buffer) {
    let cluster = &app.cluster;
    let mut spans = vec![Span::styled("drey", TITLE)];
    if let Some(status) = &cluster.status {
        let alive = cluster.members().iter().filter(|member| member.reachable).count();
        spans.push(Span::raw(format!(
            "  {alive} of {} nodes, {} groups",
            cluster.members().len(),
            cluster.groups().len()
        )));
        spans.push(Span::styled(format!("  seen by {}", status.name), QUIET));
    }
    let end = put_line(buffer, area, (area.x, area.y), &Line::from(spans));
    let (words, style) = health(app);
    let clock = formats::clock(drey_node::runtime::now().wall_ms);
    let clock = Line::styled(format!("  {clock}"), QUIET);
    // A long summary of a finding is shortened, because a missing one would look like good health.
    let room = area.right().saturating_sub(end + 2 + clock.width() as u16);
    put(buffer, area, (end + 2, area.y), room, true, &Span::styled(words, style));
    put_right(buffer, area, area.y, end, &clock);
}

/// Returns the most serious problem of the cluster, or `all is well`.
fn health(app: &App) -> (String, Style) {
    let cluster = &app.cluster;
    if let Some(error) = &cluster.connection_error {
        // A token can be revoked, or the first one created, while the screen is open.
        let is_denied = matches!(error.code, Code::Unauthenticated | Code::PermissionDenied);
        return (if is_denied { "access denied" } else { "no node answers" }.to_owned(), BAD);
    }
    if cluster.status.is_none() {
        return ("connecting".to_owned(), QUIET);
    }
    let leaderless = cluster.groups().iter().filter(|group| group.leader == 0).count();
    if leaderless > 0 {
        let groups = if leaderless == 1 { "1 group has".to_owned() } else { format!("{leaderless} groups have") };
        return (format!("{groups} no leader"), BAD);
    }
    let gone: Vec<&str> =
        cluster.members().iter().filter(|member| !member.reachable).map(|member| member.name.as_str()).collect();
    match gone.as_slice() {
        [] => {}
        [name] => return (format!("{name} is gone"), BAD),
        names => return (format!("{} are gone", names.join(", ")), BAD),
    }
    match cluster.findings().into_iter().find(|finding| !finding.is_notice) {
        Some(finding) => (finding.summary, WARNING),
        None => ("all is well".to_owned(), GOOD),
    }
}

/// Draws the rates and latencies of the whole cluster: the current numbers, and bars for the last
/// seconds.
fn rates(app: &App, area: Rect, buffer: &mut Buffer) {
    let width = area.width.saturating_sub(BARS_X);
    let totals = app.cluster.series.all(width.max(1).into());
    let now = totals.last().copied().unwrap_or_default();
    let mut draw = |y, name: &str, rate: fn(&Totals) -> f64, (p50_us, p99_us): (u64, u64), color: Color| {
        let line = Line::from(vec![
            Span::styled(format!("{name:<7}"), QUIET),
            Span::raw(format!("{:>8}", formats::rate(rate(&now)))),
            Span::styled("/s  p50 ", QUIET),
            Span::raw(format!("{:<9}", formats::latency(p50_us))),
            Span::styled("p99 ", QUIET),
            Span::raw(formats::latency(p99_us)),
        ]);
        put_line(buffer, area, (area.x, y), &line);
        let values: Vec<f64> = totals.iter().map(rate).collect();
        let max = values.iter().copied().fold(0.0, f64::max);
        let bars_area = Rect { x: area.right() - width, y, width, height: 1 };
        bars(buffer, bars_area, &values, max, Style::new().fg(color));
    };
    draw(area.y, "reads", |totals| totals.reads, (now.read_p50_us, now.read_p99_us), Color::Cyan);
    draw(area.y + 1, "writes", |totals| totals.writes, (now.write_p50_us, now.write_p99_us), Color::Magenta);
}

/// Draws the title of the view with its filter, and the position in the view.
fn title(app: &App, area: Rect, position: &str, buffer: &mut Buffer) {
    let page = app.page();
    let mut spans = vec![Span::styled("── ", QUIET), Span::styled(page.title(), TITLE), Span::raw(" ")];
    if !page.filter.is_empty() {
        let (filter, matching) = (&page.filter, app.keys.as_ref().and_then(|keys| keys.matching));
        let text = match (&page.view, matching) {
            (View::Keys(_), Some(count)) => {
                format!("that match {filter}: {} ", drey_service::text::numbers::format_count(count))
            }
            (View::Keys(_), _) if super::queries::is_glob(filter) => format!("that match {filter} "),
            (View::Keys(_), _) => format!("that begin with {filter} "),
            _ => format!("with {filter} "),
        };
        spans.push(Span::styled(text, WARNING));
    }
    let end = put_line(buffer, area, (area.x, area.y), &Line::from(spans));
    let right = if position.is_empty() { String::new() } else { format!(" {position} ──") };
    let start = area.right().saturating_sub(u16::try_from(Span::raw(&right).width()).unwrap_or(u16::MAX)).max(end);
    let rule = "─".repeat((start - end).into());
    put_line(buffer, area, (end, area.y), &Line::styled(rule, QUIET));
    put_line(buffer, area, (start, area.y), &Line::styled(right, QUIET));
}

/// Draws the view. Returns the position in it, such as `3/120`.
fn content(app: &mut App, area: Rect, buffer: &mut Buffer) -> String {
    match app.page().content(app, area.width) {
        Content::Table(table) => {
            let area =
                if app.page().view == View::Nodes { findings_above(app, table.rows.len(), area, buffer) } else { area };
            let state = app.table_state_mut();
            table.draw(state, area, buffer);
            if app.page().view == View::Nodes {
                charts_below(app, table.rows.len(), area, buffer);
            }
            let more = if app.keys.as_ref().is_some_and(|keys| keys.more) { "+" } else { "" };
            format!("{}{more}", app.page().table_state.position_text(table.rows.len()))
        }
        Content::Lines(lines) => {
            let count = lines.len();
            let visible = app.table_state_mut().visible(&lines, area.height.into());
            for (y, line) in (area.y..).zip(visible) {
                put_line(buffer, area, (area.x, y), line);
            }
            if count > usize::from(area.height) { format!("{count} lines") } else { String::new() }
        }
        Content::Charts => {
            statistics::draw(&app.cluster.series, statistics::ROWS, area, buffer);
            String::new()
        }
    }
}

/// Draws as many findings as fit above the table of nodes. Returns the rest of the area.
fn findings_above(app: &App, rows: usize, area: Rect, buffer: &mut Buffer) -> Rect {
    // The rows, the header and an empty line.
    let room = usize::from(area.height).saturating_sub(rows + 2);
    let lines = findings::brief(&app.cluster, area.width.into(), room);
    for (y, line) in (area.y..).zip(&lines) {
        put_line(buffer, area, (area.x, y), line);
    }
    let used = if lines.is_empty() { 0 } else { lines.len() as u16 + 1 };
    Rect { y: area.y + used, height: area.height - used, ..area }
}

/// Draws charts below the table of nodes, if there is enough space.
fn charts_below(app: &App, rows: usize, area: Rect, buffer: &mut Buffer) {
    // The rows, the header and an empty line.
    let used = u16::try_from(rows + 2).unwrap_or(u16::MAX);
    if let Some(height) = area.height.checked_sub(used).filter(|height| *height >= CHARTS_HEIGHT_MIN) {
        let rows = (height / CHARTS_HEIGHT_MIN * 2).min(statistics::ROWS);
        statistics::draw(&app.cluster.series, rows, Rect { y: area.y + used, height, ..area }, buffer);
    }
}

/// Draws the last line: the prompt, an error, or the available keys. Returns the position of the
/// cursor if the user is typing.
fn footer(app: &App, area: Rect, buffer: &mut Buffer) -> Option<(u16, u16)> {
    if let Some(prompt) = &app.prompt {
        return Some(draw_prompt(app, prompt, area, buffer));
    }
    let events = matches!(app.page().view, View::Logs | View::Calls).then_some(&app.events);
    let message = app.load_error.as_ref().or(events.and_then(|events| events.error.as_ref()));
    let connection_error = app.cluster.connection_error.as_ref().map(|error| &error.message);
    let message = app.notice.as_ref().or(connection_error).or(message);
    if let Some(message) = message {
        put_line(buffer, area, (area.x, area.y), &Line::styled(message.clone(), WARNING));
        return None;
    }
    let mut keys = vec![("?", "help"), (":", "views")];
    match &app.page().view {
        View::Value(..) => keys.extend([("v", "text, JSON or hex")]),
        View::Details(_) | View::Help | View::Statistics | View::Findings => {}
        View::Slowest | View::BusyKeys | View::BusyClients => keys.extend([("/", "filter"), ("s", "sort")]),
        View::Buckets => keys.extend([("Enter", "keys"), ("d", "describe"), ("/", "filter"), ("s", "sort")]),
        View::Largest(_) => keys.extend([("Enter", "value"), ("/", "filter"), ("s", "sort")]),
        View::Keys(_) => keys.extend([("Enter", "value"), ("/", "find"), ("s", "sort")]),
        _ => keys.extend([("Enter", "describe"), ("/", "filter"), ("s", "sort")]),
    }
    keys.extend([("Esc", "back"), ("q", "quit")]);
    let spans =
        keys.into_iter().flat_map(|(key, does)| [Span::styled(key, KEY), Span::styled(format!(" {does}  "), QUIET)]);
    let end = put_line(buffer, area, (area.x, area.y), &Line::from_iter(spans));
    if let Some(dropped) = events.map(|events| events.dropped).filter(|dropped| *dropped > 0) {
        let words = format!("{} more were too many to show", drey_service::text::numbers::format_count(dropped));
        put_right(buffer, area, area.y, end, &Line::styled(words, QUIET));
    }
    None
}

fn draw_prompt(app: &App, prompt: &Prompt, area: Rect, buffer: &mut Buffer) -> (u16, u16) {
    let sign = if prompt.kind == PromptKind::View { ":" } else { "/" };
    let line = Line::from(vec![Span::styled(sign, KEY), Span::raw(&prompt.text)]);
    let end = put_line(buffer, area, (area.x, area.y), &line);
    let completions = prompt.completions(&app.bucket_names());
    let words = match completions.as_slice() {
        [(_, shows)] => (*shows).to_owned(),
        many => many.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join("  "),
    };
    put_line(buffer, area, (end + 3, area.y), &Line::styled(words, QUIET));
    (end.min(area.right().saturating_sub(1)), area.y)
}

#[cfg(test)]
mod tests {
    use crossterm::event::{KeyCode, KeyEvent};

    use super::*;

    /// Buffers panic if something is drawn outside of them.
    #[test]
    fn every_view_fits_into_every_terminal() {
        for (width, height) in [(0, 0), (1, 1), (3, 7), (10, 9), (33, 12), (80, 24), (300, 100)] {
            let area = Rect::new(0, 0, width, height);
            let mut app = App::new();
            for name in crate::top::views::NAMES.map(|(name, _)| name) {
                for key in format!(":{name}\n").chars() {
                    app.press(KeyEvent::from(if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) }));
                    draw(&mut app, area, &mut Buffer::empty(area));
                }
            }
        }
    }
}
