//! The probes of supervisors and load balancers. They take etcd's parameters, and need no credentials.

use bytes::Bytes;
use drey_service::Call;
use drey_service::status::probes::{self, Exclusions};
use http::{HeaderValue, Response, header};
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::answer::{Answer, Json};
use crate::refusal::Refusal;
use crate::request::Input;
use crate::routes::calls;

calls! {
    /// Returns whether this node can serve buckets, and has disk space for writes.
    Health: GET "/health" => health;
    /// Returns whether this node can serve buckets, for load balancers.
    Ready: GET "/readyz" => ready;
    /// Runs one of etcd's checks of readiness.
    ReadyCheck: GET "/readyz/{check}" => ready_check;
    /// Returns whether the process responds, for tools that restart it.
    Live: GET "/livez" => live;
    /// Runs one of etcd's checks of liveness.
    LiveCheck: GET "/livez/{check}" => live_check;
}

/// The reply of a node that works.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Probe {
    /// Always `ok`. Otherwise, the reply is an error.
    status: &'static str,
}

const OK: Probe = Probe { status: "ok" };

/// The reply of a node that can serve buckets.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Health {
    /// Always `true`, for the clients of etcd.
    health: &'static str,
    #[serde(flatten)]
    probe: Probe,
}

/// The parameters of `/health`.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct HealthQuery {
    /// An alarm to ignore: `NOSPACE`.
    #[serde(default)]
    exclude: Vec<String>,
    /// With `true`, the node needs no leader.
    serializable: Option<String>,
}

/// The parameters of `/readyz` and `/livez`.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct ChecksQuery {
    /// A check to leave out, such as `linearizable_read`.
    #[serde(default)]
    exclude: Vec<String>,
    /// With any value, or none: lists the checks as text.
    verbose: Option<String>,
}

/// One check.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct CheckPath {
    /// Its name, such as `serializable_read`.
    check: String,
}

/// The reply of a node that has passed its checks.
#[derive(Debug)]
pub(crate) enum Passed {
    Brief(Json<Probe>),
    Verbose(String),
}

pub(crate) async fn health(call: &Call, input: Input<(), HealthQuery>) -> Result<Json<Health>, Refusal> {
    let HealthQuery { exclude, serializable } = input.query;
    let exclusions = Exclusions { names: exclude, is_serializable: serializable.as_deref() == Some("true") };
    probes::Probe::Health.run(call.backend(), &exclusions)?;
    Ok(Json(Health { health: "true", probe: OK }))
}

pub(crate) async fn live(call: &Call, input: Input<(), ChecksQuery>) -> Result<Passed, Refusal> {
    run(call, probes::Probe::Live, input.query)
}

pub(crate) async fn ready(call: &Call, input: Input<(), ChecksQuery>) -> Result<Passed, Refusal> {
    run(call, probes::Probe::Ready, input.query)
}

pub(crate) async fn live_check(call: &Call, input: Input<CheckPath, ChecksQuery>) -> Result<Passed, Refusal> {
    run_one(call, probes::Probe::Live, &input.path.check, input.query)
}

pub(crate) async fn ready_check(call: &Call, input: Input<CheckPath, ChecksQuery>) -> Result<Passed, Refusal> {
    run_one(call, probes::Probe::Ready, &input.path.check, input.query)
}

fn run_one(call: &Call, probe: probes::Probe, check: &str, query: ChecksQuery) -> Result<Passed, Refusal> {
    let unknown = || Refusal::no_such_path(format!("there is no such check: use {}", probe.checks().join(", ")));
    run(call, probe, ChecksQuery { exclude: probe.only(check).ok_or_else(unknown)?.names, ..query })
}

fn run(call: &Call, probe: probes::Probe, ChecksQuery { exclude, verbose }: ChecksQuery) -> Result<Passed, Refusal> {
    let exclusions = Exclusions { names: exclude, is_serializable: false };
    probe.run(call.backend(), &exclusions)?;
    if verbose.is_none() {
        return Ok(Passed::Brief(Json(OK)));
    }
    let passed = probe.checks().iter().filter(|check| !exclusions.names.iter().any(|name| name == *check));
    Ok(Passed::Verbose(passed.map(|check| format!("[+]{check} ok\n")).chain(["ok\n".to_owned()]).collect()))
}

impl Answer for Passed {
    fn into_response(self) -> Response<Bytes> {
        match self {
            Passed::Brief(json) => json.into_response(),
            Passed::Verbose(text) => {
                let mut response = Response::new(Bytes::from(text));
                response
                    .headers_mut()
                    .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
                response
            }
        }
    }

    fn describe(schemas: &mut SchemaGenerator) -> Map<String, Value> {
        let mut responses = Json::<Probe>::describe(schemas);
        responses["200"]["content"]["text/plain"] = Value::Object(Map::new());
        responses
    }
}
