//! A client for the Redis protocol that sends inline commands.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

/// A connection for the Redis protocol.
pub(crate) struct Redis(pub BufReader<TcpStream>);

impl Redis {
    /// Sends a line, and returns the reply. The values of an array are separated by spaces.
    pub(crate) fn request(&mut self, line: &str) -> String {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).unwrap();
        self.reply()
    }

    pub(crate) fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        match (line.as_bytes()[0], line[1..].trim_end().parse::<usize>()) {
            (b'*', Ok(count)) => (0..count).map(|_| self.reply()).collect::<Vec<_>>().join(" "),
            (b'$', Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            _ => line.trim_end().to_owned(),
        }
    }
}
