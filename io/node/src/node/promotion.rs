//! A node's part in a forced promotion: its [vote](drey_core::recovery::promotion_vote), and its decision to continue
//! the cluster. Both are on disk before the node answers, so these functions wait for the disk.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use drey_core::Error;
use drey_core::recovery::promotion_vote::{Ballot, Phase, PromotionVote};
use serde::{Deserialize, Serialize};

use super::handle::NodeHandle;
use super::program_state::state_of;
use crate::files::identity::json_file;
use crate::repair::quorum_loss;
use crate::store::Engine;

const VOTE_FILE: &str = "promotion-vote.json";
/// A node that is promoted stops after this time, in which the operator gets its reply.
const STOP_AFTER: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
struct VoteFile {
    /// The vote counts only for the member and the epoch that cast it.
    incarnation: u64,
    epoch: u64,
    promised_ballot: u64,
    promised_to: String,
    voted_for: Option<String>,
}

/// Orders the changes of a node's vote and its decision.
#[derive(Default)]
struct VoteLock(Mutex<()>);

/// Returns what a node has agreed to.
pub fn promotion_vote(node: &NodeHandle) -> Result<PromotionVote, Error> {
    let identity = &node.shared.identity;
    let saved: Option<VoteFile> = json_file::load(&data_dir(node)?.join(VOTE_FILE)).map_err(refusal)?;
    let current = saved.filter(|saved| saved.incarnation == identity.incarnation && saved.epoch == identity.epoch);
    Ok(current.map_or_else(PromotionVote::default, |saved| PromotionVote {
        promised: Ballot { number: saved.promised_ballot, candidate: saved.promised_to },
        voted_for: saved.voted_for,
    }))
}

/// Lets a node take part in a phase of a ballot, and returns what it has agreed to afterwards.
pub fn accept_ballot(node: &NodeHandle, phase: Phase, ballot: &Ballot) -> Result<PromotionVote, Error> {
    let lock = state_of::<VoteLock>(node);
    let _held = lock.0.lock().unwrap_or_else(PoisonError::into_inner);
    check_runs(node)?;
    let data_dir = data_dir(node)?;
    let mut vote = promotion_vote(node)?;
    vote.accept(phase, ballot, quorum_loss::is_promotion_pending(data_dir))?;
    let file = VoteFile {
        incarnation: node.shared.identity.incarnation,
        epoch: node.shared.identity.epoch,
        promised_ballot: vote.promised.number,
        promised_to: vote.promised.candidate.clone(),
        voted_for: vote.voted_for.clone(),
    };
    json_file::save(&data_dir.join(VOTE_FILE), &file).map_err(refusal)?;
    Ok(vote)
}

/// Saves that a node continues as the only member of its cluster and fences all others, and stops it. Its next start
/// carries that out. A majority must have voted for `ballot`.
pub fn begin_forced_promotion(node: &NodeHandle, ballot: &Ballot) -> Result<(), Error> {
    let identity = &node.shared.identity;
    if identity.engine == Engine::Memory {
        return Err(Error::Refused(format!("{} has its data only in memory, and would lose it", identity.name)));
    }
    let lock = state_of::<VoteLock>(node);
    let _held = lock.0.lock().unwrap_or_else(PoisonError::into_inner);
    check_runs(node)?;
    let data_dir = data_dir(node)?;
    // Two operators can ask the same member at once.
    if quorum_loss::is_promotion_pending(data_dir) {
        return Ok(());
    }
    promotion_vote(node)?.check_is_promised(ballot)?;
    quorum_loss::begin_promotion(data_dir, ballot.number).map_err(refusal)?;
    tracing::warn!("an operator promotes this region by force: the node restarts as the only member");
    let stopping = node.clone();
    let stop = move || {
        thread::sleep(STOP_AFTER);
        stopping.begin_stop();
    };
    if thread::Builder::new().name("drey-promote".to_owned()).spawn(stop).is_err() {
        node.begin_stop();
    }
    Ok(())
}

/// Returns the lowest ballot that a node can draw. The ballot becomes the epoch of its promotion.
pub fn lowest_ballot(node: &NodeHandle) -> u64 {
    quorum_loss::next_epoch(&node.shared.identity)
}

fn check_runs(node: &NodeHandle) -> Result<(), Error> {
    match node.shared.ending.get() {
        Some(_) => Err(Error::NotReady("the node is stopping".to_owned())),
        None => Ok(()),
    }
}

fn data_dir(node: &NodeHandle) -> Result<&Path, Error> {
    let directories = node.shared.directories.as_ref();
    let lacks_files = || Error::Refused(format!("{} has no files, so it cannot vote", node.shared.identity.name));
    directories.map(|directories| directories.data.as_path()).ok_or_else(lacks_files)
}

fn refusal(error: impl ToString) -> Error {
    Error::Refused(error.to_string())
}
