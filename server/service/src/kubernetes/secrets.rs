//! Hides the data of a Secret.
//!
//! Tools copy whole Secrets into annotations, some of them compressed. So this lists what may be
//! shown, and hides all else.

use super::tree::{Members, Node};
use crate::text::numbers::format_quantity;

/// The beginnings of annotations that only name other things.
const HARMLESS_ANNOTATIONS: [&str; 6] = [
    "kubernetes.io/service-account.name",
    "kubernetes.io/service-account.uid",
    "meta.helm.sh/release-name",
    "cert-manager.io/certificate-name",
    "cert-manager.io/common-name",
    "cert-manager.io/issuer-",
];

/// Whether the user has asked for the data of Secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    /// Only the names and sizes are shown.
    Hidden,
    /// All is shown.
    Shown,
}

impl Secrets {
    /// Returns the choice of an option such as `--show-secrets`.
    pub fn shown_if(is_asked: bool) -> Secrets {
        if is_asked { Secrets::Shown } else { Secrets::Hidden }
    }
}

pub(super) fn hide(secret: &mut Members<'_>) {
    for (name, node) in secret {
        match (&**name, node) {
            ("apiVersion" | "kind" | "type", Node::Data(_)) | ("immutable" | "…", Node::Word(_)) => {}
            ("metadata", Node::Map(metadata)) => hide_in_metadata(metadata),
            ("data" | "stringData", Node::Map(data)) => data.iter_mut().for_each(|(_, value)| hide_node(value)),
            (_, node) => hide_node(node),
        }
    }
}

fn hide_in_metadata(metadata: &mut Members<'_>) {
    let is_harmless = |name: &str| HARMLESS_ANNOTATIONS.iter().any(|harmless| name.starts_with(harmless));
    for (name, node) in metadata {
        match (&**name, node) {
            ("annotations", Node::Map(annotations)) => {
                annotations.iter_mut().filter(|(name, _)| !is_harmless(name)).for_each(|(_, value)| hide_node(value));
            }
            (name, node) if name == "annotations" || name.starts_with('#') => hide_node(node),
            _ => {}
        }
    }
}

fn hide_node(node: &mut Node<'_>) {
    let remark = match node {
        Node::Data(bytes) => format!("(hidden, {})", format_quantity(bytes.len() as u64, "byte")),
        _ => "(hidden)".to_owned(),
    };
    *node = Node::Hidden(remark, node.digest());
}
