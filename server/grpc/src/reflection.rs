//! The standard reflection service, with which generic clients such as grpcurl learn the calls and
//! their messages. `build.rs` generates the descriptors.

use bytes::Bytes;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use futures_lite::stream;
use tonic::Code;

use crate::body::Messages;
use crate::message::frame;
use crate::proto::reflection::server_reflection_request::MessageRequest;
use crate::proto::reflection::server_reflection_response::MessageResponse;
use crate::proto::reflection::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse, ServerReflectionRequest,
    ServerReflectionResponse, ServiceResponse,
};
use crate::refusal::Refusal;
use crate::requests::{RequestBody, Requests};

/// The maximum size of a request. Names are short.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// A file of the protocol, with all names that it defines.
struct File {
    name: &'static str,
    services: &'static [&'static str],
    symbols: &'static [&'static str],
    /// Encoded as `google.protobuf.FileDescriptorProto`.
    descriptor: &'static [u8],
}

/// All files of the protocol. None of them imports another.
static FILES: &[File] = include!("generated/files.rs");

/// `ServerReflection.ServerReflectionInfo`. Sends a response to each request. The stream lasts as
/// long as the client wants, and counts as one of its watches.
pub(crate) fn answer(call: &Call, body: RequestBody) -> Result<Messages, Refusal> {
    let permit = call.client().begin_watch()?;
    let call = call.new_part(TIMEOUT_DEFAULT_MS);
    let requests: Requests<ServerReflectionRequest> = Requests::new(call.client(), body, REQUEST_BYTES_MAX);
    Ok(Box::pin(stream::unfold((requests, call, permit), |(mut requests, call, permit)| async move {
        let request = requests.next().await?;
        let response = async {
            let request = request?;
            call.catch_up().await?;
            Ok(call.reply_part(frame(&respond(request))?))
        };
        let response = response.await;
        Some((response, (requests, call, permit)))
    })))
}

fn respond(request: ServerReflectionRequest) -> ServerReflectionResponse {
    let response = match &request.message_request {
        Some(MessageRequest::ListServices(_)) => {
            let names = FILES.iter().flat_map(|file| file.services);
            let service = names.map(|name| ServiceResponse { name: (*name).to_owned() }).collect();
            MessageResponse::ListServicesResponse(ListServiceResponse { service })
        }
        Some(MessageRequest::FileByFilename(name)) => file(FILES.iter().find(|file| file.name == name), name),
        Some(MessageRequest::FileContainingSymbol(symbol)) => file(file_with(symbol), symbol),
        // proto3 has no extensions.
        Some(MessageRequest::FileContainingExtension(extension)) => {
            file(None, &format!("{}[{}]", extension.containing_type, extension.extension_number))
        }
        Some(MessageRequest::AllExtensionNumbersOfType(name)) if file_with(name).is_some() => {
            let none = ExtensionNumberResponse { base_type_name: name.clone(), extension_number: Vec::new() };
            MessageResponse::AllExtensionNumbersResponse(none)
        }
        Some(MessageRequest::AllExtensionNumbersOfType(name)) => file(None, name),
        None => error(Code::InvalidArgument, "the request is empty, or newer than this version of drey"),
    };
    ServerReflectionResponse {
        valid_host: request.host.clone(),
        original_request: Some(request),
        message_response: Some(response),
    }
}

fn file_with(symbol: &str) -> Option<&'static File> {
    FILES.iter().find(|file| file.symbols.contains(&symbol))
}

fn file(found: Option<&File>, asked: &str) -> MessageResponse {
    match found {
        Some(file) => MessageResponse::FileDescriptorResponse(FileDescriptorResponse {
            file_descriptor_proto: vec![Bytes::from_static(file.descriptor)],
        }),
        None => error(Code::NotFound, &format!("there is no {asked}")),
    }
}

fn error(code: Code, message: &str) -> MessageResponse {
    MessageResponse::ErrorResponse(ErrorResponse { error_code: code as i32, error_message: message.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::reflection::ExtensionRequest;

    fn ask(request: MessageRequest) -> MessageResponse {
        respond(ServerReflectionRequest { host: String::new(), message_request: Some(request) })
            .message_response
            .unwrap()
    }

    /// The code of an error, or 0.
    fn code(request: MessageRequest) -> i32 {
        match ask(request) {
            MessageResponse::ErrorResponse(error) => error.error_code,
            _ => 0,
        }
    }

    #[test]
    fn every_service_that_is_listed_is_described() {
        let MessageResponse::ListServicesResponse(list) = ask(MessageRequest::ListServices("*".into())) else {
            panic!("no list")
        };
        let names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
        for name in ["drey.v1.Kv", "drey.v1.Buckets", "drey.v1.Cluster", "grpc.health.v1.Health"] {
            assert!(names.iter().any(|listed| listed == name), "{names:?}");
        }
        for name in names {
            let MessageResponse::FileDescriptorResponse(file) = ask(MessageRequest::FileContainingSymbol(name)) else {
                panic!("no file")
            };
            assert!(!file.file_descriptor_proto[0].is_empty());
        }
    }

    #[test]
    fn methods_and_nested_types_are_found_and_nothing_else() {
        for symbol in ["drey.v1.Kv.Get", "drey.v1.Entry", "drey.v1.Member.Role", "drey.v1.ReadMode"] {
            assert_eq!(code(MessageRequest::FileContainingSymbol(symbol.into())), 0, "{symbol}");
        }
        assert_eq!(code(MessageRequest::FileByFilename("drey.proto".into())), 0);
        assert_eq!(code(MessageRequest::AllExtensionNumbersOfType("drey.v1.Entry".into())), 0);
        let missing = [
            MessageRequest::FileContainingSymbol("drey.v1".into()),
            MessageRequest::FileByFilename("other.proto".into()),
            MessageRequest::AllExtensionNumbersOfType("drey.v1.Nothing".into()),
            MessageRequest::FileContainingExtension(ExtensionRequest::default()),
        ];
        for request in missing {
            assert_eq!(code(request), Code::NotFound as i32);
        }
    }
}
