//! Reads single keys from the terminal as they are pressed, without Enter.

use std::io::{self, IsTerminal, Read};
use std::sync::mpsc::Sender;
use std::thread;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::SIGCONT;
use signal_hook::iterator::Signals;

/// The terminal in single-key mode. Dropping this restores the previous mode.
#[derive(Debug)]
pub(super) struct Keys {
    before: Termios,
}

impl Keys {
    /// Sends each pressed key to `events` from now on. Returns none if stdin or stdout is not a
    /// terminal.
    pub(super) fn listen<T: From<u8> + Send + 'static>(events: Sender<T>) -> Option<Keys> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return None;
        }
        let before = tcgetattr(io::stdin()).ok()?;
        let mut single = before.clone();
        // ISIG stays set, so Ctrl-C is still an interrupt.
        single.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &single).ok()?;
        // After Ctrl-Z, the shell restores its own terminal mode. Set ours again when the program
        // continues.
        let mut continued = Signals::new([SIGCONT]).ok()?;
        thread::spawn(move || {
            for _ in continued.forever() {
                let _ = tcsetattr(io::stdin(), OptionalActions::Now, &single);
            }
        });
        thread::spawn(move || {
            let mut keys = [0; 16];
            while let Ok(count @ 1..) = io::stdin().read(&mut keys) {
                if keys[..count].iter().any(|key| events.send(T::from(*key)).is_err()) {
                    return;
                }
            }
        });
        Some(Keys { before })
    }
}

impl Drop for Keys {
    fn drop(&mut self) {
        // The terminal may be closed. Then there is nothing to restore.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}
