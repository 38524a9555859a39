//! Tests `drey check` and `drey log dump` on the files of a stopped node, intact and damaged, with
//! each engine.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::processes::Cluster;

fn drey(data: &Path, command: &str) -> Output {
    let words = command.split(' ');
    Command::new(env!("CARGO_BIN_EXE_drey")).args(words).arg("--data-dir").arg(data).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns the damaged parts of a node, and what `drey check` reports about them.
fn damaged(data: &Path) -> Vec<(String, String)> {
    let output = drey(data, "check --output json");
    let printed = text(&output.stdout);
    assert!(!text(&output.stderr).contains("panicked at"), "{}", text(&output.stderr));
    let parts = printed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let damaged: Vec<_> = parts
        .filter(|part| part["whole"] == false)
        .map(|part| (part["part"].as_str().unwrap().to_owned(), part["found"].as_str().unwrap().to_owned()))
        .collect();
    let code = if damaged.is_empty() { 0 } else { 5 };
    assert_eq!(output.status.code(), Some(code), "{printed}{}", text(&output.stderr));
    damaged
}

/// Runs `then` with these bytes in the file, and restores the file.
fn with(file: &Path, at: usize, bytes: &[u8], then: impl FnOnce()) {
    let whole = fs::read(file).unwrap();
    let mut changed = whole.clone();
    changed[at..at + bytes.len()].copy_from_slice(bytes);
    fs::write(file, changed).unwrap();
    then();
    fs::write(file, whole).unwrap();
}

fn stopped_with(engine: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::start_single_with(&["--engine", engine, "--shards", "1", "--groups", "1"]);
    for number in 0..20 {
        cluster.command(0, &["set", &format!("key-{number}"), &"value".repeat(100)]);
    }
    let data = cluster.data_dir(0);
    let running = drey(&data, "check");
    assert_eq!(running.status.code(), Some(5));
    for words in ["in use by process", "drey cluster --check"] {
        assert!(text(&running.stderr).contains(words), "{}", text(&running.stderr));
    }
    cluster.kill(0);
    (cluster, data)
}

#[test]
fn intact_files_pass_the_check_and_the_log_can_be_dumped() {
    for engine in ["lsm", "btree", "memory"] {
        let (_cluster, data) = stopped_with(engine);
        assert_eq!(damaged(&data), [], "{engine}");
        let all = text(&drey(&data, "log dump").stdout);
        assert!(all.contains("put default/key-7: 500 bytes"), "{all}");
        assert!(all.contains("batch 1: "), "{all}");
        let system = text(&drey(&data, "log dump --group 0").stdout);
        assert!(!system.contains("key-7") && system.contains("group 0: "), "{system}");
        let (written, next) = ("00000001-0000-0000000000000000.log", "00000001-0000-0000000000000001.log");
        let one = |segment: &str| text(&drey(&data, &format!("log dump {segment}")).stdout);
        assert_eq!(one(written) + &one(next), all, "the log has two segments");
        assert_eq!(drey(&data, "log dump nothing.log").status.code(), Some(1));
    }
    let unused = tempfile::tempdir().unwrap();
    for command in ["check", "log dump"] {
        let output = drey(unused.path(), command);
        assert_eq!(output.status.code(), Some(5));
        assert!(text(&output.stderr).contains("is not the data directory of a node"), "{}", text(&output.stderr));
    }
}

#[test]
fn damaged_files_are_named() {
    for engine in ["lsm", "btree"] {
        let (_cluster, data) = stopped_with(engine);
        let name = "00000001-0000-0000000000000000.log";
        // Damages records of a batch that a later batch attests.
        with(&data.join("log").join(name), 3 * 4096 + 100, b"damage", || {
            let found = damaged(&data);
            assert_eq!(found.len(), 1, "{engine}: {found:?}");
            assert!(found[0].0 == "log" && found[0].1.contains(name) && found[0].1.contains("byte 12288"), "{found:?}");
            let dumped = text(&drey(&data, "log dump").stdout);
            assert!(dumped.contains("\n     12288  its records are damaged"), "{dumped}");
        });
        fs::write(data.join("peers.json"), "?").unwrap();
        assert_eq!(damaged(&data)[0].0, "peers");
        fs::remove_file(data.join("peers.json")).unwrap();
        assert_eq!(damaged(&data), [], "{engine}");
        // Without its store, the node is intact, because the log contains all entries.
        fs::rename(data.join("store"), data.join("aside")).unwrap();
        assert_eq!(damaged(&data), [], "{engine}");
        assert!(!data.join("store").exists(), "the check creates no files");
    }
}

/// Returns a node with the engine `btree` that was stopped cleanly, so that its store is durable. Also returns its
/// data directory, the store's file, and the offset of one value in each page of that file which has values. A test
/// must damage all of these pages, because some are former copies that the store no longer reads.
fn stopped_b_tree() -> (Cluster, PathBuf, PathBuf, Vec<usize>) {
    let (mut cluster, data) = stopped_with("btree");
    cluster.start_node(0);
    cluster.command(0, &["set", "last", "value"]);
    cluster.stop(0);
    let file = data.join("store").join("btree.redb");
    let bytes = fs::read(&file).unwrap();
    let find = |page: &[u8]| page.windows(10).position(|bytes| bytes == b"valuevalue");
    let pages = bytes.chunks(4096).enumerate();
    let offsets: Vec<usize> = pages.filter_map(|(number, page)| Some(number * 4096 + find(page)?)).collect();
    assert!(!offsets.is_empty());
    (cluster, data, file, offsets)
}

#[test]
fn damage_in_a_b_tree_is_found_and_nothing_is_changed() {
    let (_cluster, data, file, offsets) = stopped_b_tree();
    let before = fs::read(&file).unwrap();
    assert_eq!(damaged(&data), []);
    assert!(fs::read(&file).unwrap() == before, "the check changes no intact file");
    assert!(!data.join("store.copy").exists());
    let mut changed = before;
    offsets.into_iter().for_each(|at| changed[at] = b'd');
    fs::write(&file, &changed).unwrap();
    let found = damaged(&data);
    assert!(found.iter().any(|(part, _)| part == "store"), "{found:?}");
    assert!(fs::read(&file).unwrap() == changed, "the check changes no damaged file");
}

#[test]
fn a_node_with_a_damaged_page_fills_a_new_store_from_its_log() {
    let (mut cluster, _data, file, offsets) = stopped_b_tree();
    // Damages the offsets of the pairs in the page, after the number of pairs.
    let mut bytes = fs::read(&file).unwrap();
    for page in offsets.into_iter().map(|at| at / 4096 * 4096) {
        bytes[page + 4..page + 64].fill(0xff);
    }
    fs::write(&file, bytes).unwrap();
    cluster.start_node(0);
    let get = ["--server", cluster.address(0), "--timeout", "2s", "get", "last"].map(str::to_owned);
    let read = || Command::new(env!("CARGO_BIN_EXE_drey")).args(&get).output().unwrap();
    let until = Instant::now() + Duration::from_secs(20);
    while read().stdout != b"value" || !cluster.log(0).contains("the node fills a new one") {
        assert!(Instant::now() < until, "{}", cluster.logs());
        thread::sleep(Duration::from_millis(50));
    }
    assert!(cluster.log(0).contains("btree.redb"), "{}", cluster.logs());
}

/// Returns a node that was stopped cleanly, so that its store has tables.
fn stopped_cleanly(engine: &str) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::start_single_with(&["--engine", engine, "--shards", "1", "--groups", "1"]);
    cluster.command(0, &["set", "k", "v"]);
    cluster.stop(0);
    let data = cluster.data_dir(0);
    (cluster, data)
}

