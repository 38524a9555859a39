//! Reads all pages of a scan, for a client that makes one request at a time.

use drey_core::operation::{Entry, Operation, Page, ReadMode, ReadOp, Reply};
use drey_core::{Error, GroupId, ViewId};

use super::{Answer, ReplyOrigin, Request};

/// A scan in progress.
#[derive(Debug, Default)]
pub(super) struct Pages {
    entries: Vec<Entry>,
    /// The view of the next page, and the process that has it.
    next: Option<(ViewId, ReplyOrigin)>,
}

/// How a scan continues after a reply.
pub(super) enum Paged {
    /// With [`Pages::next`].
    More,
    /// This has the entries of all pages.
    Whole(Page),
    /// The process has ended, or a page was lost.
    Broken,
    /// The reply is no page.
    Other,
}

impl Pages {
    /// Returns the request for the next page, if a scan is in progress.
    pub(super) fn next(&self, group: GroupId) -> Option<Request> {
        let (view, origin) = self.next?;
        let operation = Operation::Read(group, ReadMode::Local, ReadOp::ScanNext { view });
        Some(Request { operation, host: Some(origin.host) })
    }

    /// Takes the answer to any request of the client.
    pub(super) fn take(&mut self, answer: Answer<'_>, origin: ReplyOrigin) -> Paged {
        let Pages { mut entries, next } = std::mem::take(self);
        // Another process may have a view with the same number.
        let has_moved = next.is_some_and(|(_, first)| (first.node, first.disturbed) != (origin.node, origin.disturbed));
        match answer {
            _ if has_moved => Paged::Broken,
            Answer::Reply(Reply::Page(page)) if page.next.is_some() && !origin.same_process => Paged::Broken,
            Answer::Reply(Reply::Page(page)) => {
                entries.extend(page.entries.iter().cloned());
                let Some(view) = page.next else { return Paged::Whole(Page { entries, ..page.clone() }) };
                *self = Pages { entries, next: Some((view, origin)) };
                Paged::More
            }
            Answer::Refused | Answer::Unknown | Answer::Error(Error::Compacted(_)) if next.is_some() => Paged::Broken,
            _ => Paged::Other,
        }
    }
}
