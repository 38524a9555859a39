//! The regions of a cluster, in JSON and in words.

use std::collections::BTreeSet;

use drey_client::proto::StatusResponse;
use schemars::JsonSchema;
use serde::Serialize;

use crate::text::duration;

/// A region.
#[derive(JsonSchema, Serialize)]
#[non_exhaustive]
pub struct RegionView<'a> {
    pub name: &'a str,
    /// `primary`, `standby`, or `voting` if the cluster has no primary region.
    pub role: &'static str,
    pub members: Vec<&'a str>,
    /// For a standby: a forced promotion would keep all writes that are older than this. Null if none of the members that
    /// were asked knows it.
    pub lag_ms: Option<u64>,
}

impl<'a> RegionView<'a> {
    /// Returns the regions in a status. `others` has the statuses of further members, because each knows only its own lag.
    pub fn all_of<'b>(
        status: &'a StatusResponse,
        others: impl IntoIterator<Item = &'b StatusResponse>,
    ) -> Vec<RegionView<'a>> {
        let lag_of =
            |one: &StatusResponse| Some((one.node, one.standby.filter(|standby| !standby.never_continues)?.lag_ms?));
        let lags: Vec<(u64, u64)> = others.into_iter().filter_map(lag_of).chain(lag_of(status)).collect();
        let names: BTreeSet<&str> = status.members.iter().map(|member| member.region.as_str()).collect();
        let view = |name: &'a str| {
            let members = || status.members.iter().filter(move |member| member.region == name);
            let of_region = lags.iter().filter(|(node, _)| members().any(|member| member.id == *node));
            let role = match status.primary_region.as_str() {
                "" => "voting",
                primary if primary == name => "primary",
                _ => "standby",
            };
            let lag_ms = of_region.map(|(_, lag_ms)| *lag_ms).min();
            RegionView { name, role, members: members().map(|member| member.name.as_str()).collect(), lag_ms }
        };
        names.into_iter().filter(|name| !name.is_empty()).map(view).collect()
    }

    /// Describes it in a sentence.
    pub fn describe(&self) -> String {
        let state = match (self.role, self.lag_ms) {
            ("primary", _) => "is the primary region".to_owned(),
            ("standby", Some(lag_ms)) => format!("is a standby, at most {} behind", describe_lag(lag_ms)),
            ("standby", None) => "is a standby, and its lag is unknown".to_owned(),
            _ => "votes like all others".to_owned(),
        };
        format!("region {} ({}) {state}", self.name, self.members.join(", "))
    }
}

/// Rounds a lag up, so that it stays true.
pub(crate) fn describe_lag(lag_ms: u64) -> String {
    duration::format(lag_ms.max(1).next_multiple_of(if lag_ms < 1_000 { 100 } else { 1_000 }))
}
