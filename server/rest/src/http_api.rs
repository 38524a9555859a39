//! Carries the calls of another product's HTTP API: see [`HttpApi`].

use drey_service::budgets::in_transit::CallGuard;
use drey_service::http_api::HttpApi;
use drey_service::{Call, TIMEOUT_DEFAULT_MS};
use http::Response;
use http::request::Parts;
use http_body_util::Full;
use hyper::body::Incoming;

use crate::body;
use crate::events::ReplyBody;
use crate::refusal::Refusal;

pub(crate) async fn answer(
    call: &Call,
    guard: CallGuard,
    api: &dyn HttpApi,
    head: &Parts,
    body: &mut Incoming,
) -> Result<Response<ReplyBody>, Refusal> {
    let bytes_max = api.admit(call, head)?;
    body::check_encoding(&head.headers)?;
    let mut left_ms = TIMEOUT_DEFAULT_MS;
    // A read may block, and must not hold the memory of a body meanwhile.
    let (request, reserved) = match head.method.is_safe() {
        true => Default::default(),
        false => body::receive(body, call.client(), bytes_max, &mut left_ms).await?,
    };
    call.begin(reserved, left_ms, false);
    call.keep_request();
    let (head, bytes) = api.answer(call, head, request).await.into_parts();
    Ok(Response::from_parts(head, ReplyBody::Whole(Full::new(call.reply_assembled(bytes, guard)?))))
}
