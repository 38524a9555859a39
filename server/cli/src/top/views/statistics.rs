//! Charts of the rates and latencies in the last minutes.

use drey_service::text::numbers::format_bytes;
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Style};
use ratatui_core::text::{Line, Span};

use crate::live::formats;
use crate::live::series::{Series, Totals};
use crate::top::paint::{bars, put_line, put_right};
use crate::top::theme::{QUIET, TITLE};

/// A chart: its value, and the format of its numbers.
struct Chart {
    name: &'static str,
    value: fn(&Totals) -> f64,
    format: fn(f64) -> String,
    color: Color,
}

const READS: Color = Color::Cyan;
const WRITES: Color = Color::Magenta;

/// The charts, row by row in two columns. Reads are on the left, writes on the right.
const CHARTS: [Chart; 8] = [
    Chart { name: "reads", value: |totals| totals.reads, format: per_second, color: READS },
    Chart { name: "writes", value: |totals| totals.writes, format: per_second, color: WRITES },
    Chart { name: "read p99", value: |totals| totals.read_p99_us as f64, format: latency, color: READS },
    Chart { name: "write p99", value: |totals| totals.write_p99_us as f64, format: latency, color: WRITES },
    Chart { name: "errors", value: |totals| totals.failures, format: per_second, color: Color::Red },
    Chart { name: "clients", value: |totals| totals.connections as f64, format: count, color: Color::Blue },
    Chart { name: "CPU time", value: |totals| totals.cpu, format: formats::cpu, color: Color::Blue },
    Chart { name: "memory", value: |totals| totals.memory_bytes as f64, format: bytes, color: Color::Blue },
];

fn per_second(rate: f64) -> String {
    format!("{}/s", formats::rate(rate))
}

fn latency(us: f64) -> String {
    formats::latency(us as u64)
}

fn count(count: f64) -> String {
    drey_service::text::numbers::format_count(count as u64)
}

fn bytes(bytes: f64) -> String {
    format_bytes(bytes as u64)
}

/// The number of rows.
pub(in crate::top) const ROWS: u16 = 4;

/// Draws the first `rows` rows of charts. They fill the area.
pub(in crate::top) fn draw(series: &Series, rows: u16, area: Rect, buffer: &mut Buffer) {
    let width = area.width.saturating_sub(2) / 2;
    if area.height < 2 * rows || width < 20 {
        put_line(buffer, area, (area.x, area.y), &Line::styled("The terminal is too small for charts.", QUIET));
        return;
    }
    let totals = series.all(width.into());
    for (number, chart) in (0..2 * rows).zip(&CHARTS) {
        let (column, row) = (number % 2, number / 2);
        let (top, end) = (area.height * row / rows, area.height * (row + 1) / rows);
        let chart_area = Rect { x: area.x + column * (width + 2), y: area.y + top, width, height: end - top };
        chart.draw(&totals, chart_area, buffer);
    }
}

impl Chart {
    fn draw(&self, totals: &[Totals], area: Rect, buffer: &mut Buffer) {
        let values: Vec<f64> = totals.iter().map(self.value).collect();
        let max = values.iter().copied().fold(0.0, f64::max);
        let now = values.last().copied().unwrap_or_default();
        let title = Line::from(vec![Span::raw(format!("{} ", self.name)), Span::styled((self.format)(now), TITLE)]);
        let end = put_line(buffer, area, (area.x, area.y), &title);
        if max > 0.0 {
            put_right(buffer, area, area.y, end, &Line::styled(format!("peak {}", (self.format)(max)), QUIET));
        }
        // Leave a line free below the chart, if there is enough space, so that charts do not touch.
        let gap = u16::from(area.height > 4);
        let chart = Rect { y: area.y + 1, height: area.height - 1 - gap, ..area };
        bars(buffer, chart, &values, max, Style::new().fg(self.color));
    }
}
