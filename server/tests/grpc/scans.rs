//! Tests scans: ordered pages, and views that are closed however the client leaves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{GetRequest, KeyRange, PutRequest, ScanRequest};
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::server::{Server, becomes, name_of, run};

/// Two values fit into a page. No client buffers forty of them.
const VALUE_BYTES: usize = 100 << 10;

async fn fill(server: &Server, count: u32) -> KvClient<Channel> {
    let mut kv = server.kv().await;
    let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
    for number in 0..count {
        let put = PutRequest { key: format!("{number:05}").into(), value: value.clone(), ..PutRequest::default() };
        kv.put(put).await.unwrap();
    }
    kv
}

async fn keys(kv: &mut KvClient<Channel>, request: ScanRequest) -> (Vec<String>, Vec<bool>) {
    let mut stream = kv.scan(request).await.unwrap().into_inner();
    let (mut keys, mut more) = (Vec::new(), Vec::new());
    while let Some(chunk) = stream.message().await.unwrap() {
        keys.extend(chunk.entries.iter().map(|entry| String::from_utf8(entry.key.to_vec()).unwrap()));
        more.push(chunk.more);
    }
    (keys, more)
}

#[test]
fn pages_arrive_in_order_in_one_message_each() {
    let server = Server::start();
    run(async {
        let mut kv = fill(&server, 5).await;
        let (all, more) = keys(&mut kv, ScanRequest::default()).await;
        assert_eq!(all, ["00000", "00001", "00002", "00003", "00004"]);
        assert_eq!(more, [false; 3]);
        let prefix = KeyRange { prefix: Some("0000".into()), ..KeyRange::default() };
        let request = ScanRequest { range: Some(prefix), limit: 3, reverse: true, ..ScanRequest::default() };
        let (last, more) = keys(&mut kv, request).await;
        assert_eq!((last, more), (vec!["00004".into(), "00003".into(), "00002".into()], vec![false, true]));
        let range = KeyRange { start: Some("00001".into()), end: Some("00003".into()), prefix: None };
        let request = ScanRequest { range: Some(range.clone()), keys_only: true, ..ScanRequest::default() };
        let mut stream = kv.scan(request).await.unwrap().into_inner();
        let chunk = stream.message().await.unwrap().unwrap();
        assert!(chunk.entries.len() == 2 && chunk.entries.iter().all(|entry| entry.value.is_empty()));
        assert!(stream.message().await.unwrap().is_none());
        let nothing = KeyRange { start: Some("x".into()), ..KeyRange::default() };
        assert_eq!(keys(&mut kv, ScanRequest { range: Some(nothing), ..ScanRequest::default() }).await.0, [""; 0]);
        server.views_become(0).await;
    });
}

#[test]
fn an_invalid_scan_fails_before_its_first_page() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await;
        let missing = kv.scan(ScanRequest { bucket: "missing".into(), ..ScanRequest::default() }).await.unwrap_err();
        assert_eq!((missing.code(), name_of(&missing)), (Code::NotFound, "bucket_not_found"));
        let backwards = KeyRange { start: Some("b".into()), end: Some("a".into()), prefix: None };
        let request = ScanRequest { range: Some(backwards), ..ScanRequest::default() };
        assert_eq!(kv.scan(request).await.unwrap_err().code(), Code::InvalidArgument);
    });
}

#[test]
fn the_view_is_closed_when_the_client_leaves_between_two_pages() {
    let server = Server::start();
    run(async {
        let mut kv = fill(&server, 40).await;
        let mut stream = kv.scan(ScanRequest::default()).await.unwrap().into_inner();
        assert_eq!(stream.message().await.unwrap().unwrap().entries.len(), 2);
        server.views_become(1).await;
        drop(stream);
        server.views_become(0).await;
        kv.get(GetRequest { key: "k".into(), ..GetRequest::default() }).await.unwrap();
    });
}

#[test]
fn the_view_is_closed_when_the_client_leaves_before_the_first_page() {
    let server = Server::start();
    run(async {
        let kv = fill(&server, 40).await;
        let abandoned = tokio::spawn({
            let mut kv = kv.clone();
            async move { kv.scan(ScanRequest::default()).await.map(drop) }
        });
        becomes(&server.controls.waiting, 1).await;
        abandoned.abort();
        becomes(&server.controls.scans, 1).await;
        server.views_become(0).await;
    });
}

#[test]
fn a_scan_above_the_client_s_limit_waits_without_a_view() {
    const SCANS: usize = 32;
    let server = Server::start();
    run(async {
        let mut kv = fill(&server, 40).await;
        let mut others = Vec::new();
        for _ in 0..SCANS {
            others.push(kv.scan(ScanRequest::default()).await.unwrap());
        }
        let mut late = Request::new(ScanRequest::default());
        late.set_timeout(Duration::from_secs(1));
        let refused = kv.scan(late).await.map(drop).unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
        assert_eq!(server.controls.scans.load(Ordering::SeqCst), SCANS);
        drop(others);
    });
}

#[test]
fn a_deadline_applies_to_the_whole_scan() {
    let server = Server::start();
    run(async {
        let mut kv = fill(&server, 40).await;
        // There are twenty pages, and each takes 20 ms.
        let mut request = Request::new(ScanRequest::default());
        request.metadata_mut().insert("grpc-timeout", "200m".parse().unwrap());
        let mut stream = kv.scan(request).await.unwrap().into_inner();
        let status = loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the scan reached its end"),
                Err(status) => break status,
            }
        };
        assert_eq!((status.code(), name_of(&status)), (Code::DeadlineExceeded, "deadline_exceeded"));
        server.views_become(0).await;
    });
}
