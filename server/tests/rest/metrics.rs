//! Tests the metrics for Prometheus on a single node. `operations/metrics.rs` tests those of a
//! cluster.

use crate::support::http::Client;
use crate::support::server::Server;

/// Returns the sum of the samples that begin with this name and labels.
fn metric(client: &mut Client, start: &str) -> f64 {
    let answer = client.get("/metrics");
    let samples = answer.text().lines().filter(|line| line.starts_with(start));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[test]
fn metrics_count_the_requests_of_clients() {
    let (server, other) = (Server::start(), Server::start());
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/default/keys/a", "", "1").json(200);
    client.request("PUT /v1/buckets/none/keys/a", "", "1").error(404, "bucket_not_found");
    let requests = |code| format!("drey_requests_total{{protocol=\"rest\",operation=\"put\",code=\"{code}\"}}");
    assert_eq!(metric(&mut client, &requests("ok")), 1.0);
    assert_eq!(metric(&mut client, &requests("bucket_not_found")), 1.0);
    assert_eq!(metric(&mut client, "drey_request_duration_seconds_count{operation=\"put\"}"), 2.0);
    assert_eq!(metric(&mut client, "drey_request_duration_seconds_bucket{le=\"+Inf\",operation=\"put\"}"), 2.0);
    // Nodes in the same process are counted separately.
    let mut other = Client::connect(&other);
    assert_eq!(metric(&mut other, &requests("ok")), 0.0);

    let open = "drey_connections{protocol=\"rest\"}";
    assert_eq!(metric(&mut client, open), 1.0);
    let second = Client::connect(&server);
    assert_eq!(metric(&mut client, open), 2.0);
    drop(second);
    while metric(&mut client, open) != 1.0 {}
}

#[test]
fn metrics_have_the_sizes_of_buckets() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.request("PUT /v1/buckets/fruits", "", "{}").json(201);
    client.request("PUT /v1/buckets/fruits/keys/apple", "", "red").json(200);
    let sizes = ["drey_bucket_keys{bucket=\"fruits\"}", "drey_bucket_bytes{bucket=\"fruits\"}"];
    assert_eq!(sizes.map(|size| metric(&mut client, size)), [1.0, 8.0]);
    client.request("PUT /v1/buckets/fruits/keys/plum", "", "blue").json(200);
    // The node counts the sizes for at most a hundredth of the time.
    while sizes.map(|size| metric(&mut client, size)) != [2.0, 16.0] {}
    client.request("DELETE /v1/buckets/fruits", "", "").json(200);
    while client.get("/metrics").text().contains("fruits") {}
}

#[test]
fn each_metric_has_a_help_text_in_both_formats() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.get("/v1/buckets/default/keys/a").error(404, "key_not_found");
    let plain = client.get("/metrics");
    assert_eq!(plain.headers["content-type"], "text/plain; version=0.0.4; charset=utf-8");
    let open_metrics =
        client.request("GET /metrics", "accept: application/openmetrics-text;version=1.0.0,*/*;q=0.1\r\n", "");
    assert_eq!(open_metrics.headers["content-type"], "application/openmetrics-text; version=1.0.0; charset=utf-8");
    assert!(open_metrics.text().ends_with("# EOF\n") && !plain.text().contains("# EOF"));

    let described = |text: &str, what: &str| -> Vec<String> {
        let lines = text.lines().filter_map(|line| line.strip_prefix("# ")?.strip_prefix(what)?.strip_prefix(' '));
        lines.map(|line| line.split(' ').next().unwrap().to_owned()).collect()
    };
    let names = described(plain.text(), "TYPE");
    assert_eq!(described(plain.text(), "HELP"), names);
    assert_eq!(described(open_metrics.text(), "TYPE").len(), names.len());
    for line in plain.text().lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap();
        let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        let is_described = |name: &str| names.iter().any(|known| known == name);
        assert!(is_described(name) || family.is_some_and(is_described), "{line}");
    }
    for name in ["process_cpu_seconds_total", "process_open_fds", "process_resident_memory_bytes"] {
        assert!(metric(&mut client, name) > 0.0, "{name}");
    }
}
