//! CPU time and memory of processes according to `ps`, for systems without `/proc`.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Returns the total CPU time of these processes in user and kernel mode. The resolution is a
/// second or a hundredth of a second.
pub(crate) fn processes_cpu(pids: &[u32]) -> io::Result<Duration> {
    let mut sum = Duration::ZERO;
    for time in column("time=", pids)? {
        sum += parse_time(&time).ok_or_else(|| malformed(&time))?;
    }
    Ok(sum)
}

/// Returns the total resident memory of these processes, in bytes.
pub fn processes_rss_bytes(pids: &[u32]) -> io::Result<u64> {
    let kilobytes = column("rss=", pids)?;
    kilobytes.iter().map(|size| size.parse::<u64>().map(|size| size * 1_024).map_err(|_| malformed(size))).sum()
}

/// Returns 0, because `ps` does not report the CPU time of the machine.
pub(crate) fn machine_cpu() -> io::Result<Duration> {
    Ok(Duration::ZERO)
}

/// Returns an unknown file system. A file system in memory is not detected.
pub fn file_system(_path: &Path) -> io::Result<(String, bool)> {
    Ok(("an unknown file system".to_owned(), false))
}

fn column(name: &str, pids: &[u32]) -> io::Result<Vec<String>> {
    if pids.is_empty() {
        return Ok(Vec::new());
    }
    let list: Vec<String> = pids.iter().map(u32::to_string).collect();
    let output = Command::new("ps").args(["-o", name, "-p", &list.join(",")]).output()?;
    let words: Vec<String> = String::from_utf8_lossy(&output.stdout).split_whitespace().map(str::to_owned).collect();
    match words.len() == pids.len() {
        true => Ok(words),
        false => Err(io::Error::new(io::ErrorKind::NotFound, "some of these processes do not run")),
    }
}

/// Parses `[[days-]hours:]minutes:seconds`, where the seconds may have a fraction.
fn parse_time(text: &str) -> Option<Duration> {
    let (days, rest) = text.split_once('-').unwrap_or(("0", text));
    let mut seconds = 0.0;
    for part in rest.split(':') {
        seconds = seconds * 60.0 + part.parse::<f64>().ok()?;
    }
    seconds += days.parse::<f64>().ok()? * 86_400.0;
    Duration::try_from_secs_f64(seconds).ok()
}

fn malformed(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot parse the output of `ps`: {text:?}"))
}
