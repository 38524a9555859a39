//! Fuzzes the formats inside the arguments of Redis commands. The target `redis` seldom gets past their headers
//! and checksums.

#![no_main]

use crc::{CRC_64_REDIS, Crc};
use libfuzzer_sys::fuzz_target;

#[allow(dead_code, reason = "this target uses a part")]
mod node;

use node::{Choices, exchange};

const STRUCT: &[u8] = b"return {pcall(struct.size, ARGV[1]), pcall(struct.unpack, ARGV[1], ARGV[2]), \
                        pcall(struct.pack, ARGV[1], 1, ARGV[2], -2.5)}";
/// The registers of a dense HyperLogLog.
const DENSE_BYTES: usize = 12_288;

fn request(commands: &[&[&[u8]]]) -> Vec<u8> {
    let mut request = Vec::new();
    for command in commands {
        request.extend(format!("*{}\r\n", command.len()).bytes());
        for string in *command {
            request.extend([format!("${}\r\n", string.len()).as_bytes(), string, b"\r\n"].concat());
        }
    }
    request
}

fn on_sketch(encoding: u8, registers: &[u8]) -> Vec<u8> {
    let sketch = [&b"HYLL"[..], &[encoding], &[0; 10], &[0x80], registers].concat();
    request(&[&[b"SET", b"a", &sketch], &[b"PFADD", b"a", b"x"], &[b"PFCOUNT", b"a"], &[b"PFMERGE", b"b", b"a"]])
}

/// Adds the version and the checksum of a payload.
fn sealed(body: &[u8]) -> Vec<u8> {
    let rest = [body, &[14, 0]].concat();
    [&rest[..], &Crc::<u64>::new(&CRC_64_REDIS).checksum(&rest).to_le_bytes()].concat()
}

fuzz_target!(|data: &[u8]| {
    let mut input = Choices(data);
    let (format, cut, rest) = (input.byte(), input.byte(), input.0);
    let request = match format % 6 {
        0 => on_sketch(1, rest),
        1 => on_sketch(0, &rest.iter().copied().cycle().take(DENSE_BYTES).collect::<Vec<_>>()),
        2 => {
            let (format, packed) = rest.split_at(rest.len().min(cut.into()));
            request(&[&[b"EVAL", STRUCT, b"0", format, packed]])
        }
        3 => request(&[&[b"FUNCTION", b"LOAD", b"REPLACE", &[b"#!", rest].concat()], &[b"FUNCTION", b"FLUSH"]]),
        4 => request(&[&[b"RESTORE", b"a", b"0", &sealed(rest), b"REPLACE"], &[b"DUMP", b"a"]]),
        _ => request(&[&[b"FUNCTION", b"RESTORE", &sealed(&[&[245], rest].concat()), b"FLUSH"]]),
    };
    let replies = exchange(&[&request[..], b"PING\r\n"].concat());
    assert!(replies.ends_with(b"+PONG\r\n"), "{}", replies.escape_ascii());
});
