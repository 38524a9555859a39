//! Tests `drey import` and `drey export`: exported data can be imported again, also after an
//! interruption.

use std::fmt::Write;
use std::path::Path;

use crate::support::command_line::{Home, drey};
use crate::support::fake::{Cluster, Fault};
use crate::support::ports::reserve_address;

/// Returns the entries of a bucket, without versions.
fn rows(cluster: &Cluster, bucket: &str) -> String {
    drey(cluster, &format!("export {bucket} - --timeout 60s")).done().text().to_owned()
}

#[test]
fn exported_data_can_be_imported() {
    let cluster = Cluster::of(1);
    cluster.put_all((0..2_500).map(|number| (format!("key-{number:04}"), format!("line\n{number}"))));
    drey(&cluster, "set key-x forever --ttl 36500d").done();
    let directory = tempfile::tempdir().unwrap();
    for name in ["all.jsonl", "all.csv", "all.jsonl.gz", "all.csv.gz"] {
        let file = directory.path().join(name);
        let file = file.display();
        assert_eq!(drey(&cluster, &format!("export default {file}")).done().json()["rows"], 2_501, "{name}");
        drey(&cluster, "create copy").done();
        assert_eq!(drey(&cluster, &format!("import copy {file}")).done().json()["rows"], 2_501, "{name}");
        let (copy, all) = (rows(&cluster, "copy"), rows(&cluster, "default"));
        assert!(copy.contains("\"ttl_ms\":31535999"), "the time to live is kept");
        let without_last = |rows: &str| rows.lines().take(2_500).collect::<Vec<_>>().join("\n");
        assert_eq!(without_last(&copy), without_last(&all), "{name}");
        drey(&cluster, "drop copy").done();
    }
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 4, "no other files remain");
}

#[test]
fn the_last_row_of_a_key_is_imported() {
    let cluster = Cluster::of(1);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("many.csv");
    let lines = (0..6_000).fold("key,value\n".to_owned(), |mut lines, number| {
        writeln!(lines, "key-{},{number}", number % 1_500).unwrap();
        lines
    });
    std::fs::write(&file, lines).unwrap();
    drey(&cluster, &format!("import {}", file.display())).done();
    assert_eq!(drey(&cluster, "get key-0").done().text(), "4500");
    assert_eq!(drey(&cluster, "get key-1499").done().text(), "5999");
    std::fs::write(&file, "key,value\na,b\n,c\n").unwrap();
    drey(&cluster, &format!("import {}", file.display()))
        .failed(2, &["line 3: the key is empty", "nothing was imported"]);
    drey(&cluster, "get a").failed(1, &["does not exist"]);
    drey(&cluster, &format!("import nowhere {}", file.display())).failed(1, &["drey create nowhere"]);
    drey(&cluster, "import no-such-file").failed(2, &["No such file"]);
}

#[test]
fn an_interrupted_export_continues() {
    let cluster = Cluster::of(1);
    cluster.put_all((0..7).map(|number| (format!("key-{number}"), "v".to_owned())));
    let directory = tempfile::tempdir().unwrap();
    for name in ["all.jsonl", "all.jsonl.gz", "all.csv", "all.csv.gz"] {
        let file = directory.path().join(name);
        std::fs::write(&file, "earlier").unwrap();
        let line = format!("export default {} --timeout 1s", file.display());
        cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
        drey(&cluster, &line).failed(4, &["after 2 rows", "--resume"]);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "earlier");
        // Rows that were written after the progress was saved are written again.
        let draft = file.with_added_extension("new");
        let half = std::fs::read(&draft).unwrap();
        std::fs::write(&draft, [&half[..], b"half a li"].concat()).unwrap();
        assert_eq!(drey(&cluster, &format!("{line} --resume")).done().json()["rows"], 7);
        drey(&cluster, "create copy").done();
        drey(&cluster, &format!("import copy {}", file.display())).done();
        assert_eq!(rows(&cluster, "copy"), rows(&cluster, "default"), "{name}");
        drey(&cluster, "drop copy").done();
    }
    assert_eq!(files(directory.path()), 4, "no draft and no progress is left");
}

#[test]
fn an_export_of_an_unknown_moment_begins_again() {
    let (cluster, home) = (Cluster::of(1), Home::new());
    cluster.put_all(["a", "b"].map(|key| (key.to_owned(), "v".to_owned())));
    let all = rows(&cluster, "default");
    let first = all.split_inclusive('\n').next().unwrap();
    home.write("rows", first.as_bytes());
    let progress = serde_json::json!({"bucket": "default", "rows": 1, "bytes": first.len(), "last_key": "a"});
    home.write("rows.progress", progress.to_string().as_bytes());
    home.drey(&format!("export default rows --resume --server {}", cluster.servers())).done();
    assert_eq!(std::fs::read_to_string(home.path("rows")).unwrap(), all);
}

