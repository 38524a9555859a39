//! Tests what etcd's probes, alarms and alerts see, also on the port for metrics and under TLS.

use std::io::Write;
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use super::node::{Node, TIMEOUT};
use crate::support::command_line::Home;
use crate::support::http::{Answer, Client};
use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;

fn request(address: &str, line: &str) -> Answer {
    let body = if line.starts_with("POST") { "{}" } else { "" };
    Client::connect_at_once(address.parse().unwrap()).request(line, "", body)
}

fn until(address: &str, line: &str, is_good: impl Fn(&Answer) -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_good(&request(address, line)) {
        assert!(Instant::now() < deadline, "{line}: {}", request(address, line).text());
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn metric(metrics: &Answer, series: &str) -> f64 {
    let line = metrics.text().lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("no {series} in {}", metrics.text())).parse().unwrap()
}

#[test]
fn a_full_disk_is_an_alarm_until_there_is_space() {
    let home = Home::new();
    home.write("drey.toml", "min-free-disk = 1");
    let node = Node::start(":", &[("DREY_CONFIG", home.path("drey.toml").to_str().unwrap())], Stdio::null());
    let ask = |line: &str| request(&node.address, line);
    let set_reserve = |size: &str| {
        home.write("drey.toml", format!("min-free-disk = '{size}'"));
        assert!(node.drey("config reload").status.success());
    };
    let is_over_quota = || {
        let metrics = ask("GET /metrics");
        metric(&metrics, "etcd_mvcc_db_total_size_in_bytes") > metric(&metrics, "etcd_server_quota_backend_bytes")
    };
    assert!(!is_over_quota());

    set_reserve("900TiB");
    until(&node.address, "POST /v3/maintenance/alarm", |alarms| alarms.text().contains(r#""alarm":"NOSPACE""#));
    assert!(ask("GET /health").error(503, "not_ready").contains("ALARM NOSPACE"));
    assert!(ask("POST /v3/maintenance/status").text().contains("alarm:NOSPACE"));
    assert!(is_over_quota());
    for probe in ["GET /health?exclude=NOSPACE&serializable=true", "GET /readyz", "GET /livez/serializable_read"] {
        assert_eq!(ask(probe).status, 200, "{probe}");
    }
    until(&node.address, "GET /metrics", |metrics| metric(metrics, r#"drey_findings{kind="little_disk"}"#) == 1.0);

    set_reserve("1");
    until(&node.address, "POST /v3/maintenance/alarm", |alarms| !alarms.text().contains("alarms"));
    assert_eq!(ask("GET /health").status, 200);
    let status = r#"grpc_server_handled_total{grpc_method="Status",grpc_service="etcdserverpb.Maintenance",grpc_type="unary",grpc_code="OK"}"#;
    assert_eq!(metric(&ask("GET /metrics"), status), 1.0);
}

#[test]
fn a_node_without_a_leader_passes_only_the_checks_that_need_none() {
    let cluster = Cluster::start_some(1, &[]);
    cluster.wait_until_listening(0);
    let ask = |line: &str| request(cluster.address(0), line);
    for probe in
        ["GET /health", "GET /health?serializable=false", "GET /readyz?verbose", "GET /readyz/linearizable_read"]
    {
        assert_eq!(ask(probe).status, 503, "{probe}");
    }
    for probe in ["GET /health?serializable=true", "GET /readyz?exclude=linearizable_read&exclude=etcd", "GET /livez"] {
        assert_eq!(ask(probe).status, 200, "{probe}");
    }
    assert_eq!(ask("GET /livez?verbose").text(), "[+]serializable_read ok\nok\n");
    assert_eq!(ask("GET /readyz/nothing").status, 404);
    assert_eq!(metric(&ask("GET /metrics"), "etcd_server_has_leader"), 0.0);
}

#[test]
fn under_tls_plain_clients_get_only_probes_and_on_their_own_port_metrics() {
    let (home, metrics) = (Home::new(), reserve_address());
    assert_eq!([home.drey("cert ca").code, home.drey("cert node n1").code], [Some(0); 2]);
    let [certificate, key] = ["n1.crt", "n1.key"].map(|name| home.path(name).to_str().unwrap().to_owned());
    let port = metrics.rsplit(':').next().unwrap();
    let cluster = Cluster::start_single_with(&["--tls-cert", &certificate, "--tls-key", &key, "--metrics-port", port]);
    cluster.wait_until_listening(0);
    let main = cluster.address(0);
    until(main, "GET /readyz", |ready| ready.status == 200);
    assert_eq!(request(main, "GET /health?serializable=true").status, 200);
    assert_eq!(request(main, "GET /metrics").status, 403);
    assert_eq!(request(main, "GET /health/../kv/k").status, 404);
    let mut probe = Client::connect_at_once(main.parse().unwrap());
    assert_eq!(probe.get("/livez").status, 200);
    assert!(probe.is_closed(), "no second request can follow a probe");

    // The further ports open last.
    let deadline = Instant::now() + TIMEOUT;
    while !cluster.log(0).contains("dashboard: ") {
        assert!(Instant::now() < deadline, "{}", cluster.log(0));
        std::thread::sleep(Duration::from_millis(20));
    }
    let metrics = format!("{}:{port}", main.rsplit_once(':').unwrap().0);
    assert_eq!(metric(&request(&metrics, "GET /metrics"), "drey_ready"), 1.0);
    assert_eq!(request(&metrics, "GET /readyz").status, 200);
    for other in ["GET /kv/k", "GET /status", "POST /v3/kv/range"] {
        assert_eq!(request(&metrics, other).status, 404, "{other}");
    }
    let mut member = TcpStream::connect(&metrics).unwrap();
    member.write_all(drey_core::wire::handshake::MAGIC).unwrap();
    while !cluster.log(0).contains("members must use the port of --listen") {
        assert!(Instant::now() < deadline, "{}", cluster.log(0));
        std::thread::sleep(Duration::from_millis(20));
    }
}
