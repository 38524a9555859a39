//! What the Redis interface adds to a node: it runs [tasks](crate::interpreter), and answers the questions
//! that concern the whole cluster.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::{Outcome, Overlay, Task, Waiter};
use drey_core::name::BucketName;
use drey_io::{Extension, NodeHandle};
use drey_service::{Backend, Call};
use prost::{Enumeration, Message};

use crate::interpreter::{interpret, script};
use crate::{hub, waiters};

/// Lets a node run the commands that its peers forward, and deliver their messages.
pub fn extend(node: &NodeHandle) {
    node.extend(&Redis);
}

pub(crate) struct Redis;

/// A question to each node.
#[derive(Message)]
pub(crate) struct Question {
    #[prost(enumeration = "Topic", tag = "1")]
    topic: i32,
    /// The caller's bucket.
    #[prost(bytes = "bytes", tag = "2")]
    bucket: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    strings: Vec<Bytes>,
    /// The caller, unless it is an administrator.
    #[prost(fixed64, optional, tag = "4")]
    owner: Option<u64>,
    #[prost(fixed64, repeated, tag = "5")]
    waiters: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Enumeration)]
pub(crate) enum Topic {
    /// Delivers pairs of channel and message. Counts the receivers of each.
    Publish = 0,
    /// Counts the subscribers of each channel.
    Subscribers = 1,
    /// Names the channels with subscribers, optionally those that match a pattern. Counts the nodes
    /// on which that would take too long.
    Channels = 2,
    /// Names the patterns with subscribers.
    Patterns = 3,
    /// Stops slow scripts, and counts them.
    Kill = 4,
    /// Wakes blocked clients.
    Wake = 5,
}

#[derive(Message)]
pub(crate) struct Answer {
    #[prost(uint32, repeated, tag = "1")]
    pub counts: Vec<u32>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub names: Vec<Bytes>,
}

impl Extension for Redis {
    fn run(&self, task: &Task, view: &mut Overlay) -> Outcome {
        let defect =
            |_| Outcome::Failed(Error::Refused("the commands met a defect in drey: see the leader's log".into()));
        catch_unwind(AssertUnwindSafe(|| interpret(task, view))).unwrap_or_else(defect)
    }

    fn wake(&self, woken: &[Waiter]) -> Option<Bytes> {
        let waiters =
            Some(waiters::wake(woken.iter().map(|waiter| waiter.number))).filter(|others| !others.is_empty())?;
        Some(Question { topic: Topic::Wake.into(), waiters, ..Question::default() }.encode_to_vec().into())
    }

    fn answer(&self, question: Bytes) -> Bytes {
        Question::decode(question).map(|question| question.answer().encode_to_vec().into()).unwrap_or_default()
    }
}

impl Question {
    fn answer(&self) -> Answer {
        let mut answer = Answer::default();
        let (Ok(topic), Ok(bucket)) = (Topic::try_from(self.topic), BucketName::new(self.bucket.to_vec())) else {
            return answer;
        };
        let strings = &self.strings;
        match topic {
            Topic::Publish => {
                answer.counts.extend(strings.as_chunks().0.iter().map(|pair| hub::deliver(&bucket, pair)))
            }
            Topic::Subscribers => {
                answer.counts.extend(strings.iter().map(|channel| hub::subscribers(&bucket, channel)))
            }
            Topic::Channels => {
                let found = hub::channels(&bucket, strings.first());
                answer.counts.push(found.is_none().into());
                answer.names = found.unwrap_or_default();
            }
            Topic::Patterns => answer.names = hub::patterns(&bucket),
            Topic::Wake => drop(waiters::wake(self.waiters.iter().copied())),
            Topic::Kill => answer.counts.push(script::kill(self.owner)),
        }
        answer
    }
}

/// Asks all nodes in reach, including this one. Returns the sums of their counts, and each name once.
pub(crate) async fn ask_all(
    call: &Call,
    topic: Topic,
    bucket: &BucketName,
    strings: Vec<Bytes>,
) -> Result<Answer, Error> {
    let owner = (!call.is_administrator()).then(|| call.owner().number());
    let question =
        Question { topic: topic.into(), bucket: bucket.as_bytes().clone(), strings, owner, waiters: Vec::new() };
    let mut all = question.answer();
    let Ok(node) = call.backend().node() else { return Ok(all) };
    for answer in node.ask_members(|| question.encode_to_vec().into()).await?.into_iter().flat_map(Answer::decode) {
        all.counts.iter_mut().zip(answer.counts).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        all.names.extend(answer.names);
    }
    all.names.sort_unstable();
    all.names.dedup();
    Ok(all)
}
