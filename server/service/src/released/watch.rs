//! A watch as a stream of changes.

use std::pin::Pin;

use drey_core::name::BucketName;
use drey_core::operation::Changes;
use drey_core::{Error, Version};
use drey_io::calls::watch::Watch;
use futures_lite::{Stream, StreamExt};

use crate::{Backend, Call, keys};

/// Changes, and the part of the call that holds their memory until they are sent
/// ([`Call::reply_part`]).
pub type ChangesWithCall<B = crate::AnyBackend> = (Changes, Call<B>);

/// The changes of a watch.
pub type ChangeStream<B> = Pin<Box<dyn Stream<Item = Result<ChangesWithCall<B>, Error>>>>;

/// Starts a watch, and returns its first changes at once, even if there are none.
pub async fn watch<B: Backend>(
    call: &Call<B>,
    bucket: BucketName,
    watch: Watch,
) -> Result<(ChangesWithCall<B>, ChangeStream<B>), Error> {
    let release = |(changes, call): keys::watch::ChangesWithCall<B>| (changes.into(), call);
    let (first, rest) = keys::watch::watch(call, bucket, watch).await?;
    Ok((release(first), Box::pin(rest.map(move |changes| changes.map(release)))))
}

/// Returns the version up to which all changes were sent.
pub fn sent_until(changes: &Changes) -> Version {
    Version(changes.next.0.saturating_sub(1))
}
