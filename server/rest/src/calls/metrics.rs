//! Metrics for Prometheus, in the format that the scraper requests.

use bytes::Bytes;
use drey_service::Call;
use drey_service::metrics::{self, Format};
use http::{HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::answer::Answer;
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns the metrics of this node, for Prometheus.
    Metrics: GET "/metrics" => metrics;
}

const OPEN_METRICS: &str = "application/openmetrics-text";

/// The headers of a scraper.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ScrapeHeaders {
    // In OpenAPI, the content types of the response describe this.
    #[serde(default)]
    #[schemars(skip)]
    accept: Vec<String>,
}

impl ScrapeHeaders {
    /// Returns the format to use. Scrapers that support OpenMetrics name it.
    fn format(&self) -> Format {
        let is_named = self.accept.iter().any(|types| types.to_ascii_lowercase().contains(OPEN_METRICS));
        if is_named { Format::OpenMetrics } else { Format::Plain }
    }
}

/// Metrics as text, with their format.
#[derive(Debug)]
pub(crate) struct Metrics(Format, String);

pub(crate) async fn metrics(call: &Call, input: Input<(), (), ScrapeHeaders>) -> Result<Metrics, Refusal> {
    // The reply is large, and costs the client nothing to request.
    call.catch_up().await?;
    let format = input.headers.format();
    Ok(Metrics(format, metrics::metrics(call, format).await?))
}

impl Answer for Metrics {
    fn into_response(self) -> Response<Bytes> {
        let Metrics(format, text) = self;
        let mut response = Response::new(Bytes::from(text));
        let content_type = HeaderValue::from_static(match format {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Plain => "text/plain; version=0.0.4; charset=utf-8",
        });
        response.headers_mut().insert(header::CONTENT_TYPE, content_type);
        response.headers_mut().insert(header::VARY, HeaderValue::from_static("accept"));
        response
    }

    fn describe(_: &mut SchemaGenerator) -> Map<String, Value> {
        let content = json!({ "text/plain": {}, OPEN_METRICS: {} });
        Map::from_iter([("200".to_owned(), json!({ "description": "The metrics.", "content": content }))])
    }
}
