//! The spelling of headers, which some clients of Consul and etcd compare letter by letter.

use std::net::SocketAddr;

use super::Site;
use crate::support::http::Client;
use crate::support::ports::reserve_address;
use crate::support::processes::Cluster;

const READ: &str = "X-Consul-Index X-Consul-Knownleader X-Consul-Lastcontact";
const TEXT: &str = "Content-Length Content-Security-Policy Content-Type Date X-Content-Type-Options";
const JSON: &str = "Content-Length Content-Type Date";

/// Returns the names of the headers of the next response, in order.
fn next_names(client: &mut Client) -> Vec<String> {
    let mut names = client.receive(true).header_names;
    names.sort();
    names
}

fn sorted(groups: &[&str]) -> Vec<String> {
    let mut names = Vec::from_iter(groups.iter().flat_map(|group| group.split(' ')).map(str::to_owned));
    names.sort();
    names
}

fn request(line: &str, headers: &str, body: &str) -> String {
    format!("{line} HTTP/1.1\r\nhost: drey\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

#[test]
fn each_api_keeps_its_spelling_on_a_shared_connection() {
    let site = Site::start();
    site.write("PUT /v1/kv/a", "1");
    let rest = ("GET /v1/buckets/none", "", "", sorted(&["content-length content-type date"]));
    let rows = [
        rest.clone(),
        ("GET /v1/kv/a", "", "", sorted(&[JSON, READ])),
        ("GET /v1/kv/a?raw", "", "", sorted(&[TEXT, READ])),
        ("GET /v1/kv/missing", "", "", sorted(&[TEXT, READ])),
        ("GET /v1/session/list", "", "", sorted(&[JSON, READ])),
        ("PUT /v1/kv/a", "", "2", sorted(&[JSON])),
        ("GET /v1/kv/", "", "", sorted(&[TEXT])),
        ("GET /v1/catalog/nodes", "", "", sorted(&[TEXT])),
        ("PUT /v1/kv/a", "origin: https://example.com\r\n", "", sorted(&[TEXT])),
        ("POST /v1/kv/a", "", "", sorted(&[TEXT, "Allow"])),
        ("OPTIONS /v1/kv/a", "", "", sorted(&["Allow Content-Length Date"])),
        ("GET /v1/kv//a", "", "", sorted(&[TEXT, "Location"])),
        rest.clone(),
        ("GET /version", "", "", sorted(&[JSON])),
        ("POST /v3/kv/range", "", r#"{"key":"YQ=="}"#, sorted(&[JSON])),
        ("POST /v3/kv/range", "", "{}", sorted(&[JSON])),
        ("POST /v3/none", "", "", sorted(&[JSON])),
        rest,
        ("POST /v3/watch", "", r#"{"create_request":{}}"#, sorted(&["Content-Type Date Transfer-Encoding"])),
    ];
    let mut client = site.connect();
    let requests = String::from_iter(rows.iter().map(|(line, headers, body, _)| request(line, headers, body)));
    client.send(requests.as_bytes());
    for (line, _, _, expected) in rows {
        assert_eq!(next_names(&mut client), expected, "{line}");
    }
}

/// nginx's module upsync sends such a request.
#[test]
fn headers_have_capitals_in_http_1_0() {
    let site = Site::start();
    site.write("PUT /v1/kv/upstreams/web/a", "");
    let mut client = site.connect();
    client.send(b"GET /v1/kv/upstreams/web?recurse&index=0 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    assert_eq!(next_names(&mut client), sorted(&[JSON, READ, "Connection"]));
    client.send(b"GET /v1/kv/upstreams/web?recurse&index=0 HTTP/1.0\r\n\r\n");
    assert_eq!(next_names(&mut client), sorted(&[JSON, READ]));
}

#[test]
fn a_refused_connection_has_the_spelling_of_its_api() {
    let only_for_redis: SocketAddr = reserve_address().parse().unwrap();
    let cluster = Cluster::start_single_with(&["--sentinel-port", &only_for_redis.port().to_string()]);
    Client::connect_to(cluster.address(0).parse().unwrap());
    for (line, expected) in [
        ("GET /v1/kv/a", "Connection Content-Length Content-Type"),
        ("POST /v3/kv/range", "Connection Content-Length Content-Type"),
        ("GET /v1/buckets", "connection content-length content-type"),
    ] {
        let mut client = Client::connect_at_once(only_for_redis);
        client.send(request(line, "", "").as_bytes());
        assert_eq!(next_names(&mut client), sorted(&[expected]), "{line}");
    }
}
