//! Settings, secrets, tokens and certificates are read as editors save them.

use crate::support::command_line::Home;
use crate::support::processes::Cluster;

fn as_on_windows(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn settings_mean_what_was_typed() {
    let home = Home::new();
    home.write("secret", as_on_windows(home.drey("secret").done().text()));
    home.drey("context save checked --cluster-secret-file=~/secret").done();
    for (file, text) in [
        ("a.yaml", "name: 1.10\nshards: 0x2\ncluster-secret-file: ~/secret\ntls:\n  ca: ~/ca\n"),
        ("a.TOML", "name = 1.10\nshards = 0x2\ncluster-secret-file = '~/secret'\n[tls]\nca = '~/ca'\n"),
    ] {
        home.write(file, as_on_windows(text));
        let shown = home.drey(&format!("config show --config {file}")).done();
        for setting in [r#""name","value":"1.10""#, r#""shards","value":"2""#] {
            assert!(shown.text().contains(setting), "{}", shown.text());
        }
        let missing =
            home.drey(&format!("config check {file}")).failed(2, &["tls-ca", home.path("ca").to_str().unwrap()]);
        assert!(!missing.err.contains("secret"), "{missing:?}");
        home.drey(&format!("config check {file} --no-files")).done();
    }
}

#[test]
fn a_chain_works_in_any_order_and_errors_of_tls_have_their_advice() {
    let home = Home::new();
    home.drey("cert ca").done();
    home.drey("cert node n1 127.0.0.1").done();
    let read = |name| std::fs::read_to_string(home.path(name)).unwrap();
    home.write("chain", as_on_windows(&(read("ca.crt") + &read("n1.crt"))));
    home.write("key", format!("\u{feff}{}", read("n1.key")));
    home.write("token", as_on_windows(home.drey("secret").done().text()));
    let [chain, key, token] = ["chain", "key", "token"].map(|name| home.path(name).display().to_string());
    let cluster = Cluster::start_single_with(&["--tls-cert", &chain, "--tls-key", &key, "--admin-token-file", &token]);
    let run = |options: &str| home.drey(&format!("get k --server {} --timeout 60s {options}", cluster.address(0)));
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let options = "--tls-ca ca.crt --token-file token";
    while run(options).code != Some(1) {
        assert!(std::time::Instant::now() < deadline, "{:?}\n{}", run(options), cluster.logs());
    }
    run(options).failed(1, &[options]);
    assert!(run("").err.contains("try: the same command with --tls-ca"));
    assert!(run("--tls-ca n1.crt").err.contains("try: --tls-ca FILE, with the CA that has issued"));
}