#[test]
fn a_resumed_export_is_of_one_moment_unless_the_user_waives_that() {
    for (option, first_key) in [("", "0"), ("--consistent=false", "a")] {
        let cluster = Cluster::of(1);
        let home = Home::new();
        cluster.put_all(["a", "b", "c"].map(|key| (key.to_owned(), "v".to_owned())));
        let export = format!("export default rows --timeout 1s --server {}", cluster.servers());
        cluster.nodes[0].fail_next(Fault::HangAfterFirstChunk);
        home.drey(&export).failed(4, &["--resume"]);
        cluster.put_all(["0", "z"].map(|key| (key.to_owned(), "v".to_owned())));
        home.drey(format!("{export} --resume {option}").trim_end()).done();
        let rows = std::fs::read_to_string(home.path("rows")).unwrap();
        assert!(rows.starts_with(&format!(r#"{{"key":"{first_key}""#)) && rows.contains(r#""key":"z""#), "{rows}");
    }
}

#[test]
fn an_import_that_would_lose_an_expiry_needs_consent() {
    let cluster = Cluster::of(1);
    let home = Home::new();
    let run = |line: &str| home.drey(&format!("{line} --server {}", cluster.servers()));
    home.write("list", "key,value,expires\na,b,2031-01-01\n");
    let refused = run("import list");
    let words = ["`expires`", "nothing was imported", "--accept-losses"];
    assert!(refused.code == Some(5) && words.iter().all(|word| refused.err.contains(word)), "{refused:?}");
    assert_eq!(rows(&cluster, "default"), "");
    assert_eq!(run("import list --accept-losses").done().json()["left_out"]["count"], 1);
    assert_eq!(run("compare list").code, Some(3));
}

#[test]
fn a_failed_benchmark_keeps_the_earlier_report() {
    let home = Home::new();
    home.write("report.html", b"earlier");
    let failed = home.drey(&format!("bench --report report.html --endpoints {}", reserve_address()));
    failed.failed(4, &["cannot run the benchmark"]);
    assert_eq!(std::fs::read_to_string(home.path("report.html")).unwrap(), "earlier");
    assert!(!home.path("report.html.new").exists());
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn an_interrupted_import_continues() {
    let cluster = Cluster::of(1);
    drey(&cluster, "create small --max-bytes 256KiB").done();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("large.jsonl");
    let value = "v".repeat(100);
    // This is much more than the import sends before the bucket is known to be full.
    let line = |number| format!("{{\"key\":\"key-{number:05}\",\"value\":\"{value}\"}}\n");
    std::fs::write(&file, (0..30_000).map(line).collect::<String>()).unwrap();
    let import = format!("import small {}", file.display());
    drey(&cluster, &import).failed(5, &["quota_exceeded", "--resume"]);
    // Whenever there is space again, the import continues at its last position.
    let mut tries = 0;
    loop {
        drey(&cluster, "delete small --all").done();
        let finished = drey(&cluster, &format!("{import} --resume"));
        if finished.code == Some(0) {
            break;
        }
        tries += 1;
        assert!(finished.err.contains("quota_exceeded") && tries < 40, "{finished:?}");
    }
    let last = rows(&cluster, "small");
    assert!(last.ends_with(&line(29_999)) && !last.contains("key-00000"), "{last}");
    assert_eq!(files(directory.path()), 1);
}

fn files(directory: &Path) -> usize {
    std::fs::read_dir(directory).unwrap().count()
}

#[test]
fn an_import_says_what_it_read_and_a_dry_run_writes_nothing() {
    let (cluster, home) = (Cluster::of(1), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {}", cluster.servers()));
    home.write("list", b"Name;Color;TTL ms;Note\r\nalice;caf\xe9;600000;\r\nbob;green;;x\r\n");
    run("import list").failed(2, &["line 2", "--encoding"]);
    let run = |line: &str| {
        run(&format!("{line}{}", if line.starts_with("import") { " --encoding windows-1252" } else { "" }))
    };
    run("import list").failed(2, &["line 1", "`Name`, `Color`", "--key-column"]);
    let checked = run("import ~/list --key-column name --value-column color --dry-run --output text").done();
    let said = "checked 2 rows, and imported nothing; 1 expires\n  read: CSV with semicolons, windows-1252\n  \
                note: ignored columns: `Note`\n";
    assert_eq!((checked.text(), &*rows(&cluster, "default")), (said, ""));
    assert_eq!(run("import list --key-column name --value-column color").done().json()["expiring"], 1);
    assert_eq!(run("get alice").done().text(), "café");
}

#[test]
fn an_export_takes_no_bucket_for_a_file_and_overwrites_no_backup() {
    let (cluster, home) = (Cluster::of(1), Home::new());
    let run = |line: &str| home.drey(&format!("{line} --server {}", cluster.servers()));
    run("create fruits").done();
    run("export fruits").failed(2, &["drey export fruits fruits.jsonl", "drey export default fruits"]);
    assert!(!home.path("fruits").exists());
    for line in ["export default fruits", "export ./fruits", "export other"] {
        assert_eq!(run(line).done().json()["bucket"], "default");
    }
    home.write("kept", drey_core::archive::MAGIC);
    run("export fruits kept").failed(5, &["is a backup"]);
    assert_eq!(std::fs::read(home.path("kept")).unwrap(), drey_core::archive::MAGIC);
}
