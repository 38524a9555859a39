//! `drey config check` refuses the files that `drey start` refuses whatever its other options are, and no others.

use std::net::TcpListener;

use crate::support::command_line::Home;

/// Returns a directory with a good and a weak secret, and the certificates of two nodes.
fn home_with_files() -> Home {
    let home = Home::new();
    home.write("weak", "short");
    home.write("secret", home.drey("secret").done().out);
    for line in ["cert ca", "cert node n1 127.0.0.1", "cert node n2 127.0.0.1"] {
        home.drey(line).done();
    }
    home
}

#[test]
fn the_check_and_the_start_refuse_a_file_for_the_same_reason() {
    let home = home_with_files();
    let eight = (1..=8).map(|number| format!("n{number}=:{number}")).collect::<Vec<_>>().join(",");
    for (number, (text, why)) in [
        ("listen: 127.0.0.1", "write HOST:PORT"),
        ("name: node one", "invalid node name"),
        ("groups: 5000", "--groups must be from 1 to"),
        ("shards: 300", "--shards must be from 1 to"),
        ("advertise: 0.0.0.0:1", "other nodes cannot connect"),
        ("name: n1\ninitial-members: n1=:1, n2=:2", "invalid node name"),
        ("name: n1\ninitial-members: [n1=:1, n1=:2]", "unique names"),
        ("name: n3\ninitial-members: [n1=:1, n2=:2]", "does not include this node"),
        ("name: n1\nadvertise: :3\ninitial-members: [n1=:1, n2=:2]", "differs from the address"),
        (&format!("name: n1\ninitial-members: {eight}"), "can vote"),
        ("non-voting: true\ngroups: 4", "--non-voting needs --join"),
        ("name: n2\nadvertise: :2\njoin: 127.0.0.1", "the port is missing"),
        ("name: n2\nadvertise: :2\njoin: :2", "this node's own address"),
        ("name: node two\nadvertise: :2\njoin: :1", "invalid node name"),
        ("name: n2\nadvertise: :2\njoin: :1\nshards: 300", "--shards must be from 1 to"),
        ("name: n2\nreplace-lost: true\npeers: 127.0.0.1", "the port is missing"),
        ("metrics-port: 7\nsentinel-port: 7", "choose another --metrics-port"),
        ("max-connections: 4000000000", "open files"),
        ("cluster-secret-file: weak", "at least 43 characters"),
        ("admin-token-file: weak", "could be guessed"),
        ("tls-cert: n1.crt\ntls-key: n2.key", "do not belong together"),
    ]
    .into_iter()
    .enumerate()
    {
        home.write("drey.yaml", text);
        home.drey("config check drey.yaml").failed(2, &["would not start", why]);
        let listen = if text.starts_with("listen") { "" } else { "--listen 127.0.0.1:0" };
        let started = home.drey(&format!("start --config drey.yaml --data-dir data{number} {listen}"));
        assert!(started.code != Some(0) && started.err.contains(why), "{text}: {started:?}");
    }
    assert!(!home.path("drey-data").exists());
}

#[test]
fn a_file_that_options_can_complete_is_valid() {
    let home = home_with_files();
    for text in [
        "",
        "initial-members: [a=:1, b=:2]",
        "advertise: :2\ninitial-members: [a=:1, b=:2]",
        "join: :9000",
        "non-voting: true",
        "listen: 0.0.0.0:9000",
        "metrics-port: 9000",
        "tls-ca: ca.crt",
        "tls-cert: n1.crt",
        "tls-key: n1.key",
        "tls-cert: n1.crt\ntls-key: n1.key\ncluster-secret-file: secret\nadmin-token-file: secret",
    ] {
        home.write("drey.yaml", format!("log-level: warn\n{text}"));
        home.drey("config check drey.yaml").done();
    }
    for setting in ["tls-ca", "tls-cert", "tls-key"] {
        home.write("drey.yaml", format!("{setting}: weak"));
        home.drey("config check drey.yaml").failed(2, &["cannot use weak"]);
    }
}

#[test]
fn a_file_for_another_machine_may_name_its_files_and_hosts() {
    let home = Home::new();
    home.write("drey.yaml", "listen: node.invalid:9000\ncluster-secret-file: nowhere");
    home.drey("config check drey.yaml --no-files").done();
    home.write("drey.yaml", "listen: node.invalid");
    home.drey("config check drey.yaml --no-files").failed(2, &["write HOST:PORT"]);
}

#[test]
fn the_check_needs_neither_the_port_nor_the_directories() {
    let home = Home::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    home.write("drey.yaml", format!("listen: {}\ndata-dir: data\nlog-dir: log", taken.local_addr().unwrap()));
    home.drey("config check drey.yaml").done();
    assert!(!home.path("data").exists() && !home.path("log").exists());
}
