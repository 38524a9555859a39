//! Tells an optimized program its commit, and chooses how the program is linked.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    // Where the linker looks for libraries first: see deploy/dist.
    println!("cargo::rerun-if-env-changed=DREY_LINK_FIRST");
    if let Ok(directory) = env::var("DREY_LINK_FIRST") {
        println!("cargo::rustc-link-arg-bins=-L{directory}");
    }
    // Unoptimized code has some 300,000 pointers that the loader would relocate at each start of the program, and the
    // tests start it thousands of times.
    if is_set_to("PROFILE", "debug")
        && is_set_to("CARGO_CFG_TARGET_OS", "linux")
        && is_set_to("CARGO_CFG_TARGET_ENV", "gnu")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    // A build without the repository, such as that of the image, can name its commit in this variable.
    println!("cargo::rerun-if-env-changed=DREY_COMMIT");
    let commit = env::var("DREY_COMMIT").ok().or_else(checked_out_commit);
    println!("cargo::rustc-env=DREY_COMMIT={}", commit.unwrap_or_default());
}

fn is_set_to(variable: &str, value: &str) -> bool {
    env::var(variable).is_ok_and(|found| found == value)
}

/// A debug build names no commit, because each commit would then compile the program and its tests again.
fn checked_out_commit() -> Option<String> {
    // Sources that were copied into another project's repository must not take that project's commit.
    if !is_set_to("PROFILE", "release") || !Path::new("../.git").exists() {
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
