//! Reads lines up to a limit. The input may be huge or endless.

use std::io::{self, BufRead, ErrorKind};

/// Reads a line, including its end. It is empty at the end of the input.
pub fn read_line(input: impl BufRead, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    input.take(bytes_max as u64 + 1).read_until(b'\n', &mut line)?;
    if line.len() > bytes_max {
        return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it has more than {bytes_max} bytes")));
    }
    Ok(line)
}
