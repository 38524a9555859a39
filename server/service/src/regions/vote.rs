//! The calls by which members [vote](drey_core::recovery::promotion_vote) on a forced promotion.

use drey_client::proto::{ClaimPromotionRequest, ClaimPromotionResponse};
use drey_core::Error;
use drey_core::recovery::promotion_vote::{Ballot, Phase, PromotionVote};
use drey_core::system::{Member, check_name};
use drey_node::calls::buckets::join_all;
use drey_node::node::promotion::{accept_ballot, promotion_vote};

use crate::Call;
use crate::large_json::on_own_thread;

/// `Cluster.ClaimPromotion`.
pub async fn claim(call: &Call, request: ClaimPromotionRequest) -> Result<ClaimPromotionResponse, Error> {
    call.administration_without_quorum()?;
    check_name(&request.member)?;
    let node = call.backend().node().clone();
    let phase = if request.vote { Phase::Vote } else { Phase::Promise };
    let ballot = Ballot { number: request.ballot, candidate: request.member };
    let take_part =
        move || if ballot.number == 0 { promotion_vote(&node) } else { accept_ballot(&node, phase, &ballot) };
    let vote = on_own_thread(take_part).await?;
    Ok(ClaimPromotionResponse { ballot: vote.promised.number, voted_for: vote.voted_for.unwrap_or_default() })
}

/// Returns what the members have agreed to, and changes nothing.
pub(super) async fn read_votes(call: &Call, voters: &[&Member], candidate: &str) -> Result<Vec<PromotionVote>, Error> {
    run_phase(call, voters, Phase::Promise, &Ballot { number: 0, candidate: candidate.to_owned() }).await
}

/// Asks the members to take part in a phase, and returns what they have agreed to. Fails unless all do.
pub(super) async fn run_phase(
    call: &Call,
    voters: &[&Member],
    phase: Phase,
    ballot: &Ballot,
) -> Result<Vec<PromotionVote>, Error> {
    let ask = async |voter: &Member| {
        let request = ClaimPromotionRequest {
            member: ballot.candidate.clone(),
            ballot: ballot.number,
            vote: phase == Phase::Vote,
        };
        let reply = match call.other_member(&voter.name)? {
            Some(other) => other.ask(|client| async move { client.claim_promotion(request).await }).await?,
            None => claim(call, request).await?,
        };
        let promised = Ballot { number: reply.ballot, candidate: String::new() };
        Ok(PromotionVote { promised, voted_for: Some(reply.voted_for).filter(|name| !name.is_empty()) })
    };
    join_all(voters.iter().map(|voter| Box::pin(ask(voter)))).await.into_iter().collect()
}
