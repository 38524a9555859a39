//! Writes rows as CSV. A cell is `{"base64":"…"}` if its bytes are not text, if it begins like this
//! form itself, or if a spreadsheet would run it as a formula.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// The first line of a file.
pub const HEADER: &str = "key,value,ttl_ms\n";

pub(crate) const BASE64_START: &str = "{\"base64\":";

/// Appends the line of a row.
pub fn write_row(lines: &mut Vec<u8>, key: &[u8], value: &[u8], ttl_ms: Option<u64>) {
    for bytes in [key, value] {
        match str::from_utf8(bytes) {
            Ok(text) if !text.starts_with(BASE64_START) && !is_formula(text) => write_cell(lines, text),
            _ => write_cell(lines, &format!("{BASE64_START}\"{}\"}}", STANDARD.encode(bytes))),
        }
        lines.push(b',');
    }
    lines.extend(ttl_ms.map(|ttl_ms| ttl_ms.to_string()).unwrap_or_default().bytes().chain(*b"\n"));
}

fn write_cell(lines: &mut Vec<u8>, text: &str) {
    if text.contains([',', '"', '\r', '\n']) {
        lines.extend_from_slice(format!("\"{}\"", text.replace('"', "\"\"")).as_bytes());
    } else {
        lines.extend_from_slice(text.as_bytes());
    }
}

fn is_formula(text: &str) -> bool {
    let start = |cell: &str| cell.chars().find(|c| !c.is_whitespace() && !c.is_control());
    let is_number = || text.bytes().all(|byte| b"0123456789+-.eE".contains(&byte)) && text.parse::<f64>().is_ok();
    let begins_one = text.starts_with(['\t', '\r']) || start(text).is_some_and(|c| "=+-@＝＋－＠".contains(c));
    // Depending on its language, a spreadsheet also splits cells at semicolons or tabs.
    (begins_one && !is_number()) || text.split([';', '\t']).any(|part| start(part) == Some('='))
}
