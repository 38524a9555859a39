//! Serves the files of the [`dashboard`]. They are the same for everybody, and have no data of the cluster. The page
//! gets its data from the other calls, which need a [login](super::login) if the cluster has tokens.

use bytes::Bytes;
use drey_service::Call;
use http::{HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::answer::Answer;
use crate::dashboard::{self, File};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns a file of the dashboard.
    DashboardFile: GET "/dashboard/{*name}" => file;
}

/// The parameters in the path of a file of the dashboard.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct FilePath {
    /// The path of the file.
    name: String,
}

/// The headers with which a browser requests a file.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct FileHeaders {
    #[serde(default)]
    #[schemars(skip)]
    pub(crate) accept_encoding: Vec<String>,
}

/// A file of the dashboard, in the form that the browser accepts.
#[derive(Debug)]
pub(crate) struct Page {
    file: &'static File,
    takes_gzip: bool,
}

impl Page {
    pub(crate) fn new(path: &str, headers: &FileHeaders) -> Result<Page, Refusal> {
        let file = dashboard::file(path).ok_or_else(|| Refusal::no_such_path("the dashboard has no such file"))?;
        Ok(Page { file, takes_gzip: headers.accept_encoding.iter().any(|codings| takes_gzip(codings)) })
    }
}

/// Returns whether a value of `Accept-Encoding` names gzip, with a weight above zero.
fn takes_gzip(codings: &str) -> bool {
    codings.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
    })
}

pub(crate) async fn file(call: &Call, input: Input<FilePath, (), FileHeaders>) -> Result<Page, Refusal> {
    call.catch_up().await?;
    Page::new(&input.path.name, &input.headers)
}

impl Answer for Page {
    fn into_response(self) -> Response<Bytes> {
        let Page { file, takes_gzip } = self;
        let compressed = file.compressed.as_ref().filter(|_| takes_gzip);
        let form = compressed.unwrap_or(&file.plain);
        let mut response = Response::new(form.bytes.clone());
        let headers = response.headers_mut();
        headers.insert(header::ETAG, form.entity_tag.clone());
        // A browser must check whether its copy is still current, because nodes are upgraded.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.insert(header::VARY, HeaderValue::from_static("accept, accept-encoding"));
        headers.insert(header::CONTENT_TYPE, file.content_type.clone());
        headers.insert(header::CONTENT_SECURITY_POLICY, dashboard::policy().clone());
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        if compressed.is_some() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }

    fn describe(_: &mut SchemaGenerator) -> Map<String, Value> {
        let content = json!({ "text/html": {}, "image/svg+xml": {} });
        Map::from_iter([("200".to_owned(), json!({ "description": "The file.", "content": content }))])
    }
}
