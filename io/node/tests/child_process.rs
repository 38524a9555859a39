//! Runs a test again in a process of its own: to count or limit what a process has, or to kill it.

use std::process::Command;

const VARIABLE: &str = "DREY_TEST_CHILD";

/// Returns the command that runs only the calling test, in a process where [`is_child`] is true.
pub(crate) fn this_test() -> Command {
    // The test harness names each thread after its test.
    let thread = std::thread::current();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "--include-ignored", "--nocapture", thread.name().unwrap()]).env(VARIABLE, "1");
    command
}

/// Returns whether [`this_test`] has started this process.
pub(crate) fn is_child() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Runs the body of the calling test in a process without other tests.
pub(crate) fn alone(body: impl FnOnce()) {
    if is_child() {
        return body();
    }
    let output = this_test().output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
}
