//! The options of `drey import` and `drey compare`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use drey_rows::{Encoding, Format, Options};
use drey_tls::{CertificateFiles, Credentials, ForeignTls, OptionNames};

use crate::Failure;
use crate::output::shell_word;

const TLS_OPTIONS: OptionNames =
    OptionNames { ca: "--source-ca", server_name: "--source-server-name", fingerprint: "--source-fingerprint" };

const FOLLOWING: &str = "From a running Redis or etcd";
const UNRECOGNIZED: &str = "If drey does not recognize the file";

/// Arguments of `drey import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// Read the source, say what would not arrive or not work, and write nothing
    #[arg(long, conflicts_with_all = ["resume", "finish"])]
    pub(super) dry_run: bool,
    /// Continue where an interrupted import of this file stopped
    ///
    /// drey notes its progress in FILE.progress every second, and removes that file at the end.
    /// Without such a file, the import starts at the beginning.
    #[arg(long)]
    pub(super) resume: bool,
    /// Succeed although keys, or their expiry or flags, are left out
    ///
    /// Such are the keys of Redis's modules, those that a token of Consul may not read, and the leases
    /// in an export of etcdctl. With --once, it also cuts over from an etcd that is still in use.
    #[arg(long)]
    pub(super) accept_losses: bool,
    /// Copy Redis as its replica, and follow it until Ctrl-C; etcd is always followed
    #[arg(long, help_heading = FOLLOWING)]
    pub(super) follow: bool,
    /// Switch as soon as the copy has caught up and the source is quiet, instead of waiting for Ctrl-C
    #[arg(long, help_heading = FOLLOWING)]
    pub(super) once: bool,
    /// Switch with what an interrupted import has copied, if the source is gone
    #[arg(long, conflicts_with = "once", help_heading = FOLLOWING)]
    pub(super) finish: bool,
    /// End the import into the bucket that is named in place of the source; its keys stay
    #[arg(long, conflicts_with_all = ["bucket", "dry_run", "resume", "follow", "once", "finish"], help_heading = FOLLOWING)]
    pub(super) abort: bool,
    /// Copy the users and roles instead of the keys; it also reads an ACL file of Redis
    #[arg(long, conflicts_with_all = ["dry_run", "resume", "follow", "once", "finish", "abort"], help_heading = FOLLOWING)]
    pub(super) users: bool,
    /// With --users, make the bucket their home; for users of Redis, it becomes database 0
    #[arg(long, requires_all = ["users", "bucket"], help_heading = FOLLOWING)]
    pub(super) as_home: bool,
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

/// The bucket and the source of an import or a comparison.
#[derive(Clone, Debug, Args)]
pub struct SourceArgs {
    /// The bucket [default: default; etcd for etcd:// and a snapshot; consul for consul://; for Redis, that of each database]
    pub(super) bucket: Option<String>,
    /// File to read, or directory of etcd; - means stdin, redis://HOST a running Redis or Valkey, etcd://HOST an etcd, and consul://HOST a Consul
    pub(super) file: PathBuf,
    /// Take only this database of Redis [default: all; with a bucket, 0]
    #[arg(long, value_name = "NUMBER")]
    pub(super) database: Option<u32>,
    /// File with the CA or the self-signed certificate of a source with TLS [default: those of this system]
    #[arg(long, value_name = "FILE")]
    source_ca: Option<PathBuf>,
    /// Name that the source's certificate must have [default: its host]
    #[arg(long, value_name = "NAME")]
    pub(super) source_server_name: Option<String>,
    /// Accept only the certificates with these SHA-256 fingerprints, whatever their issuers, names and times are
    #[arg(long, value_name = "HEX[,HEX]")]
    pub(super) source_fingerprint: Option<String>,
    /// File with a client certificate for that source
    #[arg(long, value_name = "FILE", requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// File with the private key of --source-cert
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
    /// Format of the file
    #[arg(long, value_enum, ignore_case = true, help_heading = UNRECOGNIZED)]
    format: Option<FormatName>,
    /// Character between the cells of a table, or `tab`
    #[arg(long, value_name = "CHARACTER", value_parser = parse_delimiter, help_heading = UNRECOGNIZED)]
    delimiter: Option<u8>,
    /// Encoding of the text, such as windows-1252; `bytes` converts nothing [default: UTF-8, or as a byte order mark says]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding, help_heading = UNRECOGNIZED)]
    encoding: Option<Encoding>,
    /// Column or field with the keys; in a table without a header, its number [default: key]
    #[arg(long, value_name = "NAME", help_heading = UNRECOGNIZED)]
    key_column: Option<String>,
    /// Column or field with the values [default: value]
    #[arg(long, value_name = "NAME", help_heading = UNRECOGNIZED)]
    value_column: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatName {
    /// Any of the next four
    Json,
    /// JSON objects with a key and a value, as lines or in an array
    #[value(aliases = ["jsonl", "ndjson"])]
    Rows,
    /// One JSON object, whose names are the keys
    Object,
    /// The output of `consul kv export`
    Consul,
    /// The output of `etcdctl get --write-out json`
    Etcd,
    /// A table
    #[value(alias = "tsv")]
    Csv,
    /// Lines of NAME=value
    Env,
}

impl From<FormatName> for Format {
    fn from(name: FormatName) -> Format {
        match name {
            FormatName::Json => Format::Json,
            FormatName::Rows => Format::Rows,
            FormatName::Object => Format::Object,
            FormatName::Consul => Format::Consul,
            FormatName::Etcd => Format::Etcd,
            FormatName::Csv => Format::Csv,
            FormatName::Env => Format::Env,
        }
    }
}

impl SourceArgs {
    pub(super) fn has_tls_options(&self) -> bool {
        self.source_ca.is_some()
            || self.source_cert.is_some()
            || self.source_server_name.is_some()
            || self.source_fingerprint.is_some()
    }

