//! Refuses scripts, in a program that is built without the feature `scripts`.

use bytes::Bytes;
use drey_core::Error;
use drey_core::operation::Owner;
use drey_service::{Call, Overlay};

use crate::commands::Command;
use crate::interpreter::context::Context;
use crate::refusal::Refusal;
use crate::value::Value;

pub(crate) const NO_SCRIPTS: &str = "this drey was built without the feature `scripts`";

pub(crate) struct Sources;

impl Sources {
    pub(crate) fn find<'a>(_: Owner, mut names: impl Iterator<Item = &'a Bytes>, _: &[Bytes]) -> Option<Sources> {
        names.next().is_none().then_some(Sources)
    }
}

pub(crate) fn resolve(_: &Call, _: &str, _: &[Bytes]) -> Result<(Bytes, Bytes), Refusal> {
    Err(Refusal::limit(NO_SCRIPTS))
}

pub(crate) fn run(_: &Command, _: &[Bytes], _: &Sources, _: &mut Context, _: &mut Overlay) -> Result<Value, Refusal> {
    Err(Refusal::limit(NO_SCRIPTS))
}

pub(crate) async fn manage(
    _: &Call,
    _: &Bytes,
    _: &[Bytes],
    _: impl AsyncFnOnce() -> Result<u32, Error>,
) -> Result<Value, Refusal> {
    Err(Refusal::limit(NO_SCRIPTS))
}

pub(crate) fn kill(_: Option<u64>) -> u32 {
    0
}
