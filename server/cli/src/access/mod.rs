//! Secrets, certificates and tokens: the commands that create them, and the options that use them.

pub(crate) mod admit;
pub(crate) mod cert;
pub(crate) mod changes;
pub(crate) mod credentials;
mod homes;
pub(crate) mod issuers;
pub(crate) mod roles;
pub(crate) mod secret;
pub(crate) mod tenants;
pub(crate) mod tokens;

use drey_client::{Code, Error};

use crate::{Context, Failure};

/// `noun` is the command that has failed: `token`, `role` or `issuer`.
fn failed(context: &Context, noun: &str, what: &str, error: &Error) -> Failure {
    Failure::of_call(what, error, |code| match code {
        Code::InvalidArgument => format!("drey {noun} --help"),
        Code::NotFound | Code::Refused => context.suggest(&format!("{noun} ls")),
        code => context.suggest_for(code),
    })
}
