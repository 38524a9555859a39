//! `drey cert`: creates a certificate authority and certificates, for operators who have no
//! authority of their own.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use drey_tls::{Ca, Issued, Subject, TlsError};
use serde::Serialize;

use crate::output::Output;
use crate::{CommonArgs, Exit, Failure};

pub(crate) const EXAMPLES: &str = "\
Examples:
  drey cert ca                                Create ca.crt and ca.key
  drey cert node n1 n1.example.com 10.0.0.1   Create n1.crt and n1.key for a node
  drey cert client app                        Create app.crt and app.key for a client";

/// The commands about certificates.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a certificate authority: ca.crt and ca.key
    ///
    /// Copy ca.crt to all nodes and clients. Keep ca.key to yourself: whoever has it can act as any
    /// node or client.
    Ca(CaArgs),
    /// Create a certificate for a node: NAME.crt and NAME.key
    Node(NodeArgs),
    /// Create a certificate for a client: NAME.crt and NAME.key
    ///
    /// `drey token create NAME --certificate` decides what it may do.
    Client(ClientArgs),
}

/// Arguments of `drey cert ca`.
#[derive(Debug, Args)]
pub struct CaArgs {
    /// How long the authority is valid
    #[arg(long, value_name = "DAYS", default_value_t = 3_650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Directory of the files
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// How a certificate is issued.
#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// How long the certificate is valid
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Directory of the files, with ca.crt and ca.key
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
}

/// Arguments of `drey cert node`.
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Name of the node
    name: String,
    /// The names and IP addresses under which others connect to it [default: NAME, localhost,
    /// 127.0.0.1 and ::1]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// How it is issued.
    #[command(flatten)]
    issue: IssueArgs,
}

/// Arguments of `drey cert client`.
#[derive(Debug, Args)]
pub struct ClientArgs {
    /// Name of the client
    name: String,
    /// How it is issued.
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Serialize)]
struct Written<'a> {
    certificate: &'a Path,
    key: &'a Path,
}

/// Runs `drey cert`.
pub fn cert(common: &CommonArgs, command: CertCommand) -> Exit {
    let created = match command {
        CertCommand::Ca(CaArgs { days, dir }) => create_ca(&dir, days),
        CertCommand::Node(NodeArgs { name, hosts, issue }) => {
            let local = || [name.as_str(), "localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
            let hosts = if hosts.is_empty() { local() } else { hosts };
            issue_for(&name, &Subject::Node { name: name.clone(), hosts }, &issue)
        }
        CertCommand::Client(ClientArgs { name, issue }) => {
            issue_for(&name, &Subject::Client { name: name.clone() }, &issue)
        }
    };
    let printed = created.and_then(|(certificate, key)| {
        let mut output = Output::stdout(common.output);
        if output.is_json() {
            output.json(&Written { certificate: &certificate, key: &key })?;
        } else {
            output.line(&format!("created {} and {}", certificate.display(), key.display()))?;
        }
        Ok(output.finish()?)
    });
    match printed {
        Ok(()) => Exit::Success,
        Err(failure) => {
            failure.report();
            failure.exit
        }
    }
}

fn create_ca(dir: &Path, days: u32) -> Result<(PathBuf, PathBuf), Failure> {
    let (_, issued) = Ca::generate("drey CA", days).map_err(|error| failed(&error, "drey cert ca --help"))?;
    write(dir, "ca", &issued)
}

fn issue_for(
    name: &str,
    subject: &Subject,
    IssueArgs { days, dir }: &IssueArgs,
) -> Result<(PathBuf, PathBuf), Failure> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    if name.is_empty() || name.starts_with('.') || name == "ca" || !name.bytes().all(is_plain) {
        let why = "the files have this name: use letters, digits, dots and dashes, and not `ca`";
        return Err(Failure::usage(&format!("invalid name `{name}`"), why, "drey cert node n1"));
    }
    let ca = Ca::open(&dir.join("ca.crt"), &dir.join("ca.key"));
    let ca = ca.map_err(|error| failed(&error, "drey cert ca, which creates both files"))?;
    let issued = ca.issue(subject, *days).map_err(|error| failed(&error, "drey cert node --help"))?;
    write(dir, name, &issued)
}

fn failed(error: &TlsError, next: &str) -> Failure {
    Failure::new(Exit::Refused, "cannot create a certificate", error.to_string(), next)
}

/// Writes the certificate and its key. Never overwrites an existing file, which may be in use.
fn write(dir: &Path, name: &str, issued: &Issued) -> Result<(PathBuf, PathBuf), Failure> {
    let (certificate, key) = (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
    drey_node::private_files::create_dir_all(dir).map_err(|error| unwritable(dir, &error))?;
    for path in [&certificate, &key] {
        if path.exists() {
            let what = format!("{} exists already", path.display());
            return Err(Failure::new(
                Exit::Refused,
                what,
                "drey does not overwrite it",
                "--dir DIR, or remove the file",
            ));
        }
    }
    // Write the key first: a certificate without its key is useless.
    create(&key, &issued.key, 0o600).map_err(|error| unwritable(&key, &error))?;
    create(&certificate, &issued.certificate, 0o644).map_err(|error| unwritable(&certificate, &error))?;
    Ok((certificate, key))
}

fn create(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?.write_all(text.as_bytes())
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Exit::Refused, format!("cannot write {}", path.display()), error.to_string(), "--dir DIR")
}
