//! Tests how requests and responses share a connection.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::{GetRequest, GetResponse};
use drey_core::limits::VALUE_BYTES_MAX;
use prost::Message;

use crate::support::http::Client;
use crate::support::server::{Server, TIMEOUT, run};

#[test]
fn requests_can_be_pipelined() {
    const COUNT: usize = 200;
    let server = Server::start();
    let mut client = Client::connect(&server);
    let puts: String = (0..COUNT)
        .map(|n| format!("PUT /v1/buckets/default/keys/{n} HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\n{n:03}"))
        .collect();
    let gets: String =
        (0..COUNT).map(|n| format!("GET /v1/buckets/default/keys/{n} HTTP/1.1\r\nhost: x\r\n\r\n")).collect();
    client.send(format!("{puts}{gets}").as_bytes());
    for _ in 0..COUNT {
        client.receive(true).json(200);
    }
    for n in 0..COUNT {
        assert_eq!(client.receive(true).text(), format!("{n:03}"));
    }
}

#[test]
fn a_half_closed_connection_gets_all_responses() {
    let server = Server::start();
    let request = |line: &str| format!("{line} HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n{{}}");
    let requests = request("GET /health") + &request("GET /cluster") + &request("POST /leave");
    for _ in 0..20 {
        let mut stream = TcpStream::connect(server.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all((requests.clone() + &request("GET /openapi.json").repeat(120)).as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut replies = Vec::new();
        stream.read_to_end(&mut replies).unwrap();
        assert_eq!(String::from_utf8(replies).unwrap().matches("HTTP/1.1 ").count(), 123);
    }
}

#[test]
fn an_unused_body_may_arrive_after_the_response() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.send(b"GET /livez HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nabc");
    std::thread::sleep(Duration::from_millis(20));
    client.send(b"defghijGET /livez HTTP/1.1\r\nhost: x\r\n\r\n");
    assert_eq!([client.receive(true).status, client.receive(true).status], [200, 200]);
}

#[test]
fn a_body_may_be_chunked() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.send(b"PUT /v1/buckets/default/keys/a HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n");
    client.send(b"3\r\nabc\r\n");
    client.send(b"2\r\nde\r\n0\r\n\r\n");
    client.receive(true).json(200);
    assert_eq!(client.get("/v1/buckets/default/keys/a").text(), "abcde");

    // Without a length, the limit is detected only when the excess data arrives.
    client.send(b"PUT /v1/buckets/default/keys/a HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n");
    let chunk = [format!("{:x}\r\n", VALUE_BYTES_MAX).as_bytes(), &vec![b'v'; VALUE_BYTES_MAX], b"\r\n"].concat();
    (0..5).for_each(|_| client.send(&chunk));
    client.send(b"0\r\n\r\n");
    client.receive(true).error(413, "invalid_argument");
    assert_eq!(client.get("/v1/buckets/default/keys/a").text(), "abcde");
}

#[test]
fn expect_100_continue_gets_a_continue_or_an_error() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    let head = |length: usize| {
        let head = "PUT /v1/buckets/default/keys/a HTTP/1.1\r\nhost: x\r\nexpect: 100-continue";
        format!("{head}\r\ncontent-length: {length}\r\n\r\n")
    };
    client.send(head(5).as_bytes());
    assert_eq!(client.receive(false).status, 100);
    client.send(b"value");
    client.receive(true).json(200);
    client.send(head(100 << 20).as_bytes());
    client.receive(true).error(413, "invalid_argument");
    assert!(client.is_closed(), "the body may or may not follow");
}

#[test]
fn rest_and_grpc_share_a_connection() {
    let server = Server::start();
    run(async {
        let stream = tokio::net::TcpStream::connect(server.address()).await.unwrap();
        let (client, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let mut client = client.ready().await.unwrap();
        let mut ask = async |method: &str, path: &str, content_type: &str, body: Vec<u8>| {
            let request = http::Request::builder().method(method).uri(format!("http://drey{path}"));
            let request = request.header("content-type", content_type).body(()).unwrap();
            let (response, mut stream) = client.send_request(request, false).unwrap();
            stream.send_data(body.into(), true).unwrap();
            let (head, mut body) = response.await.unwrap().into_parts();
            let mut data = Vec::new();
            while let Some(part) = body.data().await {
                data.extend_from_slice(&part.unwrap());
            }
            (head.status.as_u16(), head.headers, Bytes::from(data))
        };
        let path = "/v1/buckets/default/keys/a";
        assert_eq!(ask("PUT", path, "text/plain", b"value".to_vec()).await.0, 200);
        let get = GetRequest { key: "a".into(), ..GetRequest::default() }.encode_to_vec();
        let framed = [&[0][..], &(get.len() as u32).to_be_bytes(), &get].concat();
        let (_, _, reply) = ask("POST", "/drey.v1.Kv/Get", "application/grpc", framed).await;
        assert_eq!(GetResponse::decode(reply.slice(5..)).unwrap().entry.unwrap().value, "value");
        assert_eq!(ask("GET", path, "", Vec::new()).await.2, "value");
        let (status, headers, body) = ask("HEAD", path, "", Vec::new()).await;
        assert_eq!((status, headers["content-length"].as_bytes(), body.len()), (200, &b"5"[..], 0));
    });
}

#[test]
fn endless_headers_close_the_connection() {
    let server = Server::start();
    let mut client = Client::connect(&server);
    client.send(format!("GET / HTTP/1.1\r\n{}", "x: y\r\n".repeat(200)).as_bytes());
    assert_eq!(client.receive(false).status, 431);

    let mut socket = TcpStream::connect(server.address()).unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nx: ").unwrap();
    let sent = (0..1_000).try_for_each(|_| socket.write_all(&[b'y'; 100_000]));
    sent.expect_err("the server does not read a header of 100 MB");
    assert_eq!(Client::connect(&server).get("/livez").status, 200);
}
