//! Tests bytes that no client library would send.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_client::proto::GetRequest;
use h2::client::{ResponseFuture, SendRequest};
use http::{Method, Request, Response, StatusCode};
use prost::Message;
use tonic::{Code, Status};

use crate::support::instrumented::HANGS;
use crate::support::server::{Server, TIMEOUT, name_of, run};

fn exchange(server: &Server, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The server may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    // Text is a command of Redis, which further commands may follow, so the server waits for the
    // end.
    let _ = stream.shutdown(Shutdown::Write);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

async fn connect(server: &Server) -> SendRequest<Bytes> {
    let stream = tokio::net::TcpStream::connect(server.address()).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client.ready().await.unwrap()
}

fn request(path: &str, content_type: &str) -> Request<()> {
    let uri = format!("http://drey{path}");
    Request::builder().method(Method::POST).uri(uri).header("content-type", content_type).body(()).unwrap()
}

async fn finish(response: ResponseFuture) -> (Response<()>, Bytes, Option<Status>) {
    let (head, mut body) = response.await.unwrap().into_parts();
    let mut data = Vec::new();
    while let Some(chunk) = body.data().await {
        data.extend_from_slice(&chunk.unwrap());
    }
    let trailers = body.trailers().await.unwrap().unwrap_or_else(|| head.headers.clone());
    (Response::from_parts(head, ()), data.into(), Status::from_header_map(&trailers))
}

async fn call_with(
    client: &mut SendRequest<Bytes>,
    path: &str,
    encoding: Option<&str>,
    body: &[u8],
) -> (Response<()>, Status) {
    let mut head = request(path, "application/grpc");
    if let Some(encoding) = encoding {
        head.headers_mut().insert("grpc-encoding", encoding.parse().unwrap());
    }
    let (response, mut stream) = client.send_request(head, false).unwrap();
    stream.send_data(Bytes::copy_from_slice(body), true).unwrap();
    let (head, _, status) = finish(response).await;
    (head, status.expect("every call returns a status"))
}

async fn call(client: &mut SendRequest<Bytes>, body: &[u8]) -> Status {
    call_with(client, "/drey.v1.Kv/Get", None, body).await.1
}

fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

async fn works(client: &mut SendRequest<Bytes>) {
    let get = GetRequest { key: "any".into(), ..GetRequest::default() }.encode_to_vec();
    assert_eq!(call(client, &framed(0, &get)).await.code(), Code::Ok);
}

#[test]
fn garbage_closes_only_its_own_connection() {
    let server = Server::start();
    run(async {
        let mut client = connect(&server).await;
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        let garbage: [&[u8]; 5] = [
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
            b"GARBAGE \x00\xff\xfe\r\n\r\n",
            &[0xff; 4_096],
            &[&preface[..], &[0xff; 4_096]].concat(),
            b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
        ];
        for bytes in garbage {
            let answer = exchange(&server, bytes);
            assert!(!answer.contains(" 200 "), "{answer}");
        }
        works(&mut client).await;
    });
}

#[test]
fn a_call_needs_the_content_type_of_grpc() {
    let server = Server::start();
    run(async {
        let mut client = connect(&server).await;
        let mut status_of = async |request: Request<()>| {
            let (response, _) = client.send_request(request, true).unwrap();
            let (head, body, status) = finish(response).await;
            (head.status(), String::from_utf8(body.to_vec()).unwrap(), status.map(|status| status.code()))
        };
        for content_type in ["application/json", "application/grpc+json", "application/grpc-web", "text/plain"] {
            let (status, body, _) = status_of(request("/drey.v1.Kv/Get", content_type)).await;
            assert_eq!(status, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{content_type}");
            assert!(body.contains("application/grpc"), "{body}");
        }
        for content_type in ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"] {
            let (status, _, grpc) = status_of(request("/drey.v1.Kv/Get", content_type)).await;
            // The call is accepted, although its message is missing.
            assert_eq!((status, grpc), (StatusCode::OK, Some(Code::Unimplemented)), "{content_type}");
        }
    });
}

/// The codes are those of gRPC's `statuscodes.md` and `compression.md`.
#[test]
fn damaged_messages_are_refused_and_the_connection_stays_open() {
    let server = Server::start();
    run(async {
        let mut client = connect(&server).await;
        let get = GetRequest { key: "any".into(), ..GetRequest::default() }.encode_to_vec();
        let refused = [
            (vec![0, 0], None, Code::Internal, "is incomplete"),
            (vec![0, 0, 0, 0, 9, 1], None, Code::Internal, "is incomplete"),
            (framed(0, &[0xff; 20]), None, Code::Internal, "cannot decode"),
            (framed(2, &get), None, Code::Internal, "not a gRPC message"),
            (framed(1, &get), None, Code::Internal, "no grpc-encoding"),
            (framed(1, &get), Some("identity"), Code::Internal, "no grpc-encoding"),
            (framed(1, &get), Some("gzip"), Code::Unimplemented, "compressed"),
            (vec![0, 0xff, 0xff, 0xff, 0xff], None, Code::ResourceExhausted, "the maximum is"),
        ];
        // One call of each shape.
        let paths = [
            "/drey.v1.Kv/Get",
            "/drey.v1.Kv/Scan",
            "/drey.v1.Kv/Pipeline",
            "/drey.v1.Cluster/Restore",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        ];
        for path in paths {
            for (bytes, encoding, code, why) in &refused {
                let (head, status) = call_with(&mut client, path, *encoding, bytes).await;
                assert!(status.code() == *code && status.message().contains(why), "{path} {bytes:?}: {status}");
                // drey's own clients must neither repeat the call nor doubt its outcome.
                assert!(["invalid_argument", "unimplemented"].contains(&name_of(&status)), "{status}");
                if *encoding == Some("gzip") {
                    assert_eq!(head.headers()["grpc-accept-encoding"], "identity", "{path}");
                }
            }
        }
        for not_one in [vec![], [framed(0, &get), framed(0, &get)].concat()] {
            assert_eq!(call(&mut client, &not_one).await.code(), Code::Unimplemented);
        }
        let (_, left_plain) = call_with(&mut client, paths[0], Some("gzip"), &framed(0, &get)).await;
        assert_eq!(left_plain.code(), Code::Ok);
    });
}

/// The client of tonic has its own timer, which ends at the same moment. This client waits for the
/// server's reply.
#[test]
fn a_slow_call_fails_at_its_deadline() {
    let server = Server::start();
    run(async {
        let mut client = connect(&server).await;
        let mut head = request("/drey.v1.Kv/Get", "application/grpc");
        head.headers_mut().insert("grpc-timeout", "50000u".parse().unwrap());
        let (response, mut stream) = client.send_request(head, false).unwrap();
        let get = GetRequest { key: HANGS.into(), ..GetRequest::default() }.encode_to_vec();
        let started = Instant::now();
        stream.send_data(framed(0, &get).into(), true).unwrap();
        let status = finish(response).await.2.unwrap();
        assert!(started.elapsed() >= Duration::from_millis(40));
        assert_eq!((status.code(), name_of(&status)), (Code::DeadlineExceeded, "deadline_exceeded"));
        works(&mut client).await;
    });
}

#[test]
fn an_incomplete_request_fails_at_its_deadline() {
    let server = Server::start();
    run(async {
        let mut client = connect(&server).await;
        let mut head = request("/drey.v1.Kv/Get", "application/grpc");
        head.headers_mut().insert("grpc-timeout", "50m".parse().unwrap());
        let (response, mut stream) = client.send_request(head, false).unwrap();
        stream.send_data(Bytes::from_static(&[0, 0, 0]), false).unwrap();
        let status = tokio::time::timeout(Duration::from_secs(5), finish(response)).await.unwrap().2.unwrap();
        assert_eq!((status.code(), name_of(&status)), (Code::DeadlineExceeded, "deadline_exceeded"));
        works(&mut client).await;
    });
}
