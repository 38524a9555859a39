//! Reads the expected outcomes from `table.txt`.

use super::states::State;

/// The expected outcome of a pair.
pub(super) enum Cell {
    /// The event succeeds, and the bucket has all its behaviors but these.
    Loses(Vec<&'static str>),
    /// The event fails with an error that has these words, and changes nothing.
    Refused(&'static str),
}

pub(super) struct Table {
    /// The first row has the states, and the first cell of each other row has an event.
    rows: Vec<Vec<&'static str>>,
    /// The abbreviation of each refusal, and words of its error.
    refusals: Vec<(&'static str, &'static str)>,
}

impl Table {
    pub(super) fn read() -> Table {
        let lines = include_str!("table.txt").lines().filter(|line| !line.starts_with('#'));
        let rows = lines.clone().filter(|line| line.contains('|'));
        Table {
            rows: rows.map(|line| line.split('|').map(str::trim).collect()).collect(),
            refusals: lines.filter_map(|line| line.split_once(": ")).collect(),
        }
    }

    pub(super) fn states(&self) -> &[&'static str] {
        &self.rows[0][1..]
    }

    pub(super) fn events(&self) -> Vec<&'static str> {
        self.rows[1..].iter().map(|row| row[0]).collect()
    }

    pub(super) fn cell(&self, event: &str, state: &State) -> Cell {
        let column = self.rows[0].iter().position(|name| *name == state.name);
        let row = self.rows.iter().find(|row| row[0] == event);
        let text = row.zip(column).and_then(|(row, column)| row.get(column)).copied().unwrap_or_default();
        if text == "=" {
            return Cell::Loses(Vec::new());
        }
        if let Some((_, words)) = self.refusals.iter().find(|(name, _)| *name == text) {
            return Cell::Refused(words);
        }
        let lost: Vec<_> = text.split('-').skip(1).collect();
        let is_known = |name: &&str| state.behaviors().any(|(behavior, _)| behavior == *name);
        assert!(!lost.is_empty() && lost.iter().all(is_known), "{event}, {}: `{text}` is no expectation", state.name);
        Cell::Loses(lost)
    }
}
