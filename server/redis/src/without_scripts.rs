//! Refuses scripts, in a program that is built without the feature `scripts`.

use bytes::Bytes;
use drey_service::{Call, Overlay};

use crate::refusal::Refusal;
use crate::value::Value;

const NO_SCRIPTS: &str = "ERR this drey was built without the feature `scripts`";

/// `EVAL` and `EVALSHA`.
pub(crate) async fn run(_: &Call, _: &str, _: &[Bytes], _: &mut Overlay) -> Result<Value, Refusal> {
    Err(Refusal::new(NO_SCRIPTS))
}

/// `SCRIPT`.
pub(crate) async fn manage(_: &Call, _: &Bytes, _: &[Bytes]) -> Result<Value, Refusal> {
    Err(Refusal::new(NO_SCRIPTS))
}
