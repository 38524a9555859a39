//! Makes the values that Kubernetes stores readable for people.
//!
//! | the value begins with | and is |
//! | --- | --- |
//! | `k8s\0` | an envelope in protobuf, with the kind and the object |
//! | `{` | JSON with `apiVersion`, `kind` and `metadata.name`, such as a custom resource |
//! | `k8s:enc:` | encrypted, after the names of its provider and its key |
//!
//! [`from_protobuf`] and [`from_json`] make a [`tree`] of it, the first with the names in [`schema`].
//! [`secrets`] hides a part of the tree, and [`lines`] formats it. Any client can write these bytes,
//! so each step has limits, and all text is escaped.

mod from_json;
mod from_protobuf;
mod lines;
mod schema;
mod secrets;
#[cfg(test)]
mod tests;
mod tree;

use std::fmt;

use drey_core::printable::printable;

use drey_core::codec::protobuf::Fields;
pub use lines::{Field, changes};
pub use secrets::Secrets;
use tree::{Members, Node};

const PROTOBUF_MARK: &[u8] = b"k8s\0";
const ENCRYPTED_MARK: &[u8] = b"k8s:enc:";
/// More than a name of Kubernetes can have.
const NAME_BYTES_MAX: usize = 320;

/// A value of Kubernetes. It is displayed as its kind and its name: `Pod default/web`.
#[derive(Debug)]
pub struct Object<'a> {
    api_version: String,
    kind: String,
    namespace: String,
    name: String,
    body: Body<'a>,
}

#[derive(Debug)]
enum Body<'a> {
    /// None if the envelope is damaged.
    Protobuf(Option<&'a [u8]>),
    Json(&'a [u8]),
    Encrypted(&'a [u8]),
}

impl<'a> Object<'a> {
    /// Recognizes an object. Its fields are decoded later.
    pub fn of(value: &'a [u8]) -> Option<Object<'a>> {
        if let Some(envelope) = value.strip_prefix(PROTOBUF_MARK) {
            return Object::of_envelope(envelope);
        }
        if let Some(encrypted) = value.strip_prefix(ENCRYPTED_MARK) {
            return Some(Object {
                api_version: String::new(),
                kind: "Encrypted".to_owned(),
                namespace: String::new(),
                name: String::new(),
                body: Body::Encrypted(encrypted),
            });
        }
        from_json::object(value)
    }

    fn of_envelope(envelope: &'a [u8]) -> Option<Object<'a>> {
        let types = Fields(envelope).find_bytes(1)?;
        let message = Fields(envelope).find_bytes(2);
        let metadata = message.and_then(|message| Fields(message).find_bytes(1)).unwrap_or_default();
        Some(Object {
            api_version: name_of(Fields(types).find_bytes(1)?),
            kind: name_of(Fields(types).find_bytes(2)?),
            namespace: name_of(Fields(metadata).find_bytes(3).unwrap_or_default()),
            name: name_of(Fields(metadata).find_bytes(1).unwrap_or_default()),
            body: Body::Protobuf(message),
        })
    }

    /// Returns its kind, such as `Pod`, or else `Encrypted`.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Returns whether its bytes must not be shown until the user asks.
    pub fn is_secret(&self) -> bool {
        self.kind == "Secret"
    }

    /// Returns its fields as indented lines, which look like YAML.
    pub fn lines(&self, secrets: Secrets) -> Vec<String> {
        lines::indented(&self.tree(secrets))
    }

    /// Returns its fields with their paths, to compare them.
    pub fn fields(&self, secrets: Secrets) -> Vec<Field> {
        lines::flat(&self.tree(secrets))
    }

    fn tree(&self, secrets: Secrets) -> Members<'_> {
        let mut members = match self.body {
            Body::Protobuf(message) => {
                let types = [("apiVersion", &self.api_version), ("kind", &self.kind)];
                let mut members = Vec::from(types.map(|(name, text)| (name.into(), Node::data(text.as_bytes()))));
                members.extend(match message {
                    Some(message) => from_protobuf::members(message, schema::of_kind(&self.api_version, &self.kind)),
                    None => vec![tree::damaged()],
                });
                members
            }
            Body::Json(json) => from_json::members(json),
            Body::Encrypted(rest) => encrypted_members(rest),
        };
        tree::shorten_managed_fields(&mut members);
        if self.is_secret() && secrets == Secrets::Hidden {
            secrets::hide(&mut members);
        }
        members
    }
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Object { kind, namespace, name, .. } = self;
        match (namespace.is_empty(), name.is_empty()) {
            _ if matches!(self.body, Body::Encrypted(_)) => write!(f, "encrypted by Kubernetes"),
            (_, true) => write!(f, "{kind}"),
            (true, false) => write!(f, "{kind} {name}"),
            (false, false) => write!(f, "{kind} {namespace}/{name}"),
        }
    }
}

/// Describes what follows the mark: `aescbc:v1:NAME:` or `kms:v2:NAME:`, and the encrypted bytes.
fn encrypted_members(rest: &[u8]) -> Members<'_> {
    let mut parts = rest.splitn(4, |byte| *byte == b':').map(Node::data);
    let names = ["encryptedBy", "version", "keyName", "data"];
    names.into_iter().map_while(|name| Some((name.into(), parts.next()?))).collect()
}

/// Returns the beginning of a name, escaped.
fn name_of(bytes: &[u8]) -> String {
    printable(&String::from_utf8_lossy(&bytes[..bytes.len().min(NAME_BYTES_MAX)]), NAME_BYTES_MAX)
}
