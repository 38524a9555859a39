//! The admission of nodes by the names of their certificates.

use drey_client::proto::{AdmitRequest, AdmitResponse};
use drey_core::Error;
use drey_core::printable::printable;
use drey_core::system::access::{NAME_BYTES_MAX, Record};

use crate::Call;

/// Returns the refusal of a node whose certificate is not admitted.
pub(crate) fn advice(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:/".contains(&byte);
    let is_safe_in_shell = name.bytes().all(is_plain) && name.starts_with(|first: char| first.is_ascii_alphanumeric());
    let argument = if is_safe_in_shell { name } else { "--certificate FILE" };
    format!(
        "the certificate {:?} is not admitted as that of a member: an administrator admits it with `drey admit \
         {argument}`",
        printable(name, NAME_BYTES_MAX)
    )
}

/// `Cluster.Admit`.
pub async fn admit(call: &Call, AdmitRequest { name, undo }: AdmitRequest) -> Result<AdmitResponse, Error> {
    let administration = call.administration().await?;
    if name.is_empty() {
        return Err(Error::invalid("the certificate has no name"));
    }
    let record = Record::AdmittedNode(name.clone());
    record.validate()?;
    let action = format!("{} the node certificate {name}", if undo { "dismiss" } else { "admit" });
    let changed = administration.change_access(&action, async |identities, change| {
        if undo {
            change.remove(identities, record.name());
        } else if call.backend().access().has_or_had_identity(&name) {
            return Err(Error::Refused(format!(
                "{:?} is or was the name of an identity, so its certificates cannot be those of a member",
                printable(&name, NAME_BYTES_MAX)
            )));
        } else if !identities.is_admitted(&name) {
            change.put(identities, record.clone());
        }
        Ok(AdmitResponse { changed: !change.is_empty() })
    });
    changed.await
}
