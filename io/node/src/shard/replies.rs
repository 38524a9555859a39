//! Hands the replies of a turn to the other shards in batches.
//!
//! Waking a caller touches its channel and its task, which are in the caches of its own core. All writes of a bucket
//! pass through one shard, so that shard leaves this work to the shards of the callers.

use drey_core::Error;
use drey_core::operation::Reply;

use super::mail::Mail;
use super::waiting::Caller;
use crate::threads::mailbox::{ReplySender, SendError, Sender};

/// Replies, each with the channel to its caller.
pub(crate) type ReplyBatch = Vec<(ReplySender<Result<Reply, Error>>, Result<Reply, Error>)>;

/// Fewer replies for one shard are not worth a message.
const BATCHED_REPLIES_MIN: usize = 4;

/// The replies of the current turn for the callers on each other shard.
#[derive(Default)]
pub(super) struct Replies(Vec<ReplyBatch>);

impl Replies {
    pub(super) fn add(&mut self, caller: Caller, answer: Result<Reply, Error>) {
        let Some(shard) = caller.shard.map(|shard| shard.0 as usize) else {
            // The caller may no longer wait.
            return drop(caller.sender.send(answer));
        };
        if self.0.len() <= shard {
            self.0.resize_with(shard + 1, Vec::new);
        }
        self.0[shard].push((caller.sender, answer));
    }

    /// Sends all replies. `mailboxes` has the mailbox of each shard.
    pub(super) fn flush(&mut self, mailboxes: &[Sender<Mail>]) {
        for (batch, mailbox) in self.0.iter_mut().zip(mailboxes) {
            if batch.len() < BATCHED_REPLIES_MIN {
                deliver(batch);
            } else if let Err(SendError::Full(mail) | SendError::Closed(mail)) =
                mailbox.send(Mail::Replies(std::mem::take(batch)))
                && let Mail::Replies(mut refused) = mail
            {
                deliver(&mut refused);
            }
        }
    }
}

/// Wakes the callers of a batch, and leaves it empty.
pub(super) fn deliver(batch: &mut ReplyBatch) {
    // A caller may no longer wait.
    batch.drain(..).for_each(|(sender, answer)| drop(sender.send(answer)));
}

#[cfg(test)]
mod tests {
    use drey_core::ShardId;
    use futures_lite::future::{block_on, poll_once};

    use super::*;
    use crate::read_pool::ClientId;
    use crate::threads::mailbox::{mailbox, reply};

    #[test]
    fn replies_go_in_one_message_or_directly_if_the_mailbox_is_full() {
        let (sender, mut inbox) = mailbox(1);
        let mut replies = Replies::default();
        let [mut batched, direct] = [(); 2].map(|()| {
            let add = |_| {
                let (sender, answer) = reply();
                replies
                    .add(Caller { client: ClientId::default(), sender, shard: Some(ShardId(0)) }, Err(Error::NoLeader));
                answer
            };
            let answers: Vec<_> = (0..BATCHED_REPLIES_MIN).map(add).collect();
            replies.flush(std::slice::from_ref(&sender));
            answers
        });
        assert!(batched.iter_mut().all(|answer| block_on(poll_once(answer)).is_none()));
        let Some(Mail::Replies(mut batch)) = inbox.try_receive() else { panic!("no batch") };
        deliver(&mut batch);
        for answer in batched.into_iter().chain(direct) {
            assert_eq!(block_on(poll_once(answer)), Some(Ok(Err(Error::NoLeader))));
        }
    }
}
