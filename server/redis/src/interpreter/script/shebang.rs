//! The options in a script's first line, such as `#!lua flags=no-writes`.

use crate::refusal::{Refusal, repeat};

/// These flags are about states that drey's executor is never in.
const WITHOUT_EFFECT: [&str; 4] = ["allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

pub(super) struct Shebang<'a> {
    /// Whether the script may write. None if it has no such line.
    pub writes: Option<bool>,
    /// The source from the end of that line on, so that errors have the right line numbers.
    pub body: &'a [u8],
}

impl Shebang<'_> {
    pub(super) fn of(source: &[u8]) -> Result<Shebang<'_>, Refusal> {
        let Some(rest) = source.strip_prefix(b"#!") else { return Ok(Shebang { writes: None, body: source }) };
        let (line, body) =
            rest.split_at(memchr::memchr(b'\n', rest).ok_or(Refusal::new("ERR Invalid script shebang"))?);
        let mut words = line.split(u8::is_ascii_whitespace);
        if let Some(engine) = words.next().filter(|engine| !engine.eq_ignore_ascii_case(b"lua")) {
            return Err(Refusal::error(format_args!("Could not find scripting engine '{}'", repeat(engine))));
        }
        let mut writes = true;
        for option in words.filter(|word| !word.is_empty()) {
            let unknown = || Refusal::error(format_args!("Unknown lua shebang option: {}", repeat(option)));
            for flag in option.strip_prefix(b"flags=").ok_or_else(unknown)?.split(|byte| *byte == b',') {
                if flag == b"no-writes" {
                    writes = false;
                } else if !flag.is_empty() && !WITHOUT_EFFECT.iter().any(|known| known.as_bytes() == flag) {
                    return Err(Refusal::error(format_args!("Unexpected flag in script shebang: {}", repeat(flag))));
                }
            }
        }
        Ok(Shebang { writes: Some(writes), body })
    }
}
