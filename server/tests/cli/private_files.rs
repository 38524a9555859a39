//! Tests that other users cannot read what a node or a command writes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

/// Returns everything at and below a path that others than its owner have access to.
fn open_paths(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path).into_iter().flatten().flat_map(|entry| open_paths(&entry.unwrap().path()));
    below.chain((mode(path) & 0o077 != 0).then(|| path.to_owned())).collect()
}

/// Runs a command in a directory, with a umask that protects nothing.
fn run(cluster: &Cluster, directory: &Path, line: &str) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("umask 0; exec \"$0\" {line}"), env!("CARGO_BIN_EXE_drey")]).current_dir(directory);
    let output = command.env("DREY_SERVER", cluster.address(0)).env("DREY_TIMEOUT", "60s").output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn new_files_are_private_and_replaced_ones_keep_their_mode_and_their_links() {
    let (mut cluster, directory) = (Cluster::start_single(), tempfile::tempdir().unwrap());
    let at = |name: &str| directory.path().join(name);
    cluster.wait_until_settled(0, 1, TIMEOUT).await;
    fs::write(at("new.drey.new"), "left by a killed process").unwrap();
    fs::set_permissions(at("new.drey.new"), Permissions::from_mode(0o666)).unwrap();
    for line in ["set k v", "snapshot", "backup save new.drey", "export new.csv", "cert ca --dir tls", "man man"] {
        run(&cluster, directory.path(), line);
    }
    let modes = ["new.drey", "new.csv", "tls", "tls/ca.key", "tls/ca.crt", "man/drey.1"].map(|name| mode(&at(name)));
    assert_eq!(modes, [0o600, 0o600, 0o700, 0o600, 0o644, 0o666]);

    for (command, file) in [("backup save", "shared.drey"), ("export", "shared.csv")] {
        fs::write(at(file), "").unwrap();
        fs::set_permissions(at(file), Permissions::from_mode(0o640)).unwrap();
        for (target, expected) in [(file, 0o640), (&format!("missing-{file}"), 0o600)] {
            symlink(target, at("link")).unwrap();
            run(&cluster, directory.path(), &format!("{command} link"));
            assert!(at("link").is_symlink() && at(target).metadata().unwrap().len() > 0, "{command}");
            assert_eq!(mode(&at(target)), expected, "{command}");
            fs::remove_file(at("link")).unwrap();
        }
    }

    cluster.stop(0);
    let data = cluster.data_dir(0);
    run(&cluster, directory.path(), &format!("recover --data-dir {} --save saved.jsonl", data.display()));
    assert_eq!([open_paths(&data), open_paths(&at("saved.jsonl"))].concat(), [] as [PathBuf; 0]);
    let warning = "other users can read this directory";
    assert!(!cluster.log(0).contains(warning));
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    cluster.start_node(0);
    cluster.wait_until_settled(0, 1, TIMEOUT).await;
    cluster.stop(0);
    assert!(cluster.log(0).contains(warning), "{}", cluster.log(0));
    assert_eq!(mode(&data), 0o755, "the mode is the operator's choice");
}

#[tokio::test]
async fn an_embedded_node_keeps_its_files_private() {
    for engine in [drey_node::Engine::Lsm, drey_node::Engine::Btree] {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("app/data");
        let node = drey_node::Node::start(drey_node::Config { engine: Some(engine), ..drey_node::Config::new(&data) });
        let node = node.await.unwrap();
        node.bucket("default").put("k", "v").await.unwrap();
        node.snapshot(None).await.unwrap();
        node.close().await.unwrap();
        // Without ACLs, the files of the engine follow the umask.
        let store = data.join("store");
        let has_acl = rustix::fs::getxattr(&store, "system.posix_acl_default", &mut [0_u8; 64]);
        let mut open = open_paths(&directory.path().join("app"));
        open.retain(|path| has_acl != Err(rustix::io::Errno::OPNOTSUPP) || *path == store || !path.starts_with(&store));
        assert_eq!(open, [] as [PathBuf; 0], "{engine}");
    }
}

#[test]
fn a_file_with_a_secret_or_with_data_is_private_whoever_has_created_it() {
    let cluster = Cluster::start_single();
    let directory = tempfile::tempdir().unwrap();
    for line in [
        "set k v",
        "secret > secret",
        "export - > piped.jsonl",
        "backup save - > piped.drey",
        "export replaced.jsonl 3> replaced.jsonl",
        "token create root --admin > root",
        "--token-file root token rotate root > rotated",
        "--token-file root tenant create shop --max-bytes 1MiB > shop",
    ] {
        run(&cluster, directory.path(), line);
    }
    for name in ["secret", "piped.jsonl", "piped.drey", "root", "rotated", "shop"] {
        assert_eq!(mode(&directory.path().join(name)), 0o600, "{name}");
    }
    assert_eq!(mode(&directory.path().join("replaced.jsonl")), 0o660);
}

#[test]
fn a_password_in_an_address_is_neither_shown_nor_saved() {
    let home = crate::support::command_line::Home::new();
    for line in ["context save prod", "get k"] {
        let refused = home.drey(&format!("--server app:hunter2@127.0.0.1:1 {line}"));
        assert!(refused.code == Some(2) && !refused.err.contains("hunter2"), "{line}: {refused:?}");
    }
    assert!(!home.drey("context ls").text().contains("hunter2"));
}
