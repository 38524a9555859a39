//! ratatui's backend for crossterm. ratatui's own crate for this takes longer to build than the
//! rest of ratatui.

use std::io::{self, BufWriter, Stdout, Write};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::style::{
    Attribute, Color as TerminalColor, Print, SetAttribute, SetBackgroundColor, SetForegroundColor,
};
use crossterm::terminal::{Clear, ClearType as TerminalClearType, size};
use crossterm::{execute, queue};
use ratatui_core::backend::{Backend, ClearType, WindowSize};
use ratatui_core::buffer::Cell;
use ratatui_core::layout::{Position, Size};
use ratatui_core::style::{Color, Modifier};

/// The assumed size if the terminal does not report its own.
const SIZE_DEFAULT: (u16, u16) = (80, 24);

/// Writes the cells that ratatui has changed to the terminal.
pub(super) struct CrosstermBackend {
    stdout: BufWriter<Stdout>,
    has_colors: bool,
}

impl CrosstermBackend {
    /// Uses no colors if `NO_COLOR` is set: see <https://no-color.org>.
    pub(super) fn new() -> CrosstermBackend {
        let has_colors = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        CrosstermBackend { stdout: BufWriter::with_capacity(16 << 10, io::stdout()), has_colors }
    }

    fn set_style(&mut self, cell: &Cell) -> io::Result<()> {
        queue!(self.stdout, SetAttribute(Attribute::Reset))?;
        for (modifier, attribute) in [
            (Modifier::BOLD, Attribute::Bold),
            (Modifier::DIM, Attribute::Dim),
            (Modifier::REVERSED, Attribute::Reverse),
            (Modifier::UNDERLINED, Attribute::Underlined),
        ] {
            if cell.modifier.contains(modifier) {
                queue!(self.stdout, SetAttribute(attribute))?;
            }
        }
        if self.has_colors {
            if let Some(color) = color(cell.fg) {
                queue!(self.stdout, SetForegroundColor(color))?;
            }
            if let Some(color) = color(cell.bg) {
                queue!(self.stdout, SetBackgroundColor(color))?;
            }
        }
        Ok(())
    }
}

/// Converts a color to one of the terminal's palette, which the user can configure. None means the
/// default color.
fn color(color: Color) -> Option<TerminalColor> {
    let number = match color {
        Color::Black => 0,
        Color::Red => 1,
        Color::Green => 2,
        Color::Yellow => 3,
        Color::Blue => 4,
        Color::Magenta => 5,
        Color::Cyan => 6,
        Color::Gray => 7,
        Color::DarkGray => 8,
        Color::Indexed(number) => number,
        _ => return None,
    };
    Some(TerminalColor::AnsiValue(number))
}

impl Backend for CrosstermBackend {
    type Error = io::Error;

    fn draw<'a, I>(&mut self, cells: I) -> io::Result<()>
    where
        I: Iterator<Item = (u16, u16, &'a Cell)>,
    {
        let (mut next, mut style) = (None, None);
        for (x, y, cell) in cells {
            if next != Some((x, y)) {
                queue!(self.stdout, MoveTo(x, y))?;
            }
            next = Some((x.saturating_add(1), y));
            if style != Some(cell.style()) {
                self.set_style(cell)?;
                style = Some(cell.style());
            }
            queue!(self.stdout, Print(cell.symbol()))?;
        }
        queue!(self.stdout, SetAttribute(Attribute::Reset))
    }

    fn hide_cursor(&mut self) -> io::Result<()> {
        execute!(self.stdout, Hide)
    }

    fn show_cursor(&mut self) -> io::Result<()> {
        execute!(self.stdout, Show)
    }

    /// ratatui needs the position only for inline viewports, which this program does not use.
    fn get_cursor_position(&mut self) -> io::Result<Position> {
        Ok(Position::ORIGIN)
    }

    fn set_cursor_position<P: Into<Position>>(&mut self, position: P) -> io::Result<()> {
        let Position { x, y } = position.into();
        execute!(self.stdout, MoveTo(x, y))
    }

    fn clear(&mut self) -> io::Result<()> {
        self.clear_region(ClearType::All)
    }

    fn clear_region(&mut self, clear_type: ClearType) -> io::Result<()> {
        let part = match clear_type {
            ClearType::All => TerminalClearType::All,
            ClearType::AfterCursor => TerminalClearType::FromCursorDown,
            ClearType::BeforeCursor => TerminalClearType::FromCursorUp,
            ClearType::CurrentLine => TerminalClearType::CurrentLine,
            ClearType::UntilNewLine => TerminalClearType::UntilNewLine,
        };
        execute!(self.stdout, Clear(part))
    }

    fn size(&self) -> io::Result<Size> {
        let (width, height) = size().ok().filter(|(width, height)| *width > 0 && *height > 0).unwrap_or(SIZE_DEFAULT);
        Ok(Size { width, height })
    }

    fn window_size(&mut self) -> io::Result<WindowSize> {
        Ok(WindowSize { columns_rows: self.size()?, pixels: Size::ZERO })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}
