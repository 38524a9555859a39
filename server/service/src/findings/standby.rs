//! The rule about a standby region that a forced promotion could not rely on.

use drey_client::proto::Finding;
use drey_core::system::Vote;

use super::sample::{Sample, Samples};
use crate::json::regions::describe_lag;

/// A lag is a finding once it is this long, or has been unknown for this long.
const LAG_MS: u64 = 10_000;

pub(super) fn lagging_standby(samples: &Samples) -> Vec<Finding> {
    own_lag(samples).into_iter().chain(regions_out_of_reach(samples)).collect()
}

fn own_lag(samples: &Samples) -> Option<Finding> {
    let name = &samples.latest.status.name;
    let is_unknown = |sample: &&Sample| sample.standby.is_some_and(|standby| standby.lag_ms.is_none());
    let evidence = match samples.latest.standby?.lag_ms {
        Some(lag_ms) if lag_ms >= LAG_MS => {
            format!("a forced promotion of it could lose the writes of the last {}", describe_lag(lag_ms))
        }
        None if samples.span(LAG_MS)?.iter().all(is_unknown) => {
            "its lag is unknown: it has not caught up since its start".into()
        }
        _ => return None,
    };
    Some(Finding {
        member: name.clone(),
        summary: format!("the standby member {name} lags behind"),
        evidence,
        next: format!("check the link between the regions, and the disk of {name}"),
        ..Finding::default()
    })
}

/// A standby that is cut off cannot report its own lag to the primary region.
fn regions_out_of_reach(samples: &Samples) -> Vec<Finding> {
    let Sample { regions, status, .. } = &samples.latest;
    let is_primary = regions.primary.is_some() && regions.of(status.node) == regions.primary.as_deref();
    let (true, Some(span)) = (is_primary, samples.span(LAG_MS)) else { return Vec::new() };
    // A forced promotion cannot use the data of a member that never votes.
    let candidates = || status.members.iter().filter(|member| member.vote != Vote::Never);
    let is_reached = |region: &str| {
        let mut members = candidates().filter(|member| regions.of(member.id) == Some(region));
        members.any(|member| span.iter().any(|sample| sample.status.is_reachable(member.id)))
    };
    let finding = |region| Finding {
        summary: format!("the standby region {region} is out of reach"),
        evidence: format!(
            "none of its members that can vote has answered for {}, so its lag is unknown",
            describe_lag(LAG_MS)
        ),
        next: "check the link between the regions, and whether its members run".to_owned(),
        ..Finding::default()
    };
    candidates().filter_map(|member| regions.of(member.id)).filter(|it| !is_reached(it)).map(finding).collect()
}
