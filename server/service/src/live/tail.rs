//! Streams the log lines and calls of this node or of another member.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::time::Duration;

use drey_client::proto::tail_item::Item as ProtoItem;
use drey_client::proto::{self, LogField, TailItem, TailRequest, TailResponse};
use drey_core::Error;
use drey_core::name::BucketName;
use drey_node::{OtherMember, runtime};
use futures_lite::{Stream, future, stream};
use tracing::Level;

use super::{Filter, Item, LogLine, News, Watch};
use crate::{Call, TIMEOUT_DEFAULT_MS};

/// How often the events for a watcher are sent. This is fast enough for people, and saves messages.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// After this many polls without events, an empty message shows that the node is alive.
const EMPTY_POLLS_MAX: u32 = 25;

/// The events on a node, as a stream.
pub type Tail = Pin<Box<dyn Stream<Item = Result<TailResponse, Error>>>>;

/// Streams the events on a node. Fails if the caller may not watch it.
pub async fn follow(call: &Call, mut request: TailRequest) -> Result<Tail, Error> {
    call.may_watch()?;
    let watcher = call.new_part(TIMEOUT_DEFAULT_MS);
    if let Some(other) = call.other_member(&request.member)? {
        request.member.clear();
        return Ok(Box::pin(of_other(other, request, watcher).await?));
    }
    // Tests without a node cannot watch.
    call.backend().node();
    let follows = request.follow.unwrap_or(true);
    let recent = request.recent as usize;
    let state = (Watch::start(filter(request)?, recent)?, watcher, true);
    Ok(Box::pin(stream::try_unfold(state, move |(watch, watcher, is_first)| async move {
        if !follows && !is_first {
            return Ok(None);
        }
        let mut news = watch.take();
        let mut empty_polls = if is_first { EMPTY_POLLS_MAX } else { 0 };
        while news.is_empty() && empty_polls < EMPTY_POLLS_MAX {
            runtime::sleep(POLL_INTERVAL).await;
            watcher.may_watch()?;
            (news, empty_polls) = (watch.take(), empty_polls + 1);
        }
        Ok(Some((message(news), (watch, watcher, false))))
    })))
}

/// Passes on the events of another member, as long as the caller may watch it.
async fn of_other(
    other: OtherMember,
    request: TailRequest,
    watcher: Call,
) -> Result<impl Stream<Item = Result<TailResponse, Error>>, Error> {
    let tail = other.ask(|client| async move { client.tail(request).await }).await?;
    Ok(stream::try_unfold((other, tail, watcher), |(other, mut tail, watcher)| async move {
        let (news, tail) = {
            let mut next = pin!(other.ask(|_| async move { tail.next().await.map(|news| (news, tail)) }));
            loop {
                let pause = async {
                    runtime::sleep(POLL_INTERVAL).await;
                    None
                };
                let received = future::or(async { Some(next.as_mut().await) }, pause).await;
                watcher.may_watch()?;
                if let Some(received) = received {
                    break received?;
                }
            }
        };
        Ok(news.map(|news| (news, (other, tail, watcher))))
    }))
}

fn filter(request: TailRequest) -> Result<Filter, Error> {
    let TailRequest { logs, calls, level, slower_than_us, bucket, .. } = request;
    if !bucket.is_empty() {
        BucketName::new(bucket.clone())?;
    }
    let is_all = !logs && !calls;
    let unknown = |_| Error::invalid("the level must be error, warn, info, debug or trace");
    Ok(Filter {
        logs: logs || is_all,
        calls: calls || is_all,
        level: if level.is_empty() { Level::TRACE } else { level.parse().map_err(unknown)? },
        slower_than: Duration::from_micros(slower_than_us),
        bucket: Some(bucket).filter(|bucket| !bucket.is_empty()),
    })
}

fn message(News { items, dropped, .. }: News) -> TailResponse {
    let items: VecDeque<Item> = items;
    TailResponse { items: items.into_iter().map(item).collect(), dropped }
}

fn item(item: Item) -> TailItem {
    let (at_ms, item) = match item {
        Item::Log(line) => (line.at_ms, ProtoItem::Log(log_line(&line))),
        Item::Call(at_ms, call) => (at_ms, ProtoItem::Call(*call)),
    };
    TailItem { at_ms, item: Some(item) }
}

fn log_line(line: &LogLine) -> proto::LogLine {
    let field = |(name, value): &(&'static str, String)| LogField { name: (*name).to_owned(), value: value.clone() };
    proto::LogLine {
        level: line.level.as_str().to_ascii_lowercase(),
        target: line.target.to_owned(),
        message: line.message.clone(),
        fields: line.fields.iter().map(field).collect(),
    }
}
