//! Drawing functions that several views use.

use std::borrow::Cow;

use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use ratatui_core::text::{Line, Span};

/// Characters that fill a cell from below, in eighths.
const LEVELS: [&str; 9] = [" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];

/// Draws a text with at most `width` columns, and shortens a longer one with an ellipsis. Never
/// draws outside of the area.
pub(super) fn put(buffer: &mut Buffer, area: Rect, (x, y): (u16, u16), width: u16, is_right: bool, text: &Span<'_>) {
    let width = width.min(area.right().saturating_sub(x));
    if width == 0 || y >= area.bottom() || !area.intersects(Rect::new(x, y, 1, 1)) {
        return;
    }
    let text_width = text.width();
    if text_width > usize::from(width) {
        let (end, _) = buffer.set_stringn(x, y, &text.content, usize::from(width) - 1, text.style);
        buffer.set_stringn(end, y, "…", 1, text.style);
        return;
    }
    let free = width - text_width as u16;
    buffer.set_stringn(if is_right { x + free } else { x }, y, &text.content, usize::from(width), text.style);
}

/// Replaces the middle of a text with an ellipsis, if it is wider than `width`.
pub(super) fn without_middle(text: &str, width: u16) -> Cow<'_, str> {
    let fits = |part: &str, width: u16| Span::raw(part).width() <= width.into();
    if fits(text, width) {
        return text.into();
    }
    let cuts = || text.char_indices().map(|(at, _)| at);
    let start = cuts().map(|at| &text[..at]).take_while(|start| fits(start, width.saturating_sub(1) / 2)).last();
    let end = cuts().rev().map(|at| &text[at..]).take_while(|end| fits(end, width / 2)).last();
    format!("{}…{}", start.unwrap_or_default(), end.unwrap_or_default()).into()
}

/// Draws a line up to the end of the area. Returns the next free column.
pub(super) fn put_line(buffer: &mut Buffer, area: Rect, (x, y): (u16, u16), line: &Line<'_>) -> u16 {
    if x >= area.right() || y >= area.bottom() || y < area.y {
        return x;
    }
    buffer.set_line(x, y, line, area.right() - x).0
}

/// Draws a line that is aligned to the right, if there is enough space after the column `after`.
pub(super) fn put_right(buffer: &mut Buffer, area: Rect, y: u16, after: u16, line: &Line<'_>) {
    let width = u16::try_from(line.width()).unwrap_or(u16::MAX);
    if let Some(x) = area.right().checked_sub(width).filter(|x| *x > after) {
        put_line(buffer, area, (x, y), line);
    }
}

/// Draws values as bars, with the latest one at the right. A value of `max` has the full height.
pub(super) fn bars(buffer: &mut Buffer, area: Rect, values: &[f64], max: f64, style: Style) {
    // Leave an eighth of a cell free, so that the bars of two lines do not touch.
    let Some(steps) = (u32::from(area.height) * 8).checked_sub(1).filter(|_| max > 0.0) else { return };
    for (x, value) in (area.left()..area.right()).rev().zip(values.iter().rev()) {
        // Every value above zero is visible.
        let height = (value / max * f64::from(steps)).round().clamp(if *value > 0.0 { 1.0 } else { 0.0 }, steps.into());
        let mut left = height as usize;
        for y in (area.top()..area.bottom()).rev() {
            let level = left.min(8);
            left -= level;
            if let Some(symbol) = LEVELS.get(level).filter(|_| level > 0) {
                buffer.set_stringn(x, y, symbol, 1, style);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(buffer: &Buffer) -> Vec<String> {
        let width = usize::from(buffer.area.width);
        buffer.content().chunks(width).map(|row| row.iter().map(|cell| cell.symbol()).collect()).collect()
    }

    #[test]
    fn texts_are_aligned_and_shortened() {
        let area = Rect::new(0, 0, 8, 2);
        let mut buffer = Buffer::empty(area);
        put(&mut buffer, area, (0, 0), 4, true, &Span::raw("ab"));
        put(&mut buffer, area, (5, 0), 9, false, &Span::raw("abcdef"));
        put(&mut buffer, area, (0, 1), 8, false, &Span::raw("größer"));
        put(&mut buffer, area, (0, 2), 8, false, &Span::raw("outside"));
        put(&mut buffer, area, (8, 0), 1, false, &Span::raw("outside"));
        assert_eq!(drawn(&buffer), ["  ab ab…", "größer  "]);
    }

    #[test]
    fn long_names_keep_both_ends() {
        assert_eq!(without_middle("users/alice", 11), "users/alice");
        assert_eq!(without_middle("users/alice", 10), "user…alice");
        assert_eq!(without_middle("日本語の名前", 7), "日…前");
    }

    #[test]
    fn bars_are_aligned_to_the_right() {
        let area = Rect::new(0, 0, 4, 2);
        let mut buffer = Buffer::empty(area);
        bars(&mut buffer, area, &[16.0, 0.0, 0.01, 8.0, 16.0], 16.0, Style::new());
        assert_eq!(drawn(&buffer), ["   ▇", " ▁██"]);
        bars(&mut buffer, Rect::new(0, 0, 4, 0), &[1.0], 1.0, Style::new());
        bars(&mut buffer, area, &[0.0], 0.0, Style::new());
    }
}
