//! Line charts as SVG, for the reports of runs and for the documentation.
//!
//! A chart follows the reader's light or dark theme, distinguishes its lines without colors, and
//! shows the values under the mouse without a script.

pub mod axis;

use std::fmt::Write;

pub use axis::Axis;

const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 300.0;
const LEFT: f64 = 62.0;
const RIGHT: f64 = 24.0;
const TOP: f64 = 46.0;
const BOTTOM: f64 = 42.0;

/// The style of all charts, for the page or the file that contains them.
pub const STYLE: &str = include_str!("chart.css");

/// One line of a chart.
pub struct Line {
    /// Its name in the legend.
    pub name: String,
    /// Its points, from left to right.
    pub points: Vec<(f64, f64)>,
}

/// A chart.
pub struct Chart {
    /// The title.
    pub title: String,
    /// The axis at the bottom.
    pub x: Axis,
    /// The axis at the left.
    pub y: Axis,
    /// The lines.
    pub lines: Vec<Line>,
    /// Whether each point has a mark, for lines with few points.
    pub has_marks: bool,
    /// The texts shown under the mouse, with their x values, from left to right.
    pub notes: Vec<(f64, String)>,
}

impl Chart {
    /// The chart as a file.
    pub fn to_file(&self) -> String {
        let svg = self.to_svg();
        svg.replacen('>', &format!(">\n<style>\n{STYLE}</style>"), 1)
    }

    /// The chart as a part of a page that has the [`STYLE`].
    pub fn to_svg(&self) -> String {
        let title = escape(&self.title);
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" class=\"chart\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" \
             role=\"img\" aria-label=\"{title}\">\n<text class=\"title\" x=\"{LEFT}\" y=\"16\">{title}</text>\n"
        );
        self.write_axes(&mut svg);
        self.write_legend(&mut svg);
        for (number, line) in self.lines.iter().enumerate() {
            self.write_line(&mut svg, number, line);
        }
        self.write_notes(&mut svg);
        svg + "</svg>\n"
    }

    fn at(&self, (x, y): (f64, f64)) -> (f64, f64) {
        (LEFT + self.x.place(x) * (WIDTH - LEFT - RIGHT), HEIGHT - BOTTOM - self.y.place(y) * (HEIGHT - TOP - BOTTOM))
    }

    fn write_axes(&self, svg: &mut String) {
        let (bottom, right) = (HEIGHT - BOTTOM, WIDTH - RIGHT);
        for (value, name) in &self.y.ticks {
            let (_, y) = self.at((0.0, *value));
            let _ = writeln!(svg, "<path class=\"rule\" d=\"M{LEFT} {y:.1}H{right}\"/>");
            let _ = writeln!(svg, "<text class=\"tick end\" x=\"{}\" y=\"{:.1}\">{name}</text>", LEFT - 8.0, y + 4.0);
        }
        for (value, name) in &self.x.ticks {
            let (x, _) = self.at((*value, 0.0));
            let _ = writeln!(svg, "<path class=\"rule\" d=\"M{x:.1} {bottom}v5\"/>");
            let _ = writeln!(svg, "<text class=\"tick middle\" x=\"{x:.1}\" y=\"{}\">{name}</text>", bottom + 18.0);
        }
        let (x, y) = (&self.x.title, &self.y.title);
        let _ = writeln!(svg, "<text class=\"tick end\" x=\"{right}\" y=\"{}\">{}</text>", HEIGHT - 6.0, escape(x));
        let _ = writeln!(svg, "<text class=\"tick\" x=\"{LEFT}\" y=\"{}\">{}</text>", TOP - 12.0, escape(y));
    }

    /// Writes the names of the lines at the top right, each after a sample of its line.
    fn write_legend(&self, svg: &mut String) {
        if self.lines.len() < 2 {
            return;
        }
        let mut x = WIDTH - RIGHT;
        for (number, line) in self.lines.iter().enumerate().rev() {
            let _ = writeln!(svg, "<text class=\"name end\" x=\"{x:.0}\" y=\"16\">{}</text>", escape(&line.name));
            // An estimate of the name's width.
            x -= 7.0 * line.name.chars().count() as f64 + 30.0;
            let _ = writeln!(svg, "<path class=\"line line{number}\" d=\"M{x:.0} 12h22\"/>");
            x -= 16.0;
        }
    }

    fn write_line(&self, svg: &mut String, number: usize, line: &Line) {
        let points: Vec<_> = line.points.iter().map(|point| self.at(*point)).collect();
        let path: Vec<_> = points.iter().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
        let _ = writeln!(svg, "<path class=\"line line{number}\" d=\"M{}\"/>", path.join("L"));
        if self.has_marks || points.len() == 1 {
            for (x, y) in points {
                let _ = writeln!(svg, "<circle class=\"mark{number}\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3.5\"/>");
            }
        }
    }

    /// Writes an invisible strip for each note. The style shows its text and a vertical line while
    /// the mouse is over it.
    fn write_notes(&self, svg: &mut String) {
        let places: Vec<_> = self.notes.iter().map(|(x, _)| self.at((*x, 0.0)).0).collect();
        let middle = |one: Option<&f64>, other: Option<&f64>, end: f64| match (one, other) {
            (Some(one), Some(other)) => (one + other) / 2.0,
            _ => end,
        };
        for (number, ((_, note), &x)) in self.notes.iter().zip(&places).enumerate() {
            let left = middle(number.checked_sub(1).and_then(|before| places.get(before)), Some(&x), LEFT);
            let right = middle(Some(&x), places.get(number + 1), WIDTH - RIGHT);
            let (height, bottom, end) = (HEIGHT - TOP - BOTTOM, HEIGHT - BOTTOM, WIDTH - RIGHT);
            let _ = writeln!(
                svg,
                "<g class=\"note\"><rect x=\"{left:.1}\" y=\"{TOP}\" width=\"{:.1}\" height=\"{height}\"/>\
                 <path d=\"M{x:.1} {TOP}V{bottom}\"/><text class=\"end\" x=\"{end}\" y=\"{}\">{}</text></g>",
                right - left,
                TOP - 12.0,
                escape(note)
            );
        }
    }
}

/// Escapes text for SVG and HTML.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_has_lines_and_hover_notes() {
        let line = |name: &str, points: &[(f64, f64)]| Line { name: name.to_owned(), points: points.to_vec() };
        let chart = Chart {
            title: "a < b".to_owned(),
            x: Axis::time("seconds", 10.0),
            y: Axis::linear("operations", 100.0, |value| value.to_string()),
            lines: vec![line("drey", &[(0.0, 0.0), (10.0, 100.0)]), line("etcd", &[(5.0, 50.0)])],
            has_marks: false,
            notes: vec![(0.0, "at 0".to_owned()), (10.0, "at 10".to_owned())],
        };
        let svg = chart.to_file();
        assert!(svg.contains("a &lt; b") && svg.contains("prefers-color-scheme"));
        assert!(svg.contains("class=\"line line0\" d=\"M62.0 258.0L616.0 46.0\""), "{svg}");
        assert_eq!((svg.matches("<circle").count(), svg.matches("class=\"note\"").count()), (1, 2));
        assert!(svg.contains("<rect x=\"62.0\" y=\"46\" width=\"277.0\""), "each note covers half of the chart: {svg}");
    }
}