/// Returns all files and directories below a directory.
fn below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| below(&path).into_iter().chain([path])).collect()
}

#[test]
fn files_of_other_programs_are_ignored_and_leftovers_are_deleted() {
    const STRAYS: [&str; 5] = [".DS_Store", "drey.log", "notes.new", "a.spare", "backup.jnl"];
    for engine in ["lsm", "btree"] {
        let (mut cluster, data) = stopped_cleanly(engine);
        for directory in below(&data).iter().filter(|path| path.is_dir()).chain([&data]) {
            STRAYS.iter().for_each(|name| fs::write(directory.join(name), "stray").unwrap());
            fs::create_dir(directory.join("lost+found")).unwrap();
        }
        let strays = || below(&data).iter().filter(|path| fs::read(path).is_ok_and(|bytes| bytes == b"stray")).count();
        let before = strays();
        assert_eq!(damaged(&data), [], "{engine}");
        fs::create_dir_all(data.join("store.copy/keyspaces")).unwrap();
        cluster.start_node(0);
        cluster.command(0, &["set", "other", "v"]);
        assert!(!cluster.log(0).contains("damaged") && !data.join("store.copy").exists(), "{}", cluster.logs());
        assert_eq!(strays(), before, "{engine}");
    }
}

#[test]
fn a_flipped_bit_in_the_list_of_tables_is_found_and_its_data_is_recovered() {
    let (_cluster, data) = stopped_cleanly("lsm");
    let tree = data.join("store/keyspaces/1");
    let current = fs::read(tree.join("current")).unwrap();
    let list = tree.join(format!("v{}", u64::from_le_bytes(*current.first_chunk().unwrap())));
    // The log would have the data as well.
    fs::remove_dir_all(data.join("log")).unwrap();
    for (file, at) in [(list, 40), (tree.join("current"), 0), (tree.join("current"), 12)] {
        with(&file, at, &[fs::read(&file).unwrap()[at] ^ 0x10], || {
            let found = damaged(&data);
            let is_named = |(part, why): &(String, String)| part == "store" && why.contains(tree.to_str().unwrap());
            assert!(found.iter().any(is_named), "{found:?}");
            let saved = data.join("saved.jsonl");
            drey(&data, &format!("recover --save {}", saved.display()));
            assert!(fs::read_to_string(&saved).unwrap().contains(r#""key":"k","value":"v""#), "{file:?}");
            fs::remove_file(saved).unwrap();
        });
    }
}

#[test]
fn a_file_without_access_is_named_with_its_remedy_and_is_no_damage() {
    use std::os::unix::fs::{PermissionsExt, chown};
    use std::os::unix::process::CommandExt;
    const NOBODY: u32 = 65_534;
    let is_root = rustix::process::geteuid().is_root();
    for engine in ["lsm", "btree"] {
        let (cluster, data) = stopped_cleanly(engine);
        // Root has access to everything, so the commands run as another user, who must reach them.
        let program = data.with_file_name("drey");
        fs::hard_link(env!("CARGO_BIN_EXE_drey"), &program)
            .or_else(|_| fs::copy(env!("CARGO_BIN_EXE_drey"), &program).map(drop))
            .unwrap();
        if is_root {
            let paths = below(&data).into_iter().chain([data.clone(), data.parent().unwrap().to_owned()]);
            paths.for_each(|path| chown(path, Some(NOBODY), None).unwrap());
        }
        let run = |arguments: &[&str]| {
            let mut command = Command::new(&program);
            if is_root {
                command.uid(NOBODY);
            }
            command.args(arguments).arg("--data-dir").arg(&data).output().unwrap()
        };
        let names = ["btree.redb", "version", "current", "0.jnl", "tables", "identity.json", "owner.json", "log"];
        let is_chosen = |path: &PathBuf| {
            names.iter().any(|name| path.ends_with(name))
                || path.parent().unwrap().ends_with("tables")
                || path.extension().is_some_and(|extension| extension == "log")
        };
        for path in below(&data).into_iter().filter(is_chosen) {
            let access = fs::metadata(&path).unwrap().permissions();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o000)).unwrap();
            for arguments in [&["check"][..], &["start", "--listen", cluster.address(0)]] {
                let output = run(arguments);
                let told = text(&output.stdout) + &text(&output.stderr);
                assert_eq!(output.status.code(), Some(5), "{path:?}: {told}");
                assert!(told.contains(path.to_str().unwrap()) && told.contains("chown"), "{path:?}: {told}");
                assert!(!told.to_lowercase().contains("damaged"), "{path:?}: {told}");
            }
            fs::set_permissions(&path, access).unwrap();
        }
        assert!(run(&["check"]).status.success() && !data.join("store.damaged").exists());
    }
}
