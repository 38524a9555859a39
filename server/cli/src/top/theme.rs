//! The colors of `drey top`, each with one meaning. They come from the terminal's own palette, so
//! they suit dark and light backgrounds.

use ratatui_core::style::{Color, Modifier, Style};

/// Secondary text: labels, units, hints.
pub(super) const QUIET: Style = Style::new().fg(Color::DarkGray);

/// A normal state.
pub(super) const GOOD: Style = Style::new().fg(Color::Green);

/// A state that needs attention.
pub(super) const WARNING: Style = Style::new().fg(Color::Yellow);

/// A failure.
pub(super) const BAD: Style = Style::new().fg(Color::Red);

/// A key that the user can press.
pub(super) const KEY: Style = Style::new().fg(Color::Cyan);

/// The names of columns and views.
pub(super) const TITLE: Style = Style::new().add_modifier(Modifier::BOLD);

/// The selected row. Its cells lose their own colors.
pub(super) const SELECTED: Style = Style::new().fg(Color::Reset).add_modifier(Modifier::REVERSED);
