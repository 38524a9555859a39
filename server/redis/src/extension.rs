//! What the Redis interface adds to a node: it runs [tasks](crate::interpreter), and answers the questions
//! that concern the whole cluster.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use drey_core::Error;
use drey_core::executor::{Outcome, Overlay, Task, Waiter};
use drey_core::name::BucketName;
use drey_node::extension::extend_with;
use drey_node::extension::questions::Awaited;
use drey_node::{Extension, NodeHandle};
use drey_service::Call;
use prost::Message;

use crate::commands::cursors;
use crate::connection::calls;
use crate::hub::Space;
use crate::interpreter::{interpret, script};
use crate::node_state::NodeState;
use crate::questions::{Answer, Question, Topic};
use crate::{failover, waiters};

/// Lets a node run the commands that its peers forward, and deliver their messages.
pub fn extend(node: &NodeHandle) {
    extend_with(node, NodeState::of_node(node));
}

impl Extension for NodeState {
    fn run(&self, task: &Task, view: &mut Overlay) -> Outcome {
        let defect =
            |_| Outcome::Failed(Error::Refused("the commands met a defect in drey: see the leader's log".into()));
        catch_unwind(AssertUnwindSafe(|| interpret(task, view, &self.hub))).unwrap_or_else(defect)
    }

    fn wake(&self, woken: &[Waiter]) -> Option<Bytes> {
        let waiters =
            Some(waiters::wake(woken.iter().map(|waiter| waiter.number))).filter(|others| !others.is_empty())?;
        Some(Question { topic: Topic::Wake.into(), waiters, ..Question::default() }.encode_to_vec().into())
    }

    fn answer(&self, question: Bytes) -> Bytes {
        Question::decode(question).map(|question| question.answer(self).encode_to_vec().into()).unwrap_or_default()
    }
}

impl Question {
    fn answer(&self, shared: &NodeState) -> Answer {
        let mut answer = Answer::default();
        let (Ok(topic), Ok(bucket)) = (Topic::try_from(self.topic), BucketName::new(self.bucket.to_vec())) else {
            return answer;
        };
        let strings = &self.strings;
        let is_sharded = matches!(topic, Topic::ShardPublish | Topic::ShardSubscribers | Topic::ShardChannels);
        let space = if is_sharded { Space::Sharded } else { Space::Plain };
        match topic {
            Topic::Publish | Topic::ShardPublish => {
                answer.counts.extend(strings.as_chunks().0.iter().map(|pair| shared.hub.deliver(&bucket, space, pair)))
            }
            Topic::Subscribers | Topic::ShardSubscribers => {
                answer.counts.extend(strings.iter().map(|channel| shared.hub.subscribers(&bucket, space, channel)))
            }
            Topic::Channels | Topic::ShardChannels => {
                let found = shared.hub.channels(&bucket, space, strings.first());
                answer.counts.push(found.is_none().into());
                answer.names = found.unwrap_or_default();
            }
            Topic::Patterns => answer.names = shared.hub.patterns(&bucket),
            Topic::Wake => drop(waiters::wake(self.waiters.iter().copied())),
            Topic::Kill => answer.counts.push(script::kill(self.owner)),
            Topic::Beat => answer.beat = self.beat.clone().and_then(|beat| failover::answer(shared, beat)),
            Topic::Clients => {
                answer.names =
                    self.clients.as_ref().map(|filter| shared.clients.lines(self.owner, filter)).unwrap_or_default()
            }
            Topic::KillClients => answer.counts.extend(
                self.clients.as_ref().map(|filter| shared.clients.kill(&shared.recipients, self.owner, filter)),
            ),
            Topic::SlowCalls | Topic::ForgetSlowCalls | Topic::LatestCalls => {
                answer = calls::answer(topic, self, shared)
            }
            Topic::Cursor => {
                answer.names.extend(self.owner.and_then(|owner| cursors::last_key(owner, &bucket, self.cursor)))
            }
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
    ask(call, Question { bucket: bucket.as_bytes().clone(), strings, ..question(call, topic) }).await
}

/// Returns a question of the caller, without its details.
pub(crate) fn question(call: &Call, topic: Topic) -> Question {
    let owner = (!call.is_administrator()).then(|| call.owner().number());
    Question { topic: topic.into(), bucket: BucketName::DEFAULT.as_bytes().clone(), owner, ..Question::default() }
}

/// Returns the key after which a cursor of any node continues.
pub(crate) async fn ask_for_cursor(call: &Call, bucket: &BucketName, cursor: u64) -> Result<Option<Bytes>, Error> {
    let (topic, bucket, owner) = (Topic::Cursor.into(), bucket.as_bytes().clone(), Some(call.owner().number()));
    Ok(ask(call, Question { topic, bucket, owner, cursor, ..Question::default() }).await?.names.into_iter().next())
}

/// Like [`ask_all`], for any question.
pub(crate) async fn ask(call: &Call, question: Question) -> Result<Answer, Error> {
    let mut all = question.answer(&NodeState::of(call.backend()));
    let node = call.backend().node();
    let is_message = matches!(question.topic(), Topic::Publish | Topic::ShardPublish);
    let awaited = if is_message { Awaited::Near } else { Awaited::All };
    let answers = node.ask_and_await(awaited, || question.encode_to_vec().into()).await?;
    for answer in answers.into_iter().flat_map(Answer::decode) {
        all.counts.iter_mut().zip(answer.counts).for_each(|(sum, count)| *sum = sum.saturating_add(count));
        all.names.extend(answer.names);
        all.calls.extend(answer.calls);
        all.positions.extend(answer.positions);
    }
    all.names.sort();
    all.names.dedup();
    Ok(all)
}
