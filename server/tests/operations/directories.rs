//! Tests that an unusable data directory is an error at startup, whatever free space its file
//! system reports.

use std::process::Stdio;

use super::node::{command, wait};

#[test]
fn an_unusable_directory_is_refused_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let below = file.join("data");
    for (path, cause) in
        [("/proc/foo", ""), (file.to_str().unwrap(), "is a file"), (below.to_str().unwrap(), "is a file")]
    {
        for option in ["--data-dir", "--log-dir"] {
            let good = directory.path().join("good");
            let other = if option == "--log-dir" { "--data-dir" } else { "--log-dir" };
            let mut process = command(":")
                .args(["start", "--listen", "127.0.0.1:0", option, path, other])
                .arg(good)
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let status = wait(&mut process);
            let printed = std::io::read_to_string(process.stderr.take().unwrap()).unwrap();
            assert_eq!(status.code(), Some(5), "{option} {path}: {printed}");
            assert!(
                printed.contains(&format!("{option} {path} cannot be used")) && printed.contains(cause),
                "{printed}"
            );
            assert!(printed.contains("\n  try: drey start"), "{printed}");
        }
    }
}
