//! Tables for terminals of any width: less important columns are omitted if the terminal is narrow.
//! The selected row stays selected while rows are added, removed and sorted.

use std::cmp::Ordering;

use bytes::Bytes;
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::Style;
use ratatui_core::text::Span;

use super::paint::{put, without_middle};
use super::theme::{QUIET, SELECTED, TITLE};

/// The space between two columns.
const GAP: u16 = 2;

/// The minimum width of the last column, which takes the remaining space.
const REST_MIN: u16 = 10;

/// A column of a table.
#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: &'static str,
    /// The minimum width. It keeps columns from moving when numbers change.
    pub(super) width: u16,
    /// Whether the column is aligned to the right.
    pub(super) is_number: bool,
    /// Whether a long cell loses its middle. Names often differ only at their ends.
    is_name: bool,
    /// 0 if the column is always shown. Otherwise, the columns with the highest rank are omitted
    /// first.
    pub(super) rank: u8,
}

impl Column {
    pub(super) const fn text(name: &'static str, width: u16, rank: u8) -> Column {
        Column { name, width, is_number: false, is_name: false, rank }
    }

    pub(super) const fn name(name: &'static str, width: u16, rank: u8) -> Column {
        Column { is_name: true, ..Column::text(name, width, rank) }
    }

    pub(super) const fn number(name: &'static str, width: u16, rank: u8) -> Column {
        Column { is_number: true, ..Column::text(name, width, rank) }
    }
}

/// A cell: its text, and the number by which it is sorted, if it has one.
#[derive(Clone, Debug, Default)]
pub(super) struct Cell {
    pub(super) text: String,
    number: Option<f64>,
    style: Style,
}

impl Cell {
    pub(super) fn text(text: impl Into<String>) -> Cell {
        Cell { text: text.into(), ..Cell::default() }
    }

    pub(super) fn number(text: impl Into<String>, number: f64) -> Cell {
        Cell { text: text.into(), number: Some(number), ..Cell::default() }
    }

    pub(super) fn style(self, style: Style) -> Cell {
        Cell { style, ..self }
    }
}

/// A row. The id identifies it when the table changes.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) id: Bytes,
    pub(super) cells: Vec<Cell>,
}

impl Row {
    pub(super) fn new(id: impl Into<Bytes>, cells: Vec<Cell>) -> Row {
        Row { id: id.into(), cells }
    }
}

/// A table. The last column takes the remaining width.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) columns: &'static [Column],
    pub(super) rows: Vec<Row>,
    /// The message that is shown if there are no rows.
    pub(super) empty: String,
}

/// The selection, the scroll position and the order of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct TableState {
    pub(super) selected: Option<Bytes>,
    /// The last index of the selected row, in case it is removed.
    index: usize,
    offset: usize,
    /// The number of the column by which the rows are sorted, from 1. 0 means the original order.
    sorted_by: usize,
    is_reversed: bool,
    /// Whether the last row stays selected when rows are added.
    pub(super) follows: bool,
    /// The number of rows that were visible last.
    pub(super) height: usize,
}

/// A movement of the selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Lines(isize),
    Pages(isize),
    First,
    Last,
}

impl TableState {
    /// Creates a state that follows the end of the table.
    pub(super) fn at_end() -> TableState {
        TableState { follows: true, ..TableState::default() }
    }

    /// Sorts by the next column. After the last one, it restores the original order.
    pub(super) fn sort_by_next(&mut self, table: &Table) {
        self.sorted_by = (self.sorted_by + 1) % (table.columns.len() + 1);
        // Show the largest numbers first, but names from A to Z.
        self.is_reversed = self.column(table).is_some_and(|column| column.is_number);
        self.follows = false;
    }

    pub(super) fn reverse(&mut self) {
        self.is_reversed = !self.is_reversed;
    }