    pub(super) fn source_credentials(&self) -> Result<Credentials, Failure> {
        let files = CertificateFiles {
            ca: self.source_ca.clone(),
            certificate: self.source_cert.clone(),
            key: self.source_key.clone(),
        };
        let tls = ForeignTls {
            files,
            server_name: self.source_server_name.clone(),
            fingerprints: self.source_fingerprint.clone(),
            options: TLS_OPTIONS,
        };
        tls.credentials().map_err(|error| Failure::usage("cannot use TLS", &error.to_string(), "drey import --help"))
    }

    pub(super) fn options(&self) -> Options {
        let name = self.file.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let extension = name.trim_end_matches(".gz").rsplit_once('.').map(|(_, extension)| extension);
        let mut options = Options::default();
        options.named_format = extension.and_then(|it| FormatName::from_str(it, false).ok()).map(Format::from);
        options.format = self.format.map(Format::from);
        (options.delimiter, options.encoding) = (self.delimiter, self.encoding);
        (options.key_column, options.value_column) = (self.key_column.clone(), self.value_column.clone());
        options
    }

    /// Returns the options about the file as they can be typed, except for those in `replaced`.
    pub(super) fn typed_options(&self, replaced: &str) -> String {
        let options = [
            ("--format", self.format.and_then(|format| format.to_possible_value()).map(|it| it.get_name().to_owned())),
            ("--delimiter", self.delimiter.map(|byte| char::from(byte).to_string().replace('\t', "tab"))),
            ("--encoding", self.encoding.map(|encoding| encoding.name().to_owned())),
            ("--key-column", self.key_column.clone()),
            ("--value-column", self.value_column.clone()),
        ];
        let kept = options.into_iter().filter(|(option, _)| !replaced.contains(option));
        kept.filter_map(|(option, value)| Some(format!(" {option} {}", shell_word(value?.as_bytes(), "NAME"))))
            .collect()
    }

    /// Returns these arguments with further options.
    pub(super) fn typed_with(&self, further: &str) -> String {
        let bucket = self.bucket.as_ref().map(|name| shell_word(name.as_bytes(), "BUCKET") + " ").unwrap_or_default();
        let file = shell_word(self.file.as_os_str().as_encoded_bytes(), "FILE");
        format!("{bucket}{file}{} {further}", self.typed_options(further))
    }
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("write `tab`, or one character of ASCII other than a quote, such as ';'"),
    }
}

fn parse_encoding(name: &str) -> Result<Encoding, &'static str> {
    Encoding::named(name).ok_or("write a name such as utf-8, utf-16, windows-1252, macintosh or shift_jis, or `bytes`")
}
