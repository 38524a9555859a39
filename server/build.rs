//! Tells an optimized program its commit, and lets the packaging choose the libraries that it is linked against.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    // Where the linker looks for libraries first: see deploy/dist.
    println!("cargo::rerun-if-env-changed=DREY_LINK_FIRST");
    if let Ok(directory) = env::var("DREY_LINK_FIRST") {
        println!("cargo::rustc-link-arg-bins=-L{directory}");
    }
    // A build without the repository, such as that of the image, can name its commit in this variable.
    println!("cargo::rerun-if-env-changed=DREY_COMMIT");
    let commit = env::var("DREY_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo::rustc-env=DREY_COMMIT={}", commit.unwrap_or_default());
}

/// A debug build names no commit, because each commit would then compile the program and its tests again.
fn checked_out_commit() -> Option<String> {
    // Sources that were copied into another project's repository must not take that project's commit.
    if env::var("PROFILE").ok()? != "release" || !Path::new("../.git").exists() {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