    fn column<'a>(&self, table: &'a Table) -> Option<&'a Column> {
        table.columns.get(self.sorted_by.checked_sub(1)?)
    }

    /// Sorts the rows as the user chose.
    pub(super) fn sort(&self, table: &mut Table) {
        if let Some(column) = self.sorted_by.checked_sub(1) {
            table.rows.sort_by(|one, other| match (one.cells.get(column), other.cells.get(column)) {
                (Some(one), Some(other)) => compare(one, other),
                _ => Ordering::Equal,
            });
        }
        if self.is_reversed {
            table.rows.reverse();
        }
    }

    /// Moves the selection.
    pub(super) fn go(&mut self, step: Step, rows: &[Row]) {
        let last = rows.len().saturating_sub(1);
        let page = self.height.saturating_sub(1).max(1) as isize;
        let index = self.index_in(rows);
        self.index = match step {
            Step::Lines(lines) => index.saturating_add_signed(lines),
            Step::Pages(pages) => index.saturating_add_signed(pages * page),
            Step::First => 0,
            Step::Last => last,
        }
        .min(last);
        // After a jump to the end, keep following it.
        self.follows = step == Step::Last || self.follows && self.index == last;
        self.selected = rows.get(self.index).map(|row| row.id.clone());
    }

    /// Selects the first row, even if the rows change.
    pub(super) fn go_to_start(&mut self) {
        (self.selected, self.index, self.follows) = (None, 0, false);
    }

    /// Scrolls a text, which has no rows to select.
    pub(super) fn scroll_text(&mut self, step: Step, lines: usize) {
        let last = lines.saturating_sub(self.height);
        let page = self.height.saturating_sub(1).max(1) as isize;
        self.offset = match step {
            Step::Lines(lines) => self.offset.saturating_add_signed(lines),
            Step::Pages(pages) => self.offset.saturating_add_signed(pages * page),
            Step::First => 0,
            Step::Last => last,
        }
        .min(last);
    }

    /// Returns the visible lines of a text.
    pub(super) fn visible<'a, T>(&mut self, lines: &'a [T], height: usize) -> &'a [T] {
        self.height = height;
        self.offset = self.offset.min(lines.len().saturating_sub(height));
        lines.get(self.offset..(self.offset + height).min(lines.len())).unwrap_or_default()
    }

    /// Returns whether the selection is within `near` rows of the end.
    pub(super) fn is_near_end(&self, rows: usize, near: usize) -> bool {
        self.index + near >= rows
    }

    /// Returns the current index of the selected row.
    fn index_in(&self, rows: &[Row]) -> usize {
        let last = rows.len().saturating_sub(1);
        if self.follows {
            return last;
        }
        let is_selected = |row: &Row| Some(&row.id) == self.selected.as_ref();
        // Usually, the row has not moved.
        match rows.get(self.index) {
            Some(row) if is_selected(row) => self.index,
            _ => rows.iter().position(is_selected).unwrap_or(self.index).min(last),
        }
    }

    /// Returns the selected row.
    pub(super) fn row<'a>(&self, rows: &'a [Row]) -> Option<&'a Row> {
        rows.get(self.index_in(rows))
    }

    /// Scrolls so that the selected row is visible within this height.
    fn scroll(&mut self, rows: &[Row], height: usize) {
        self.height = height;
        // A view that the user returns to has no rows until they are loaded again.
        let index = self.index_in(rows);
        if let Some(row) = rows.get(index) {
            (self.index, self.selected) = (index, Some(row.id.clone()));
        }
        let last_offset = rows.len().saturating_sub(height);
        let lowest = (self.index + 1).saturating_sub(height);
        self.offset = self.offset.clamp(lowest, self.index.max(lowest)).min(last_offset);
    }

    /// Returns the position of the selection, such as `3/120`.
    pub(super) fn position_text(&self, rows: usize) -> String {
        if rows == 0 { String::new() } else { format!("{}/{rows}", self.index.min(rows - 1) + 1) }
    }
}

fn compare(one: &Cell, other: &Cell) -> Ordering {
    match (one.number, other.number) {
        (Some(one), Some(other)) => one.total_cmp(&other),
        _ => one.text.cmp(&other.text),
    }
}

