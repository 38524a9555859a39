//! Tests that commands refuse input that is endless, or that grows when it is decoded, before it
//! takes their memory.
#![cfg(target_os = "linux")]

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};

use crate::support::processes::Cluster;

/// Runs a line of the shell with 512 MiB of memory, and expects a clear error with these words.
fn assert_refused(server: &str, directory: &Path, line: &str, words: &str) {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("ulimit -d 524288; drey=$0; {line}"), env!("CARGO_BIN_EXE_drey")]);
    command.current_dir(directory).env("DREY_SERVER", server).env("DREY_TIMEOUT", "60s").stdin(Stdio::null());
    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        matches!(output.status.code(), Some(1..=9)) && error.contains(words),
        "{line}: {}: {error:.2000}",
        output.status
    );
    assert!(error.len() < 200_000, "{line}: the error has {} bytes", error.len());
}

#[tokio::test]
async fn files_and_stdin_are_measured_while_they_are_read() {
    let (cluster, directory) = (Cluster::start_single(), tempfile::tempdir().unwrap());
    let write = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
    let mut zeros = GzEncoder::new(Vec::new(), Compression::fast());
    zeros.write_all(&[0; 1 << 20]).unwrap();
    write("bomb.gz", &zeros.finish().unwrap().repeat(2_000));
    write("rows", b"");
    write("txn.json", format!(r#"{{"success":[{}{{"get":"a"}}]}}"#, r#"{"get":"a"},"#.repeat(1_300_000)).as_bytes());
    let dotted = format!("{}a={{", "a.".repeat(77)).repeat(78) + &"}".repeat(78);
    std::fs::write(directory.path().join("dotted.toml"), dotted).unwrap();
    std::fs::write(directory.path().join("nested.json"), "[".repeat(500_000) + &"]".repeat(500_000)).unwrap();
    for name in ["rows.progress", "zero.toml", "ca.crt", "ca.key"] {
        std::os::unix::fs::symlink("/dev/zero", directory.path().join(name)).unwrap();
    }
    let keys: String = (0..30_000).map(|number| format!("k{number}=1\n")).collect();
    write("group.toml", format!("[{}]\n{keys}", "g".repeat(500_000)).as_bytes());
    write("keys.toml", keys.as_bytes());
    write("deep.toml", format!("a = {}", "[".repeat(100_000)).as_bytes());
    write("long.yaml", format!("a: &a {}\nb: [{}]", "x".repeat(900_000), "*a,".repeat(90)).as_bytes());
    let levels = (1..9).map(|level| format!("k{level}: &k{level} [{}]\n", format!("*k{},", level - 1).repeat(9)));
    write("nested.yaml", format!("k0: &k0 x\n{}", levels.collect::<String>()).as_bytes());
    cluster.wait_until_settled(0, 1, Duration::from_secs(60)).await;
    for (line, words) in [
        ("$drey node --token-file /dev/zero", "more than"),
        ("$drey node --cluster-secret-file /dev/zero", "more than"),
        ("$drey node --tls-ca /dev/zero", "more than"),
        ("$drey cert client alice --dir .", "more than"),
        ("$drey set k - </dev/zero", "MiB"),
        ("$drey txn </dev/zero", "too long"),
        ("$drey txn <txn.json", "250000"),
        ("$drey shell </dev/zero", "more than"),
        ("(echo 'SET k \"'; yes abcdefghijklmnopqrstuvwxyz) | $drey shell", "more than"),
        ("$drey import /dev/zero --encoding bytes", "more than"),
        ("$drey import bomb.gz --encoding bytes", "more than"),
        ("yes , | tr -d '\\n' | $drey import - --format csv", "more than"),
        ("$drey import rows --resume", "more than"),
        ("$drey backup verify /dev/zero", "archive"),
        ("(printf '{'; cat /dev/zero) | $drey backup restore -", "more than"),
        ("$drey recover plan /dev/zero", "more than"),
        ("$drey config check zero.toml", "more than"),
        ("$drey config check group.toml", "more than"),
        ("$drey config check keys.toml", "more than"),
        ("$drey config check deep.toml", "recursion"),
        ("ulimit -s 2048; $drey config check dotted.toml", "more than 64 levels"),
        ("$drey import nested.json", "a row in brackets"),
        ("$drey txn <nested.json", "invalid type"),
        ("$drey config check long.yaml", "budget"),
        ("$drey config check nested.yaml", "budget"),
    ] {
        assert_refused(cluster.address(0), directory.path(), line, words);
    }
}

#[test]
fn a_reply_in_the_redis_protocol_is_measured_while_it_arrives() {
    for (start, endless) in [("+", "x"), ("$4000000000\r\n", "x"), ("*4000000000\r\n", ":1\r\n"), ("", "*1\r\n")] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            client.read_exact(&mut [0]).and_then(|()| client.write_all(start.as_bytes())).unwrap();
            while client.write_all(endless.repeat(10_000).as_bytes()).is_ok() {}
        });
        assert_refused(&address, Path::new("/"), "echo PING | $drey shell", "more than");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_reply_with_millions_of_empty_entries_is_refused() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        // Field 1 of a `ScanChunk` has its entries.
        let entries = [0x0a, 0].repeat(8 << 20);
        let message = Bytes::from([&[0][..], &(entries.len() as u32).to_be_bytes(), &entries].concat());
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let mut open = Vec::new();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut body = respond.send_response(head, false).unwrap();
            body.send_data(message.clone(), false).unwrap();
            open.push((request, body));
        }
    });
    assert_refused(&address, Path::new("/"), "$drey scan", "more fields");
}
