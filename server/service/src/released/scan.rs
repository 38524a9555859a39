//! A scan as a stream of pages.

use std::pin::Pin;
use std::task::{Context, Poll};

use drey_core::Error;
use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::{Moment, Page, ReadMode};
use futures_lite::Stream;

use crate::keys::scan;
pub use crate::keys::scan::{Scan, range};
use crate::{Backend, Call};

/// A page, and the part of the call that holds its memory until the page is sent
/// ([`Call::reply_part`]).
pub type PageWithCall<B = crate::AnyBackend> = (Page, Call<B>);

/// The pages of a scan. Each page is fetched after the one before it was taken.
pub struct Pages<B: Backend>(scan::Pages<B>);

/// Starts a scan. If the caller has set a deadline, it applies to all pages together.
pub async fn scan<B: Backend>(call: &Call<B>, bucket: BucketName, scan: Scan) -> Result<Pages<B>, Error> {
    scan_at(call, bucket, scan, None).await
}

/// Like [`scan()`]. With `at`, reads a past state of a bucket with history.
pub async fn scan_at<B: Backend>(
    call: &Call<B>,
    bucket: BucketName,
    scan: Scan,
    at: Option<Moment>,
) -> Result<Pages<B>, Error> {
    scan::scan_at(call, bucket, scan, at).await.map(Pages)
}

/// Like [`scan()`], with the parts of collections.
pub async fn scan_elements<B: Backend>(
    call: &Call<B>,
    bucket: BucketName,
    mode: ReadMode,
    range: KeyRange,
    position: u64,
) -> Result<Pages<B>, Error> {
    scan::scan_elements(call, bucket, mode, range, position).await.map(Pages)
}

impl<B: Backend> Stream for Pages<B> {
    type Item = Result<PageWithCall<B>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.0).poll_next(context).map_ok(|(page, call)| (page.into(), call))
    }
}
