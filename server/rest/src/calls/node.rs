//! The calls that a node answers without its shards: descriptions, and the page for browsers.

use bytes::Bytes;
use drey_service::Call;
use http::request::Parts;
use http::{HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::dashboard::{FileHeaders, Page};
use crate::answer::{Answer, Document, Json};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;
use crate::{dashboard, openapi};

calls! {
    /// Returns the name and the documentation of the program. Browsers get the dashboard.
    Root: GET "/" => root;
    /// Returns this description.
    OpenApi: GET "/openapi.json" => openapi;
}

impl Route {
    /// Returns whether the call needs no credentials. It is for people who are not logged in yet.
    pub(crate) fn is_for_everybody(self, request: &Parts) -> bool {
        match self {
            Route::Root => request.headers.get_all(header::ACCEPT).iter().any(|types| wants_html(types.as_bytes())),
            Route::OpenApi => false,
        }
    }
}

/// A description of the program.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Program {
    name: &'static str,
    version: &'static str,
    /// The path of the description of all calls.
    openapi: &'static str,
    documentation: &'static str,
}

/// Returns whether a client wants HTML. Browsers request it explicitly, and other programs accept
/// anything.
fn wants_html(types: &[u8]) -> bool {
    types.windows(HTML.len()).any(|part| part == HTML)
}

const HTML: &[u8] = b"text/html";

/// The headers of a browser.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct RootHeaders {
    #[serde(default)]
    #[schemars(skip)]
    accept: Vec<String>,
    #[serde(default)]
    #[schemars(skip)]
    accept_encoding: Vec<String>,
}

/// The page for browsers, or a description for programs.
#[derive(Debug)]
pub(crate) enum Root {
    Page(Page),
    Program(Json<Program>),
}

pub(crate) async fn root(call: &Call, input: Input<(), (), RootHeaders>) -> Result<Root, Refusal> {
    call.catch_up().await?;
    let RootHeaders { accept, accept_encoding } = input.headers;
    if accept.iter().any(|types| wants_html(types.as_bytes())) {
        return Ok(Root::Page(Page::new(dashboard::PAGE, &FileHeaders { accept_encoding })?));
    }
    Ok(Root::Program(Json(Program {
        name: "drey",
        version: env!("CARGO_PKG_VERSION"),
        openapi: "/openapi.json",
        documentation: "docs/rest.md in the source of drey",
    })))
}

impl Answer for Root {
    fn into_response(self) -> Response<Bytes> {
        match self {
            Root::Page(page) => page.into_response(),
            Root::Program(program) => {
                let mut response = program.into_response();
                response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
                response
            }
        }
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        let mut responses = Json::<Program>::describe(schemas);
        responses["200"]["content"]["text/html"] = Value::Object(Map::new());
        responses
    }
}

pub(crate) async fn openapi(call: &Call, _: Input<()>) -> Result<Document, Refusal> {
    // The reply is large, and costs the client nothing to request.
    call.catch_up().await?;
    Ok(Document(openapi::description()))
}
