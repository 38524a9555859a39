//! Findings in JSON.

use drey_client::proto::Finding;
use schemars::JsonSchema;
use serde::Serialize;

/// Something that needs an operator's attention.
#[derive(JsonSchema, Serialize)]
#[non_exhaustive]
pub struct FindingView<'a> {
    /// Such as `slow_disk`.
    pub kind: &'a str,
    /// The member that it is about.
    pub member: Option<&'a str>,
    /// The bucket that it is about.
    pub bucket: Option<&'a str>,
    /// What is wrong.
    pub summary: &'a str,
    /// What was measured.
    pub evidence: &'a str,
    /// What to do.
    pub next: &'a str,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// It is about a precaution, and nothing fails.
    pub is_notice: bool,
}

impl<'a> From<&'a Finding> for FindingView<'a> {
    fn from(finding: &'a Finding) -> FindingView<'a> {
        let Finding { kind, member, bucket, summary, evidence, next, since_ms, is_notice, .. } = finding;
        let given = |name: &'a String| (!name.is_empty()).then_some(name.as_str());
        FindingView {
            kind,
            member: given(member),
            bucket: given(bucket),
            summary,
            evidence,
            next,
            since_ms: *since_ms,
            is_notice: *is_notice,
        }
    }
}
