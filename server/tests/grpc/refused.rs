//! Tests that invalid requests get the right error code, and that the connection stays usable.

use std::time::Duration;

use bytes::Bytes;
use drey_client::proto::kv_client::KvClient;
use drey_client::proto::{
    BatchRequest, CreateBucketRequest, GetRequest, JoinRequest, JoinResponse, Op, PutRequest, RequestId, TxnResponse,
};
use drey_core::limits::{COMMAND_BYTES_MAX, TTL_MS_MAX, VALUE_BYTES_MAX};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::support::instrumented::{DEADLINE, FAILS, HANGS, errors};
use crate::support::server::{Server, becomes, name_of, run, unary};

fn get(key: &str) -> GetRequest {
    GetRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..GetRequest::default() }
}

async fn works(kv: &mut KvClient<Channel>) {
    kv.get(get("any")).await.expect("the connection stays usable");
}

#[test]
fn every_error_has_its_code_and_its_name() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await;
        let codes = [
            Code::NotFound,
            Code::AlreadyExists,
            Code::InvalidArgument,
            Code::FailedPrecondition,
            Code::Unavailable,
            Code::Unavailable,
            Code::Aborted,
            Code::FailedPrecondition,
            Code::ResourceExhausted,
            Code::ResourceExhausted,
            Code::DeadlineExceeded,
            Code::OutOfRange,
            Code::DataLoss,
        ];
        assert_eq!(codes.len(), errors().len());
        for (number, (error, code)) in errors().into_iter().zip(codes).enumerate() {
            let status = kv.get(get(&format!("{FAILS}{number}"))).await.unwrap_err();
            assert_eq!((status.code(), name_of(&status)), (code, error.code()));
            assert_eq!(status.message(), error.to_string());
        }
        works(&mut kv).await;
    });
}

#[test]
fn invalid_requests_are_refused() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await;
        let mut refused = async |request: PutRequest, why: &str| {
            let status = kv.put(request).await.expect_err(why);
            assert_eq!((status.code(), name_of(&status)), (Code::InvalidArgument, "invalid_argument"), "{status}");
            assert!(status.message().contains(why), "{status}");
        };
        let valid = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
        refused(PutRequest { key: Bytes::new(), ..valid.clone() }, "the key is empty").await;
        refused(PutRequest { key: vec![b'k'; 70_000].into(), ..valid.clone() }, "70000 bytes; the maximum is 4096")
            .await;
        refused(PutRequest { bucket: "no/slash".into(), ..valid.clone() }, "invalid bucket name").await;
        refused(PutRequest { ttl_ms: Some(0), ..valid.clone() }, "it must be 1 to").await;
        refused(PutRequest { ttl_ms: Some(TTL_MS_MAX + 1), ..valid.clone() }, "it must be 1 to").await;
        let id = Some(RequestId { session: 1, sequence: 0, first_unacked: 0 });
        refused(PutRequest { id, ..valid.clone() }, "must be at least 1").await;
        let value = vec![0; VALUE_BYTES_MAX + 1].into();
        refused(PutRequest { value, ..valid.clone() }, &VALUE_BYTES_MAX.to_string()).await;
        let missing = kv.put(PutRequest { bucket: "missing".into(), ..valid }).await.unwrap_err();
        assert_eq!((missing.code(), name_of(&missing)), (Code::NotFound, "bucket_not_found"));
        let batch = BatchRequest { ops: vec![Op { op: None }], ..BatchRequest::default() };
        let status = kv.batch(batch).await.unwrap_err();
        assert!(status.code() == Code::InvalidArgument && status.message().contains("is empty"), "{status}");
        let mode = kv.get(GetRequest { read: 9, ..get("k") }).await.unwrap_err();
        assert!(mode.code() == Code::InvalidArgument && mode.message().contains("read mode 9"), "{mode}");
        works(&mut kv).await;
    });
}

#[test]
fn the_largest_value_is_accepted_and_larger_ones_are_refused_with_the_limit() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await.max_decoding_message_size(2 * VALUE_BYTES_MAX);
        let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
        let put = |value: Bytes| PutRequest { key: "large".into(), value, ..PutRequest::default() };
        kv.put(put(value.clone())).await.unwrap();
        assert_eq!(kv.get(get("large")).await.unwrap().into_inner().entry.unwrap().value, value);
        let status = kv.put(put(vec![7; COMMAND_BYTES_MAX + 1].into())).await.unwrap_err();
        assert_eq!((status.code(), name_of(&status)), (Code::ResourceExhausted, "invalid_argument"), "{status}");
        assert!(status.message().contains(&format!("the maximum is {COMMAND_BYTES_MAX}")), "{status}");
        works(&mut kv).await;
    });
}

#[test]
fn the_deadline_reaches_the_shard() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await;
        // On a busy machine, some time passes before the call starts.
        let is_about = |given_ms: u64, wanted_ms: u64| (wanted_ms - 1_000..=wanted_ms).contains(&given_ms);
        let mut given_ms = async |timeout: Option<Duration>| -> u64 {
            let mut request = Request::new(get(DEADLINE));
            if let Some(timeout) = timeout {
                request.set_timeout(timeout);
            }
            let entry = kv.get(request).await.unwrap().into_inner().entry.unwrap();
            std::str::from_utf8(&entry.value).unwrap().parse().unwrap()
        };
        assert!(is_about(given_ms(None).await, 10_000));
        // Slightly less than the client's timeout, so that the reply arrives in time.
        assert!(is_about(given_ms(Some(Duration::from_secs(2))).await, 1_800));
        assert!(is_about(given_ms(Some(Duration::from_secs(86_400))).await, 300_000));

        let mut request = Request::new(get("any"));
        request.metadata_mut().insert("grpc-timeout", "soon".parse().unwrap());
        assert_eq!(kv.get(request).await.unwrap_err().code(), Code::InvalidArgument);
        works(&mut kv).await;
    });
}

#[test]
fn a_call_is_cancelled_when_its_client_disconnects() {
    let server = Server::start();
    run(async {
        let mut kv = server.kv().await;
        let abandoned = tokio::spawn({
            let mut kv = kv.clone();
            async move { kv.get(get(HANGS)).await }
        });
        becomes(&server.controls.waiting, 1).await;
        abandoned.abort();
        becomes(&server.controls.waiting, 0).await;
        works(&mut kv).await;
    });
}

#[test]
fn unknown_and_future_calls_are_unimplemented() {
    let server = Server::start();
    run(async {
        let channel = server.channel().await;
        let unimplemented = |status: Status, why: &str| {
            assert_eq!((status.code(), name_of(&status)), (Code::Unimplemented, "unimplemented"));
            assert!(status.message().contains(why), "{status}");
        };
        let list = unary::<_, JoinResponse>(&channel, "/grpc.health.v1.Health/List", JoinRequest::default()).await;
        unimplemented(list.unwrap_err(), "/grpc.health.v1.Health/List is not served yet");
        let unknown = unary::<_, JoinResponse>(&channel, "/drey.v1.Kv/Nothing", JoinRequest::default()).await;
        unimplemented(unknown.unwrap_err(), "there is no call /drey.v1.Kv/Nothing");
        // The message of another call is an error: field 2 is a number in one, and text in the
        // other.
        let create =
            CreateBucketRequest { name: "b".into(), default_ttl_ms: Some(1), ..CreateBucketRequest::default() };
        let confused = unary::<_, TxnResponse>(&channel, "/drey.v1.Kv/Get", create).await.unwrap_err();
        assert_eq!(confused.code(), Code::Internal);
        works(&mut KvClient::new(channel)).await;
    });
}
