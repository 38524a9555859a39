//! `drey admit`: gives the certificate of a new node the rights of a member.

use std::path::PathBuf;

use clap::Args;
use drey_client::proto::AdmitRequest;
use drey_tls::admission_name_in;
use serde_json::json;

use crate::output::printable;
use crate::{Context, Exit, Failure};

/// Arguments of `drey admit`.
#[derive(Debug, Args)]
pub struct AdmitArgs {
    /// The SPIFFE ID of the certificate, or else its common name
    #[arg(required_unless_present = "certificate")]
    name: Option<String>,
    /// Take the name from this certificate
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    certificate: Option<PathBuf>,
    /// End the admission; remove the member first, or it admits itself again
    #[arg(long)]
    undo: bool,
}

pub(crate) async fn run(
    context: &mut Context,
    AdmitArgs { name, certificate, undo }: AdmitArgs,
) -> Result<(), Failure> {
    let in_file = certificate.as_deref().map(admission_name_in).transpose();
    let in_file = in_file
        .map_err(|error| Failure::usage("cannot read the certificate", &error.to_string(), "drey admit --help"))?;
    let name = in_file.or(name).unwrap_or_default();
    let what = "cannot change the admitted nodes";
    let changed = context.client.admit(AdmitRequest { name: name.clone(), undo }).await;
    let changed = changed.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?;
    let shown = printable(name.as_bytes());
    if undo && !changed {
        return Err(Failure::new(
            Exit::NotFound,
            what,
            format!("{shown} is not admitted"),
            context.suggest("token ls"),
        ));
    }
    if context.output.is_json() {
        return Ok(context.output.json(&json!({ "name": name, "is_admitted": !undo, "changed": changed }))?);
    }
    let state = if undo { "not admitted any more" } else { "admitted as those of members" };
    Ok(context.output.line(&format!("the certificates of {shown} are {state}"))?)
}
