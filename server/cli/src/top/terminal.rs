//! Sets up the terminal for `drey top`, and restores it at the end, also after a panic or a signal.

use std::io::{self, BufWriter, IsTerminal, Stdout};
use std::thread;

use crossterm::cursor::Show;
use crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use crossterm::execute;
use crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode};
use ratatui_core::terminal::{Frame, Terminal as RatatuiTerminal};
use ratatui_crossterm::CrosstermBackend;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use tokio::sync::mpsc;

/// The most keys that wait to be handled.
const KEYS_WAITING_MAX: usize = 64;

/// The terminal in full-screen mode. Dropping this restores it.
pub(super) struct Terminal(RatatuiTerminal<CrosstermBackend<BufWriter<Stdout>>>);

impl Terminal {
    /// # Errors
    /// If stdin or stdout is not a terminal, or the terminal does not support full-screen programs.
    pub(super) fn open() -> io::Result<Terminal> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return Err(io::Error::other("stdin and stdout must be a terminal"));
        }
        if std::env::var_os("TERM").is_some_and(|term| term == "dumb") {
            return Err(io::Error::other("this terminal cannot move its cursor (TERM=dumb)"));
        }
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        enable_raw_mode()?;
        let opened = execute!(io::stdout(), EnterAlternateScreen)
            .and_then(|()| RatatuiTerminal::new(CrosstermBackend::new(BufWriter::new(io::stdout()))));
        let mut terminal = Terminal(opened.inspect_err(|_| restore())?);
        terminal.clear()?;
        Ok(terminal)
    }

    /// Draws the changes.
    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        self.0.draw(draw).map(drop)
    }

    /// Clears the screen, so that the next `draw` draws everything.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        // `Terminal::clear` would ask for the cursor's position, whose answer the thread for keys takes.
        let size = self.0.size()?;
        self.0.resize(size.into())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Restores the terminal. Errors are ignored, because there is no terminal left to report them on.
fn restore() {
    drop(execute!(io::stdout(), LeaveAlternateScreen, Show));
    drop(disable_raw_mode());
}

/// An input from the user.
#[derive(Debug)]
pub(super) enum Input {
    Key(KeyEvent),
    /// The size of the terminal has changed.
    Resized,
    /// A signal ends the program, or the terminal was closed.
    End,
}

/// Starts the threads that receive keys and signals.
pub(super) fn listen() -> io::Result<mpsc::Receiver<Input>> {
    let (sender, inputs) = mpsc::channel(KEYS_WAITING_MAX);
    let mut signals = Signals::new(drey_process::unless_ignored([SIGHUP, SIGINT, SIGQUIT, SIGTERM]))?;
    let interrupts = sender.clone();
    let on_signal = move || {
        if signals.forever().next().is_some() {
            drop(interrupts.blocking_send(Input::End));
        }
    };
    thread::Builder::new().name("drey-signals".to_owned()).spawn(on_signal)?;
    let on_key = move || {
        loop {
            let input = match event::read() {
                Ok(Event::Key(key)) if key.kind != KeyEventKind::Release => Input::Key(key),
                Ok(Event::Resize(..)) => Input::Resized,
                Ok(_) => continue,
                Err(_) => Input::End,
            };
            let is_end = matches!(input, Input::End);
            if sender.blocking_send(input).is_err() || is_end {
                return;
            }
        }
    };
    thread::Builder::new().name("drey-keys".to_owned()).spawn(on_key)?;
    Ok(inputs)
}