impl Table {
    /// Draws the header and the visible rows.
    pub(super) fn draw(&self, state: &mut TableState, area: Rect, buffer: &mut Buffer) {
        let height = usize::from(area.height.saturating_sub(1));
        state.scroll(&self.rows, height);
        let Some(visible) = self.rows.get(state.offset..(state.offset + height).min(self.rows.len())) else { return };
        let widths = self.widths(visible, area.width);
        let mut x = area.x;
        for (index, width) in &widths {
            let Some(column) = self.columns.get(*index) else { continue };
            let mark = match (state.sorted_by == index + 1, state.is_reversed) {
                (false, _) => "",
                (true, false) => "▲",
                (true, true) => "▼",
            };
            let name = format!("{}{mark}", column.name);
            put(buffer, area, (x, area.y), *width, column.is_number, &Span::styled(name, TITLE));
            x += width + GAP;
        }
        for (line, row) in (area.y + 1..).zip(visible) {
            let mut x = area.x;
            for (index, width) in &widths {
                let (Some(column), Some(cell)) = (self.columns.get(*index), row.cells.get(*index)) else { continue };
                let text = if column.is_name { without_middle(&cell.text, *width) } else { cell.text.as_str().into() };
                put(buffer, area, (x, line), *width, column.is_number, &Span::styled(text, cell.style));
                x += width + GAP;
            }
            if Some(&row.id) == state.selected.as_ref() {
                buffer.set_style(Rect { y: line, height: 1, ..area }, SELECTED);
            }
        }
        if self.rows.is_empty() {
            put(buffer, area, (area.x, area.y + 1), area.width, false, &Span::styled(&self.empty, QUIET));
        }
    }

