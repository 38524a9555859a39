//! The help: all keys and views. It fits on a screen of 24 lines.

use ratatui_core::text::{Line, Span};

use super::NAMES;
use crate::top::theme::KEY;

const KEYS: &[(&str, &str)] = &[
    ("↑ ↓ j k", "previous, next row"),
    ("PgUp PgDn", "previous, next page; also Ctrl-B and Ctrl-F"),
    ("g G", "first, last row; at the end, new rows keep coming"),
    ("Enter", "open: the keys of a bucket, the value of a key"),
    ("d", "describe the selected row"),
    ("Esc", "go back"),
    ("/", "filter the rows; in a bucket, a prefix or a pattern: *part*"),
    ("s S", "sort by the next column; reverse the order"),
    ("v", "show a value as text, JSON or hex"),
    ("q", "quit"),
];

pub(super) fn lines() -> Vec<Line<'static>> {
    let line = |key: String, does| Line::from(vec![Span::styled(format!("{key:<12}"), KEY), Span::raw(does)]);
    let keys = KEYS.iter().map(|(key, does)| line((*key).to_owned(), *does));
    let views = NAMES.chunks(2).map(|pair| {
        let spans = pair
            .iter()
            .flat_map(|(name, shows)| [Span::styled(format!(":{name:<9}"), KEY), Span::raw(format!("{shows:<30}"))]);
        Line::from_iter(spans)
    });
    keys.chain([Line::default()]).chain(views).collect()
}
