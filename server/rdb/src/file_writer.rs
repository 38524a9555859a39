//! Writes a file.

use std::io::{self, Read, Seek, Write};

use bytes::BufMut;

use crate::format::*;
use crate::output::{put_length, put_string};
use crate::{Result, ValueWriter};

/// A file that is being written.
pub struct FileWriter<W> {
    out: Summed<W>,
    record: Vec<u8>,
}

struct Summed<W> {
    writer: W,
    checksum: Checksum,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes).inspect(|written| self.checksum.update(&bytes[..*written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl<W: Write> FileWriter<W> {
    /// Begins a file.
    pub fn new(writer: W, dialect: Dialect) -> FileWriter<W> {
        let magic = match dialect.version() {
            VALKEY_VERSION => format!("VALKEY{VALKEY_VERSION:03}"),
            version => format!("REDIS{version:04}"),
        };
        FileWriter { out: Summed { writer, checksum: CHECKSUM.digest() }, record: magic.into_bytes() }
    }

    /// Adds a library of functions.
    pub fn library(&mut self, code: &[u8]) -> Result<()> {
        self.record.put_u8(LIBRARY);
        put_string(&mut self.record, code);
        self.write_record()
    }

    /// Begins the keys of a database.
    pub fn database(&mut self, number: u64) -> Result<()> {
        self.record.put_u8(DATABASE);
        put_length(&mut self.record, number);
        self.write_record()
    }

    /// Adds a string, with the Unix time at which it expires.
    pub fn string(&mut self, key: &[u8], value: &[u8], expires_ms: Option<u64>) -> Result<()> {
        self.put_key(STRING, key, expires_ms);
        put_string(&mut self.record, value);
        self.write_record()
    }

    /// Adds a collection, unless it is empty.
    pub fn collection(
        &mut self,
        key: &[u8],
        value: ValueWriter<impl Read + Write + Seek>,
        expires_ms: Option<u64>,
    ) -> Result<()> {
        let Some(form) = value.form() else { return Ok(()) };
        self.put_key(form, key, expires_ms);
        self.write_record()?;
        value.finish(&mut self.out)
    }

    /// Ends the file, and returns its writer.
    pub fn finish(mut self) -> Result<W> {
        self.record.put_u8(END);
        self.write_record()?;
        let Summed { mut writer, checksum } = self.out;
        writer.write_all(&checksum.finalize().to_le_bytes())?;
        Ok(writer)
    }

    fn put_key(&mut self, form: u8, key: &[u8], expires_ms: Option<u64>) {
        if let Some(expires_ms) = expires_ms {
            self.record.put_u8(EXPIRY_MS);
            self.record.put_u64_le(expires_ms);
        }
        self.record.put_u8(form);
        put_string(&mut self.record, key);
    }

    fn write_record(&mut self) -> Result<()> {
        self.out.write_all(&self.record)?;
        self.record.clear();
        Ok(())
    }
}
