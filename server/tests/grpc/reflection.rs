//! Tests server reflection as generic clients use it: several requests on one stream.

use drey_grpc::proto::reflection::server_reflection_request::MessageRequest;
use drey_grpc::proto::reflection::server_reflection_response::MessageResponse;
use drey_grpc::proto::reflection::{ServerReflectionRequest, ServerReflectionResponse};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use crate::support::server::{Server, run};

#[test]
fn requests_on_a_stream_are_answered_one_by_one() {
    let server = Server::start();
    run(async {
        for version in ["v1", "v1alpha"] {
            let path = format!("/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo");
            let (questions, asked) = tokio::sync::mpsc::channel::<ServerReflectionRequest>(1);
            let asked = futures_lite::stream::unfold(asked, async |mut asked| Some((asked.recv().await?, asked)));
            let mut grpc = tonic::client::Grpc::new(server.channel().await);
            grpc.ready().await.unwrap();
            let codec = ProstCodec::<ServerReflectionRequest, ServerReflectionResponse>::default();
            let path = PathAndQuery::from_maybe_shared(path).unwrap();
            let mut answers = grpc.streaming(Request::new(asked), path, codec).await.unwrap().into_inner();
            let mut ask = async |message_request| {
                questions.send(ServerReflectionRequest { host: "h".into(), message_request }).await.unwrap();
                let answer = answers.message().await.unwrap().unwrap();
                assert_eq!(answer.valid_host, "h");
                answer.message_response.unwrap()
            };
            let services = ask(Some(MessageRequest::ListServices(String::new()))).await;
            assert!(matches!(services, MessageResponse::ListServicesResponse(list) if list.service.len() >= 4));
            let file = ask(Some(MessageRequest::FileContainingSymbol("drey.v1.Kv".into()))).await;
            assert!(matches!(file, MessageResponse::FileDescriptorResponse(_)));
            let nothing = ask(None).await;
            assert!(
                matches!(nothing, MessageResponse::ErrorResponse(error) if error.error_code == Code::InvalidArgument as i32)
            );
            drop(questions);
            assert!(answers.message().await.unwrap().is_none());
        }
    });
}
