//! The description of the API (OpenAPI 3.1). It is generated from the [table of
//! calls](crate::routes), and from the types of their requests and replies.

use std::sync::LazyLock;

use bytes::Bytes;
use drey_service::Call;
use http::StatusCode;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::answer::{self, Answer};
use crate::body::RequestBody;
use crate::conditions::ReadConditions;
use crate::refusal::{ErrorBody, Refusal};
use crate::request::{Input, Parameters};
use crate::routes;

static DESCRIPTION: LazyLock<Bytes> = LazyLock::new(|| {
    let mut document = Document::new();
    routes::describe(&mut document);
    answer::json(&document.finish())
});

/// Returns the description as JSON. It is generated once.
pub(crate) fn description() -> Bytes {
    DESCRIPTION.clone()
}

type Describe<T> = fn(&mut SchemaGenerator) -> T;

/// A description to which calls are added.
pub(crate) struct Document {
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Document {
    fn new() -> Document {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
        });
        Document { schemas: settings.into_generator(), paths: Map::new() }
    }

    /// Describes a call by the types of its function.
    pub(crate) fn add<P, Q, H, T, A, F>(&mut self, call: (&str, &str, &str, &str), _: F)
    where
        P: Parameters,
        Q: Parameters,
        H: Parameters,
        T: RequestBody,
        A: Answer,
        F: AsyncFnOnce(&Call, Input<P, Q, H, T>) -> Result<A, Refusal>,
    {
        self.add_operation(call, [P::json_schema, Q::json_schema, H::json_schema], T::describe, A::describe);
    }

    /// This is not generic, so that all calls share its code.
    fn add_operation(
        &mut self,
        (path, method, name, summary): (&str, &str, &str, &str),
        [of_path, of_query, of_headers]: [Describe<Schema>; 3],
        body: Describe<Option<Value>>,
        responses: Describe<Map<String, Value>>,
    ) {
        let mut parameters = self.parameters(of_path, "path");
        parameters.extend(self.parameters(of_query, "query"));
        parameters.extend(self.parameters(of_headers, "header"));
        let mut responses = responses(&mut self.schemas);
        if method == "GET" {
            responses.insert("304".to_owned(), json!({ "description": "`If-None-Match` includes the reply." }));
            if responses["200"]["headers"]["ETag"].is_object() {
                parameters.extend(self.parameters(ReadConditions::json_schema, "header"));
            }
        }
        let has = |name: &str| parameters.iter().any(|parameter| parameter["name"] == name);
        let reads_history = has("at") || path.ends_with("/versions") || path.ends_with("/object");
        let body = body(&mut self.schemas);

        let errors = [
            (StatusCode::BAD_REQUEST, true, "The request is invalid."),
            (StatusCode::UNAUTHORIZED, true, "The cluster needs a valid token."),
            (StatusCode::FORBIDDEN, true, "The caller has no permission for this."),
            (
                StatusCode::NOT_FOUND,
                ["bucket", "key", "name", "id", "member", "check"].into_iter().any(has),
                "It does not exist.",
            ),
            (StatusCode::CONFLICT, method != "GET" || reads_history, "The current state does not allow it."),
            (
                StatusCode::PRECONDITION_FAILED,
                method == "GET" || has("if-match") || has("if-none-match"),
                "The condition was not met.",
            ),
            (StatusCode::GONE, has("last-event-id") || reads_history, "The node no longer has these changes."),
            (StatusCode::PAYLOAD_TOO_LARGE, body.is_some(), "The body is too large."),
            (StatusCode::UNSUPPORTED_MEDIA_TYPE, body.is_some(), "The body is compressed."),
            (StatusCode::TOO_MANY_REQUESTS, true, "A limit was reached: try again later."),
            (StatusCode::INTERNAL_SERVER_ERROR, true, "The node has damaged data."),
            (StatusCode::SERVICE_UNAVAILABLE, true, "There is no leader, or the node is not ready: try again."),
            (StatusCode::GATEWAY_TIMEOUT, true, "No reply in time. A write may have been applied."),
        ];
        let schema = self.schemas.subschema_for::<ErrorBody<'static>>();
        for (status, _, why) in errors.into_iter().filter(|(_, is_possible, _)| *is_possible) {
            let error = json!({ "description": why, "content": { "application/json": { "schema": schema } } });
            responses.insert(status.as_str().to_owned(), error);
        }
        for (status, what) in
            [(StatusCode::URI_TOO_LONG, "The URL is"), (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "The headers are")]
        {
            responses.insert(status.as_str().to_owned(), json!({ "description": format!("{what} too long.") }));
        }

        let mut operation = json!({
            "operationId": name,
            "summary": summary.trim(),
            "parameters": parameters,
            "responses": responses
        });
        if let Some(body) = body {
            operation["requestBody"] = body;
        }
        let path = path.replace("{*", "{");
        let methods = self.paths.entry(path).or_insert_with(|| json!({}));
        methods[method.to_lowercase()] = operation;
    }

    /// Returns the fields of a struct as parameters.
    fn parameters(&mut self, fields: Describe<Schema>, location: &str) -> Vec<Value> {
        let schema = fields(&mut self.schemas).to_value();
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let fields = schema["properties"].as_object().cloned().unwrap_or_default();
        let parameter = |(name, mut schema): (String, Value)| {
            remove_null(&mut schema);
            let description = schema.as_object_mut().and_then(|schema| schema.remove("description"));
            json!({
                "name": name,
                "in": location,
                "required": required.contains(&name.as_str().into()),
                "description": description,
                "schema": schema
            })
        };
        fields.into_iter().map(parameter).collect()
    }

    fn finish(mut self) -> Value {
        let schemas = self.schemas.take_definitions(true);
        let mut description = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "drey",
                "description": "A replicated, ordered key-value store.",
                "version": env!("CARGO_PKG_VERSION"),
                "license": { "name": "MIT OR Apache-2.0" }
            },
            "paths": self.paths,
            // A cluster without tokens needs none.
            "security": [{}, { "token": [] }],
            "components": {
                "schemas": schemas,
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } }
            }
        });
        bound_numbers(&mut description);
        description
    }
}

/// Removes null from a schema, because an optional parameter is left out instead.
fn remove_null(schema: &mut Value) {
    for list in ["type", "enum", "anyOf"] {
        if let Some(choices) = schema.get_mut(list).and_then(Value::as_array_mut) {
            choices.retain(|choice| !choice.is_null() && choice != "null" && choice["type"] != "null");
        }
    }
}

/// Adds the minimum and maximum of each number, because its format alone does not state them.
fn bound_numbers(schema: &mut Value) {
    match schema {
        Value::Array(schemas) => schemas.iter_mut().for_each(bound_numbers),
        Value::Object(object) => {
            let (min, max): (Value, Value) = match object.get("format").and_then(Value::as_str) {
                Some("uint64") => (0.into(), u64::MAX.into()),
                Some("uint32") => (0.into(), u32::MAX.into()),
                Some("int64") => (i64::MIN.into(), i64::MAX.into()),
                _ => return object.values_mut().for_each(bound_numbers),
            };
            object.insert("minimum".to_owned(), min);
            object.insert("maximum".to_owned(), max);
        }
        _ => {}
    }
}
