//! The version of this program, as `drey --version` and `drey version` show it.

use std::process::ExitCode;
use std::sync::OnceLock;

use drey_core::format::FORMAT;
use serde::Serialize;

use crate::context::exit_code;
use crate::output::Output;
use crate::{CommonArgs, Failure};

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Names the commit from which the program was built. An empty one means that it is not known.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

#[derive(Serialize)]
struct Build {
    version: &'static str,
    commit: Option<&'static str>,
    /// The newest data format that the program reads and writes.
    format: u16,
}

impl Build {
    fn own() -> Build {
        let commit = COMMIT.get().copied().filter(|commit| !commit.is_empty());
        Build { version: env!("CARGO_PKG_VERSION"), commit, format: FORMAT }
    }

    fn describe(&self) -> String {
        let Build { version, commit, format } = self;
        match commit {
            Some(commit) => format!("{version} (commit {commit}, data format {format})"),
            None => format!("{version} (data format {format})"),
        }
    }
}

/// Returns the text of the option `--version`.
pub(crate) fn text() -> String {
    Build::own().describe()
}

/// Runs `drey version`.
fn print(common: &CommonArgs) -> Result<(), Failure> {
    let mut output = Output::stdout(common.output);
    if output.is_json() {
        output.json(&Build::own())?;
    } else {
        output.line(&format!("drey {}", Build::own().describe()))?;
    }
    Ok(output.finish()?)
}

/// Runs `drey version`.
pub fn version(common: &CommonArgs) -> ExitCode {
    exit_code(print(common).map(|()| ExitCode::SUCCESS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_named_if_it_is_known() {
        let build = Build { version: "0.1.7", commit: Some("0123abcd"), format: 21 };
        assert_eq!(build.describe(), "0.1.7 (commit 0123abcd, data format 21)");
        assert_eq!(Build { commit: None, ..build }.describe(), "0.1.7 (data format 21)");
    }
}
