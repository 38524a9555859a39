//! Fuzzes etcd's API: its calls with arbitrary messages, as protobuf and as JSON.
//!
//! The input arrives as a connection, but goes straight to the calls: `rest` covers HTTP.

#![no_main]

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use drey_node::{Node, runtime};
use drey_service::rpc::{Format, Method};
use drey_service::{Backend, Budgets, Call, Caller, Protocol, Settings};
use futures_lite::{AsyncReadExt, StreamExt, future, stream};
use libfuzzer_sys::fuzz_target;

#[expect(dead_code, reason = "this target has its own node")]
mod node;

use node::Choices;

const CALLS: &str = "KV/Range KV/RangeStream KV/Put KV/DeleteRange KV/Txn KV/Txn KV/Compact Watch/Watch Lease/LeaseGrant \
    Lease/LeaseRevoke Lease/LeaseKeepAlive Lease/LeaseTimeToLive Lease/LeaseLeases Lock/Lock Lock/Unlock Election/Campaign \
    Election/Proclaim Election/Leader Election/Observe Election/Resign Maintenance/Alarm Maintenance/HashKV Auth/Authenticate";
const FIELDS: &str = "key range_end rangeEnd value lease limit revision sort_order sortTarget compare success failure \
    result target request_range request_put requestDeleteRange request_txn create_request filters ID TTL leader name";
const STRINGS: &[&str] = &["a", "b", "a/1", "\0", ""];
const VALUES: &[&str] = &["\"YQ==\"", "\"AA\"", "1", "\"-1\"", "1e30", "true", "null", "\"MOD\"", "[0,\"NOPUT\"]"];
/// Deeper than any transaction may be.
const DEPTH_MAX: usize = 40;
/// Watches and locks have no end.
const PATIENCE: Duration = Duration::from_millis(20);

static NODE: LazyLock<Node> = LazyLock::new(|| {
    let budgets = Budgets::new(&Settings::default());
    node::start(Arc::new(move |handle, mut stream, _| {
        let call = Call::new(Backend::new(handle), budgets.connect().0, Caller::of(&stream), Protocol::Grpc);
        Box::pin(async move {
            let mut data = Vec::new();
            stream.read_to_end(&mut data).await.expect("the client waits");
            future::or(serve(call, Choices(&data)), runtime::sleep(PATIENCE)).await;
        })
    }))
});

fuzz_target!(|data: &[u8]| drop(node::exchange_with(&NODE, data)));

async fn serve(call: Call, mut input: Choices<'_>) {
    let (format, prefix) = *input.one_of(&[(Format::Grpc, "/etcdserverpb."), (Format::Json, "/v3/")]);
    let path = format!("{prefix}{}", word(CALLS, &mut input));
    let route = drey_etcd::route(format, &path, &mut Default::default()).expect("the call exists");
    let mut message = || match (input.byte(), format) {
        (255, _) => Bytes::copy_from_slice(std::mem::take(&mut input.0)),
        (_, Format::Grpc) => protobuf(&mut input, 0).into(),
        (_, Format::Json) => json(&mut input, 0).into(),
    };
    match route.method {
        Method::Unary(serve) => drop(serve(&call, route.head, message()).await),
        Method::Stream(serve) => {
            let requests = stream::iter([message(), message(), message()].map(Ok)).boxed_local();
            serve(call, route.head, requests).expect("the stream begins").for_each(drop).await;
        }
    }
}

fn word<'a>(words: &'a str, input: &mut Choices) -> &'a str {
    let words: Vec<&str> = words.split_whitespace().collect();
    words[usize::from(input.byte()) % words.len()]
}

fn protobuf(input: &mut Choices, depth: usize) -> Vec<u8> {
    let mut out = Vec::new();
    for _ in 0..input.byte() % 5 {
        let number = *input.one_of(&[1, 1, 1, 2, 2, 3, 3, 4, 4, 5, 6, 7, 8, 9, 10, 13, 64]);
        match input.byte() % 3 {
            0 => {
                prost::encoding::int64::encode(number, input.one_of(&[0, 1, 2, 3, 4, -1, i64::MIN, i64::MAX]), &mut out)
            }
            1 if depth < DEPTH_MAX => prost::encoding::bytes::encode(number, &protobuf(input, depth + 1), &mut out),
            _ => prost::encoding::bytes::encode(number, &input.string(STRINGS).to_vec(), &mut out),
        }
    }
    out
}

fn json(input: &mut Choices, depth: usize) -> String {
    let fields = (0..input.byte() % 5).map(|_| {
        let value = match input.byte() % 4 {
            1 if depth < DEPTH_MAX => json(input, depth + 1),
            2 if depth < DEPTH_MAX => format!("[{}]", json(input, depth + 1)),
            _ => String::from_utf8_lossy(input.string(VALUES)).into_owned(),
        };
        format!("\"{}\":{value}", word(FIELDS, input))
    });
    format!("{{{}}}", fields.collect::<Vec<_>>().join(","))
}