    /// Returns the columns that fit, by index, with their widths.
    fn widths(&self, rows: &[Row], width: u16) -> Vec<(usize, u16)> {
        let natural = |(index, column): (usize, &Column)| {
            let cells = rows.iter().filter_map(|row| row.cells.get(index));
            let widest = cells.map(|cell| Span::raw(&cell.text).width()).max().unwrap_or_default();
            // One more than the name, for the arrow that shows the order.
            let name = column.name.len() + 1;
            let natural = u16::try_from(widest.max(name)).unwrap_or(u16::MAX).max(column.width);
            // Limit long keys, so that there is space for the values.
            let limit = if column.is_name && column.rank > 0 { column.width.max(width / 4) } else { width / 2 };
            (index, if column.is_number || index + 1 == self.columns.len() { natural } else { natural.min(limit) })
        };
        let mut widths: Vec<(usize, u16)> = self.columns.iter().enumerate().map(natural).collect();
        let last = self.columns.len().saturating_sub(1);
        // An optional column is omitted rather than cut.
        let rest_min = match self.columns.last() {
            Some(column) if column.rank == 0 => column.width.max(REST_MIN),
            _ => u16::MAX,
        };
        let needed = |widths: &[(usize, u16)]| {
            let of_column = |(index, width): &(usize, u16)| {
                u32::from(if *index == last { (*width).min(rest_min) } else { *width }) + u32::from(GAP)
            };
            widths.iter().map(of_column).sum::<u32>().saturating_sub(GAP.into())
        };
        while needed(&widths) > u32::from(width) {
            let rank = |index: usize| self.columns.get(index).map_or(0, |column| column.rank);
            let Some(least) = widths.iter().map(|(index, _)| *index).max_by_key(|index| rank(*index)) else { break };
            if rank(least) == 0 {
                break;
            }
            widths.retain(|(index, _)| *index != least);
        }
        let before: u16 = widths.iter().filter(|(index, _)| *index != last).map(|(_, width)| width + GAP).sum();
        if let Some((_, rest)) = widths.iter_mut().find(|(index, _)| *index == last) {
            *rest = (*rest).min(width.saturating_sub(before));
        }
        widths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[
        Column::text("NAME", 6, 0),
        Column::number("READS", 8, 1),
        Column::number("CPU", 6, 2),
        Column::text("NOTE", 4, 0),
    ];

    fn table(names: &[&str]) -> Table {
        let row = |(number, name): (usize, &&str)| {
            let number = Cell::number(number.to_string(), number as f64);
            Row::new(
                name.as_bytes().to_vec(),
                vec![Cell::text(*name), number.clone(), number, Cell::text("a long note")],
            )
        };
        Table { columns: COLUMNS, rows: names.iter().enumerate().map(row).collect(), empty: String::new() }
    }

    fn selected(state: &TableState, table: &Table) -> String {
        String::from_utf8(state.row(&table.rows).unwrap().id.to_vec()).unwrap()
    }

    #[test]
    fn less_important_columns_are_omitted_first() {
        let table = table(&["a"]);
        let fits = |width| table.widths(&table.rows, width);
        assert_eq!(fits(60), [(0, 6), (1, 8), (2, 6), (3, 11)]);
        assert_eq!(fits(36), [(0, 6), (1, 8), (2, 6), (3, 10)], "the last one is cut first");
        assert_eq!(fits(30), [(0, 6), (1, 8), (3, 11)]);
        assert_eq!(fits(20), [(0, 6), (3, 11)]);
        assert_eq!(fits(5), [(0, 2), (3, 1)]);
    }

    #[test]
    fn the_last_column_keeps_its_minimum_and_an_optional_one_is_never_cut() {
        const CALL: &[Column] = &[Column::text("NODE", 6, 1), Column::text("CALL", 20, 0)];
        const ADDRESS: &[Column] = &[Column::text("NODE", 6, 0), Column::text("ADDRESS", 15, 1)];
        let fits = |columns| Table { columns, ..table(&[]) }.widths(&[], 22);
        assert_eq!(fits(CALL), [(1, 20)]);
        assert_eq!(fits(ADDRESS), [(0, 6)]);
    }

    #[test]
    fn a_row_stays_selected_when_rows_are_added_or_sorted() {
        let mut state = TableState::default();
        let before = table(&["a", "b", "c"]);
        state.scroll(&before.rows, 2);
        state.go(Step::Lines(1), &before.rows);
        assert_eq!(selected(&state, &before), "b");
        let mut after = table(&["0", "a", "b", "c"]);
        assert_eq!(selected(&state, &after), "b");
        state.sort_by_next(&after);
        state.reverse();
        state.sort(&mut after);
        assert_eq!(after.rows[0].id, "c");
        assert_eq!(selected(&state, &after), "b");
        assert_eq!(selected(&state, &table(&["a", "c"])), "c", "the next one if it is gone");
    }

    #[test]
    fn a_row_stays_selected_while_the_rows_are_loaded_again() {
        let (mut state, loaded) = (TableState::default(), table(&["a", "b", "c"]));
        state.go(Step::Lines(2), &loaded.rows);
        state.scroll(&[], 2);
        state.scroll(&loaded.rows, 2);
        assert_eq!((selected(&state, &loaded).as_str(), state.offset), ("c", 1));
    }

    #[test]
    fn the_end_is_followed_until_the_selection_moves_up() {
        let mut state = TableState::at_end();
        let before = table(&["a", "b"]);
        state.scroll(&before.rows, 1);
        let after = table(&["a", "b", "c"]);
        assert_eq!(selected(&state, &after), "c");
        state.go(Step::Lines(-1), &after.rows);
        assert_eq!(selected(&state, &table(&["a", "b", "c", "d"])), "b");
        state.go(Step::Last, &after.rows);
        assert_eq!(selected(&state, &table(&["a", "b", "c", "d"])), "d");
    }

    #[test]
    fn an_empty_table_has_nothing_selected() {
        let (mut state, table) = (TableState::default(), table(&[]));
        state.go(Step::Pages(1), &table.rows);
        state.scroll(&table.rows, 0);
        assert!(state.row(&table.rows).is_none());
        assert_eq!(state.position_text(0), "");
    }
}
