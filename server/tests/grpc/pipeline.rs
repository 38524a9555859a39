//! Tests `Kv.Pipeline`, with the generated stubs and with the client library.

use std::collections::BTreeMap;

use drey_client::proto::pipeline_request::Call;
use drey_client::proto::pipeline_response::Result as Answer;
use drey_client::proto::{GetRequest, PipelineRequest, PutRequest};
use drey_client::{Client, Code, PIPELINED_BYTES_MAX};
use futures_lite::stream;
use tonic::Status;

use crate::support::server::{Server, name_of, run};

fn put(key: &str, value: Vec<u8>) -> Option<Call> {
    Some(Call::Put(PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }))
}

fn get(bucket: &str, key: &str) -> Option<Call> {
    Some(Call::Get(GetRequest { bucket: bucket.into(), key: key.to_owned().into(), ..GetRequest::default() }))
}

/// Sends calls through one pipeline. Returns their answers in the same order, and how it ended.
async fn exchange(server: &Server, calls: Vec<Option<Call>>) -> (Vec<Answer>, Result<(), Status>) {
    let requests = (0..).zip(calls).map(|(tag, call)| PipelineRequest { tag, timeout_ms: 0, call });
    let mut responses = server.kv().await.pipeline(stream::iter(requests)).await.unwrap().into_inner();
    let mut answers = BTreeMap::new();
    loop {
        match responses.message().await {
            Ok(Some(response)) => assert!(answers.insert(response.tag, response.result.unwrap()).is_none()),
            end => return (answers.into_values().collect(), end.map(drop)),
        }
    }
}

fn error_of(answer: &Answer) -> &str {
    if let Answer::Failure(failure) = answer { &failure.error } else { "" }
}

#[test]
fn each_call_gets_its_own_reply_whatever_its_size() {
    const CALLS: usize = 300;
    let server = Server::start();
    let value = |number: usize| vec![number as u8; number * 50];
    run(async {
        let puts = (0..CALLS).map(|number| put(&number.to_string(), value(number)));
        exchange(&server, puts.collect()).await.1.unwrap();
        let (answers, end) = exchange(&server, (0..CALLS).map(|number| get("", &number.to_string())).collect()).await;
        end.unwrap();
        assert_eq!(answers.len(), CALLS);
        for (number, answer) in answers.into_iter().enumerate() {
            let Answer::Get(found) = answer else { panic!("{answer:?}") };
            assert_eq!(found.entry.unwrap().value, value(number));
        }
    });
}

#[test]
fn a_failed_call_does_not_end_the_stream() {
    let server = Server::start();
    run(async {
        let (answers, end) = exchange(&server, vec![get("missing", "k"), get("", ""), None, get("", "k")]).await;
        let errors: Vec<_> = answers.iter().map(error_of).collect();
        assert_eq!(errors, ["bucket_not_found", "invalid_argument", "unimplemented", ""]);
        end.unwrap();
    });
}

#[test]
fn a_message_that_is_too_large_ends_the_stream_after_the_earlier_replies() {
    let server = Server::start();
    run(async {
        let (answers, end) = exchange(&server, vec![put("a", vec![1]), put("b", vec![0; PIPELINED_BYTES_MAX])]).await;
        assert!(matches!(answers[..], [Answer::Put(_)]), "{answers:?}");
        assert_eq!(name_of(&end.unwrap_err()), "invalid_argument");
    });
}

#[test]
fn a_flood_of_calls_is_served_or_refused() {
    const CALLS: usize = 20_000;
    let server = Server::start();
    run(async {
        let (answers, end) = exchange(&server, vec![get("", "k"); CALLS]).await;
        end.unwrap();
        assert_eq!(answers.len(), CALLS);
        assert!(answers.iter().all(|answer| ["", "overloaded"].contains(&error_of(answer))));
    });
}

#[test]
fn the_client_returns_the_same_results_with_a_pipeline() {
    let server = Server::start();
    run(async {
        let client = Client::builder([server.address().to_string()]).pipeline(true).connect().unwrap();
        let bucket = client.bucket("default");
        // Requests on both sides of the limit.
        for bytes in (PIPELINED_BYTES_MAX - 80..PIPELINED_BYTES_MAX).chain([1 << 20]) {
            let version = bucket.put("k", vec![7; bytes]).await.unwrap();
            let found = bucket.get("k").await.unwrap().unwrap();
            assert_eq!((found.value.len(), found.version), (bytes, version));
        }
        assert_eq!(client.bucket("missing").get("k").await.unwrap_err().code, Code::BucketNotFound);
    });
}
