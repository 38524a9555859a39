//! Parses addresses as users type them: `:9000` and `9000` are ports of this machine.

use std::convert::Infallible;

/// The host of an address that has only a port.
const HOST_DEFAULT: &str = "127.0.0.1";

/// Adds the host to an address that has only a port. Other text is returned unchanged, and fails
/// later if it cannot be resolved.
pub(crate) fn parse(text: &str) -> Result<String, Infallible> {
    let text = text.trim();
    let port = text.strip_prefix(':').unwrap_or(text);
    // `u16::parse` also accepts `+9000`.
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok();
    Ok(if is_port { format!("{HOST_DEFAULT}:{port}") } else { text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_means_this_machine() {
        for (typed, meant) in [
            (":9000", "127.0.0.1:9000"),
            ("9000", "127.0.0.1:9000"),
            ("localhost:9000", "localhost:9000"),
            ("0.0.0.0:9000", "0.0.0.0:9000"),
            ("[::1]:9000", "[::1]:9000"),
            (":70000", ":70000"),
            ("n1", "n1"),
            ("", ""),
        ] {
            assert_eq!(parse(typed).as_deref(), Ok(meant), "{typed}");
        }
    }
}
