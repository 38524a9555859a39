//! The rules for certificates and tokens that expire soon.

use std::time::SystemTime;

use drey_client::proto::Finding;
use drey_core::printable::printable;
use drey_core::system::access::NAME_BYTES_MAX;
use drey_node::NodeHandle;
use drey_node::auth::last_uses::LastUses;
use drey_node::node::instruments::members;

use super::sample::Samples;
use crate::text::numbers::format_quantity;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const ENDS_WITHIN_MS: u64 = 14 * DAY_MS;
/// An identity is in use if a weekly job has used it.
const USED_WITHIN_MS: u64 = 8 * DAY_MS;
/// A secret that a rotation replaces was in use until its programs got the new one.
const STILL_USED_WITHIN_MS: u64 = 120_000;

/// An identity or a secret that this node has seen in use, and that expires soon.
#[derive(Clone, Debug)]
pub(super) struct EndingToken {
    name: String,
    end_ms: u64,
    is_rotated: bool,
}

impl EndingToken {
    pub(super) fn all_of(node: &NodeHandle, now_ms: u64) -> Vec<EndingToken> {
        let uses = std::cell::LazyCell::new(|| LastUses::of(node).times());
        let is_used = |id, within_ms| uses.get(&id).is_some_and(|at_ms| now_ms.saturating_sub(*at_ms) < within_ms);
        let is_soon = |end_ms: &u64| (now_ms..now_ms + ENDS_WITHIN_MS).contains(end_ms);
        let mut ending = Vec::new();
        for user in members(node).identities().users() {
            let mut ids = user.secrets.iter().map(|secret| secret.id()).chain([user.owner.number()]);
            let of_user = user.expires_ms.filter(|end_ms| is_soon(end_ms) && ids.any(|id| is_used(id, USED_WITHIN_MS)));
            let of_secret = user.secrets.iter().find_map(|secret| {
                secret.expires_ms.filter(|end_ms| is_soon(end_ms) && is_used(secret.id(), STILL_USED_WITHIN_MS))
            });
            let is_rotated = of_user.is_none();
            ending.extend(of_user.or(of_secret).map(|end_ms| EndingToken {
                name: user.name.clone(),
                end_ms,
                is_rotated,
            }));
        }
        ending
    }
}

fn ends_soon(what: &str, left_ms: u64, next: &str) -> Option<Finding> {
    let evidence = match left_ms {
        ENDS_WITHIN_MS.. => return None,
        0 => "it has expired, so new connections fail".to_owned(),
        _ if left_ms < 2 * DAY_MS => format!("it expires in {}", format_quantity(left_ms.div_ceil(HOUR_MS), "hour")),
        _ => format!("it expires in {}", format_quantity(left_ms / DAY_MS, "day")),
    };
    Some(Finding { summary: format!("{what} ends soon"), evidence, next: next.to_owned(), ..Finding::default() })
}

pub(super) fn certificate_ends(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let name = &latest.status.name;
    let mut found = Vec::from_iter(latest.certificate_end_ms.and_then(|end_ms| {
        let next = "replace the files of --tls-cert and --tls-key: the node needs no restart";
        let finding = ends_soon(&format!("the certificate of {name}"), end_ms.saturating_sub(latest.wall_ms), next)?;
        Some(Finding { member: name.clone(), ..finding })
    }));
    let kinds = [
        (
            "the certificate authority",
            "add a new one to --tls-ca, reissue the certificates, and then remove the old one",
        ),
        ("the client certificate", "give that client a new certificate"),
    ];
    for (holders, (kind, next)) in latest.other_certificates.iter().zip(kinds) {
        for holder in holders {
            let end_ms =
                holder.expires_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
            let what = format!("{kind} {:?}", printable(&holder.name, NAME_BYTES_MAX));
            found.extend(ends_soon(&what, end_ms.saturating_sub(latest.wall_ms), next));
        }
    }
    found
}

pub(super) fn token_ends(Samples { latest, .. }: &Samples) -> Vec<Finding> {
    let finding = |EndingToken { name, end_ms, is_rotated }: &EndingToken| {
        let (what, next) = match is_rotated {
            true => ("former secret", "a program still uses it: give that one the new secret"),
            false => ("token", "it is in use: extend it with `drey token update NAME --expires TIME`, or replace it"),
        };
        ends_soon(&format!("the {what} of {name}"), end_ms.saturating_sub(latest.wall_ms), next)
    };
    latest.ending_tokens.iter().filter_map(finding).collect()
}
