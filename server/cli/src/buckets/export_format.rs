//! The formats that `drey export` writes.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use clap::ValueEnum;
use drey_client::proto::{Entry, ScanChunk};
use drey_rdb::Dialect;
use drey_service::collections::part_of;
use drey_service::json::JsonBytes;
use serde::Serialize;

use crate::keys::collection::PartLine;

/// The values of `--format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatName {
    /// JSON lines, as `drey scan` prints them
    Json,
    /// Comma-separated, with the columns key, value and ttl_ms
    Csv,
    /// RDB for Redis 7.2 and Valkey, and their later versions; if fields expire, for Valkey 9
    Rdb,
    /// RDB for Redis 6 and later, without the counters of streams
    #[value(name = "rdb-redis6")]
    RdbRedis6,
    /// RDB for Redis 7.4 and later
    #[value(name = "rdb-redis7.4")]
    RdbRedis74,
    /// RDB for Valkey 9
    #[value(name = "rdb-valkey9")]
    RdbValkey9,
}

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Rows(RowFormat),
    /// Without a dialect, the data decides.
    Rdb(Option<Dialect>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowFormat {
    Json,
    Csv,
}

impl Format {
    /// Without a name, the file's extension decides, ignoring `.gz`.
    pub(crate) fn of(name: Option<FormatName>, path: &Path) -> Format {
        let plain = if is_gzip(path) { path.with_extension("") } else { path.to_owned() };
        match name.or_else(|| FormatName::from_str(plain.extension()?.to_str()?, true).ok()) {
            None | Some(FormatName::Json) => Format::Rows(RowFormat::Json),
            Some(FormatName::Csv) => Format::Rows(RowFormat::Csv),
            Some(FormatName::Rdb) => Format::Rdb(None),
            Some(FormatName::RdbRedis6) => Format::Rdb(Some(Dialect::Redis6)),
            Some(FormatName::RdbRedis74) => Format::Rdb(Some(Dialect::Redis74)),
            Some(FormatName::RdbValkey9) => Format::Rdb(Some(Dialect::Valkey9)),
        }
    }
}

#[derive(Serialize)]
struct JsonLine<'a> {
    key: JsonBytes<'a>,
    value: JsonBytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
    /// With the name `flags`, a row would look like one of Consul, whose value is base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    consul_flags: Option<u64>,
}

/// The flags of those keys that have any.
pub(crate) type FlagsByKey = HashMap<Bytes, u64>;

impl RowFormat {
    /// Returns the start of a file.
    pub(crate) fn header(self) -> &'static [u8] {
        if self == RowFormat::Csv { drey_rows::csv::HEADER.as_bytes() } else { b"" }
    }

    /// Returns the lines for a chunk of a scan, in the order of their keys.
    pub(crate) fn chunk_lines(self, chunk: ScanChunk, flags: &FlagsByKey) -> io::Result<Vec<u8>> {
        let (mut entries, mut lines) = (&chunk.entries[..], Vec::new());
        for part in chunk.parts {
            let part = part_of(part).map_err(io::Error::other)?;
            let before = entries.split_off(..entries.partition_point(|entry| entry.key < part.key.as_bytes()));
            lines.extend(self.lines(before.unwrap_or_default(), flags)?);
            serde_json::to_writer(&mut lines, &PartLine::new(&part, None))?;
            lines.push(b'\n');
        }
        Ok([lines, self.lines(entries, flags)?].concat())
    }

    /// Returns the lines for these entries.
    pub(crate) fn lines(self, entries: &[Entry], flags: &FlagsByKey) -> io::Result<Vec<u8>> {
        let mut lines = Vec::new();
        for Entry { key, value, ttl_ms, .. } in entries {
            if self == RowFormat::Csv {
                drey_rows::csv::write_row(&mut lines, key, value, *ttl_ms);
            } else {
                serde_json::to_writer(
                    &mut lines,
                    &JsonLine {
                        key: JsonBytes(key),
                        value: JsonBytes(value),
                        ttl_ms: *ttl_ms,
                        consul_flags: flags.get(key).copied(),
                    },
                )?;
                lines.push(b'\n');
            }
        }
        Ok(lines)
    }
}

/// Returns whether a file is compressed, according to its name.
pub(crate) fn is_gzip(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"))
}

#[cfg(test)]
mod tests {
    use drey_rows::{Options, Row, Rows};
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};
    use proptest::{collection, option, sample};

    use super::*;

    /// Bytes from the pieces that mean something in one of the formats.
    fn bytes(pieces_min: usize) -> impl Strategy<Value = Vec<u8>> {
        let pieces = [
            "key",
            "value",
            "ttl_ms",
            "sep=",
            ",",
            ";",
            "\t",
            " ",
            "\"",
            "'",
            "\r",
            "\n",
            "#",
            "=",
            "-",
            "1",
            "@",
            "\\",
            "{",
            "}",
            "[",
            "é",
            "東",
            "\u{feff}",
            "\0",
            "\x1a",
            "null",
            "{\"base64\":",
            "\"AA==\"}",
        ];
        let piece = sample::select(pieces.to_vec()).prop_map(Vec::from);
        let piece = prop_oneof![20 => piece, 1 => any::<u8>().prop_map(|byte| vec![byte])];
        collection::vec(piece, pieces_min..5).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #![proptest_config(Config { cases: 400, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

        #[test]
        fn an_export_imports_to_the_same_rows_in_each_encoding(
            rows in collection::vec((bytes(1), bytes(0), option::of(1..1_u64 << 40)), 0..8),
        ) {
            let rows: Vec<Row> = rows.into_iter().map(|(key, value, ttl_ms)| Row { key: key.into(), value: value.into(), ttl_ms, part: None }).collect();
            let entry = |Row { key, value, ttl_ms, .. }| Entry { key, value, ttl_ms, ..Entry::default() };
            let entries: Vec<Entry> = rows.iter().cloned().map(entry).collect();
            for format in [RowFormat::Json, RowFormat::Csv] {
                let text = String::from_utf8([format.header(), &format.lines(&entries, &FlagsByKey::new())?].concat())?;
                let marked = format!("\u{feff}{text}");
                let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
                for file in [text.as_bytes(), marked.as_bytes(), &wide] {
                    let mut read = Rows::open(file, &Options::default())?;
                    let read: Result<Vec<Row>, _> = std::iter::from_fn(|| read.next_row().transpose()).collect();
                    prop_assert_eq!(read.as_ref(), Ok(&rows), "{:?}", text);
                }
            }
        }
    }

    #[test]
    fn the_file_name_determines_the_format() {
        let of = |name: &str| (Format::of(None, Path::new(name)), is_gzip(Path::new(name)));
        assert_eq!(of("users.csv"), (Format::Rows(RowFormat::Csv), false));
        assert_eq!(of("users.csv.gz"), (Format::Rows(RowFormat::Csv), true));
        assert_eq!(of("users.jsonl.gz"), (Format::Rows(RowFormat::Json), true));
        assert_eq!(of("dump.RDB"), (Format::Rdb(None), false));
        assert_eq!(of("users"), (Format::Rows(RowFormat::Json), false));
    }
}
