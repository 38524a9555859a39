//! The first line of a script, such as `#!lua flags=no-writes`, or of a library, such as `#!lua name=jobs`.

use crate::refusal::{Refusal, repeat};

/// These flags are about states that drey's executor is never in.
const WITHOUT_EFFECT: [&str; 4] = ["allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"];

/// Patterns are compared with these names.
const LIBRARY_NAME_BYTES_MAX: usize = 256;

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

pub(super) struct LibraryHeader<'a> {
    pub name: &'a [u8],
    /// See [`Shebang::body`].
    pub body: &'a [u8],
}

impl LibraryHeader<'_> {
    pub(super) fn of(code: &[u8]) -> Result<LibraryHeader<'_>, Refusal> {
        let rest = code.strip_prefix(b"#!").ok_or(Refusal::new("ERR Missing library metadata"))?;
        let (line, body) =
            rest.split_at(memchr::memchr(b'\n', rest).ok_or(Refusal::new("ERR Invalid library metadata"))?);
        let (mut words, mut name) = (line.split(u8::is_ascii_whitespace), None);
        let engine = words.next().unwrap_or_default();
        for option in words.filter(|word| !word.is_empty()) {
            let invalid = || Refusal::error(format_args!("Invalid metadata value given: {}", repeat(option)));
            let named = option.split_at_checked(5).filter(|(start, _)| start.eq_ignore_ascii_case(b"name="));
            if name.replace(named.ok_or_else(invalid)?.1).is_some() {
                return Err(Refusal::new("ERR Invalid metadata value, name argument was given multiple times"));
            }
        }
        let name = name.ok_or(Refusal::new("ERR Library name was not given"))?;
        let name = name.strip_prefix(b"\"").and_then(|name| name.strip_suffix(b"\"")).unwrap_or(name);
        if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
            return Err(Refusal::new(
                "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one \
                 character long",
            ));
        }
        if name.len() > LIBRARY_NAME_BYTES_MAX {
            return Err(Refusal::limit(format_args!("the name of a library can have {LIBRARY_NAME_BYTES_MAX} bytes")));
        }
        match engine.eq_ignore_ascii_case(b"lua") {
            true => Ok(LibraryHeader { name, body }),
            false => Err(Refusal::error(format_args!("Engine '{}' not found", repeat(engine)))),
        }
    }
}
