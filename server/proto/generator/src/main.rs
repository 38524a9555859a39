//! Generates the Rust code of all `.proto` files: `just generate`.
//!
//! The code is checked in, so that a build needs neither `protoc` nor the time to compile protox
//! and prost-build. With `--check`, this program changes nothing, and fails if a file is outdated.

mod client;
mod etcd;
mod server;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs, io};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Writes generated files into a directory.
type Generator = fn(&Path) -> Result<()>;

/// Each directory has only the files of its generator.
const OUTPUTS: [(&str, Generator); 3] = [
    ("io/client/src/generated", client::generate),
    ("server/etcd/api/src/generated", etcd::generate),
    ("server/grpc/src/generated", server::generate),
];

fn main() -> ExitCode {
    let result = match env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => run(replace),
        [option] if option == "--check" => run(check),
        _ => Err("the only option is --check".into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The contents of the files in a directory, by name.
type Files = BTreeMap<OsString, Vec<u8>>;

fn run(handle: fn(&Path, Files) -> Result<()>) -> Result<()> {
    env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))?;
    for (directory, generate) in OUTPUTS {
        let scratch = tempfile::tempdir()?;
        generate(scratch.path())?;
        handle(Path::new(directory), read_files(scratch.path())?)?;
    }
    Ok(())
}

fn check(directory: &Path, generated: Files) -> Result<()> {
    if read_files(directory)? != generated {
        return Err(format!("{} is outdated: run `just generate`", directory.display()).into());
    }
    Ok(())
}

/// Leaves a directory alone if it is current, so that cargo does not compile its crate again.
fn replace(directory: &Path, generated: Files) -> Result<()> {
    fs::create_dir_all(directory)?;
    let existing = read_files(directory)?;
    if existing != generated {
        for name in existing.keys() {
            fs::remove_file(directory.join(name))?;
        }
        for (name, contents) in generated {
            fs::write(directory.join(name), contents)?;
        }
    }
    Ok(())
}

fn read_files(directory: &Path) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        files.insert(entry.file_name(), fs::read(entry.path())?);
    }
    Ok(files)
}
