//! Carries the calls of another protocol as JSON, in the manner of grpc-gateway: see
//! [`drey_service::rpc`].

use bytes::Bytes;
use drey_service::Call;
use drey_service::budgets::in_transit::CallGuard;
use drey_service::rpc::{Code, Method, Route, Status, TIMEOUT_DEFAULT_MS};
use futures_lite::{StreamExt, stream};
use http::request::Parts;
use http::{Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::json;

use crate::answer::JSON;
use crate::body;
use crate::events::ReplyBody;

pub(crate) async fn answer(
    call: &Call,
    guard: CallGuard,
    route: Route,
    head: &Parts,
    body: &mut Incoming,
) -> Response<ReplyBody> {
    let (status, body) = match serve(call, guard, route, head, body).await {
        Ok(body) => (StatusCode::OK, body),
        Err(Status { code, message }) => {
            let error = json!({ "error": message, "code": code as i32, "message": message });
            (http_status(code), ReplyBody::Whole(Full::new(call.reply_part(error.to_string().into()))))
        }
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, JSON);
    response
}

async fn serve(
    call: &Call,
    guard: CallGuard,
    route: Route,
    head: &Parts,
    body: &mut Incoming,
) -> Result<ReplyBody, Status> {
    route.admit(call)?;
    // A browser sends a GET from any page.
    if head.method != http::Method::POST && !(route.is_public && head.method.is_safe()) {
        return Err(Status::new(Code::Unimplemented, "Method Not Allowed"));
    }
    body::check_encoding(&head.headers)?;
    let mut left_ms = TIMEOUT_DEFAULT_MS;
    let (request, reserved) = body::receive(body, call.client(), route.request_bytes_max(call), &mut left_ms).await?;
    call.begin(reserved, left_ms, false);
    match route.method {
        Method::Unary(serve) => {
            let response = serve(call, route.head, request).await?;
            let response = call.reply_assembled(response, guard).map_err(|error| (route.refuse)(call, error))?;
            Ok(ReplyBody::Whole(Full::new(response)))
        }
        Method::Stream(serve) => {
            let responses = serve(call.new_part(left_ms), route.head, stream::once(Ok(request)).boxed_local())?;
            let call = call.new_part(0);
            let events = responses.map(move |part| part.unwrap_or_else(|status| call.reply_part(last_line(status))));
            Ok(ReplyBody::Events { events: Box::pin(events), _call: guard })
        }
    }
}

/// Returns the error that ends a stream. Clients know its code under one of two names.
fn last_line(Status { code, message }: Status) -> Bytes {
    let (number, http_code) = (code as i32, http_status(code).as_u16());
    let error = json!({ "code": number, "grpc_code": number, "http_code": http_code, "message": message });
    format!("{}\n", json!({ "error": error })).into()
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
