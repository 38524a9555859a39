//! Conditional requests (RFC 9110, section 13). Each call obeys a condition or refuses it.
//!
//! No call has to remember this. The conditions of a read apply to its finished response. A write
//! receives a condition only if the type of its headers has a field for it, and is refused
//! otherwise.
//!
//! Nothing has a date of modification, and no call serves ranges. So reads ignore
//! `If-Modified-Since`, `If-Unmodified-Since` and `If-Range`, as the RFC demands. drey departs from
//! the RFC in two places:
//!
//! - A write refuses `If-Unmodified-Since`, because its sender relies on a protection that it would
//!   not get.
//! - `If-Match` accepts weak tags. Proxies that compress replies make their tags weak, but a
//!   version still identifies one value.

use std::borrow::Cow;

use bytes::Bytes;
use drey_core::Version;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de};

use crate::parameters;
use crate::refusal::Refusal;
use crate::values::RawBytes;

/// The headers that a response keeps when it becomes a 304.
const KEPT_IF_NOT_MODIFIED: [&str; 4] = ["etag", "cache-control", "vary", "drey-ttl-ms"];

/// The value of `If-Match` or `If-None-Match`, from all lines of the header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tags {
    /// `*`: anything that exists.
    Any,
    /// At least one entity tag, each without its quotes and without `W/`.
    Listed(Vec<Bytes>),
}

impl Tags {
    /// Parses a list. A version may also be written without quotes.
    fn parse(text: &Bytes) -> Option<Tags> {
        if text.trim_ascii() == b"*" {
            return Some(Tags::Any);
        }
        let (mut rest, mut tags) = (&text[..], Vec::new());
        while let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) {
            let element = rest[start..].strip_prefix(b"W/").unwrap_or(&rest[start..]);
            let (tag, after) = match element.strip_prefix(b"\"") {
                Some(quoted) => {
                    let end = quoted.iter().position(|byte| *byte == b'"')?;
                    (&quoted[..end], &quoted[end + 1..])
                }
                None => {
                    let digits = element.iter().take_while(|byte| byte.is_ascii_digit()).count();
                    element.split_at_checked(digits).filter(|_| digits > 0)?
                }
            };
            rest = after.trim_ascii_start();
            if rest.first().is_some_and(|byte| *byte != b',') {
                return None;
            }
            tags.push(text.slice_ref(tag));
        }
        (!tags.is_empty()).then_some(Tags::Listed(tags))
    }

    /// Returns whether the tags include something that exists, and has this `ETag` or none.
    fn include(&self, entity_tag: Option<&HeaderValue>) -> bool {
        let Tags::Listed(tags) = self else { return true };
        let unquoted = entity_tag.and_then(|tag| tag.as_bytes().strip_prefix(b"\"")?.strip_suffix(b"\""));
        unquoted.is_some_and(|unquoted| tags.iter().any(|tag| tag == unquoted))
    }

    /// Returns whether the tags include a key with this version. A missing key has version 0.
    pub(crate) fn include_version(&self, version: Version) -> bool {
        match self {
            Tags::Any => version.0 != 0,
            Tags::Listed(tags) => tags.iter().any(|tag| version_of(tag) == Some(version)),
        }
    }

    /// Returns the version, if the list has nothing else.
    pub(crate) fn only_version(&self) -> Option<Version> {
        match self {
            Tags::Listed(tags) if tags.len() == 1 => version_of(&tags[0]),
            _ => None,
        }
    }
}

fn version_of(tag: &[u8]) -> Option<Version> {
    std::str::from_utf8(tag).ok()?.parse().ok().map(Version)
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Tags, D::Error> {
        let lines: Vec<Bytes> = Vec::deserialize(deserializer)?.into_iter().map(|RawBytes(line)| line).collect();
        let text = Bytes::from(lines.join(&b", "[..]));
        Tags::parse(&text).ok_or_else(|| {
            let text = String::from_utf8_lossy(&text);
            de::Error::custom(format!("{text:?} is no version: write it as in the ETag of a reply, or a list, or *"))
        })
    }
}

impl JsonSchema for Tags {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Tags".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        const TAG: &str = r#"(W/)?("[^"]*"|[0-9]+)"#;
        json_schema!({ "type": "string", "pattern": format!(r"^(\*|[ \t,]*{TAG}([ \t]*,[ \t,]*{TAG})*[ \t,]*)$") })
    }
}

/// The conditions of a read.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ReadConditions {
    /// Fails with 412 unless the `ETag` is one of these.
    if_match: Option<Tags>,
    /// Answers 304, without a body, if the `ETag` is one of these.
    if_none_match: Option<Tags>,
}

impl ReadConditions {
    /// Returns the conditions of a read, if it has any.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<ReadConditions>, Refusal> {
        let has_any = headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH);
        has_any.then(|| parameters::of_headers(headers)).transpose()
    }

    /// Applies the conditions to a successful response. Errors take precedence over conditions.
    pub(crate) fn apply(&self, response: Response<Bytes>) -> Result<Response<Bytes>, Refusal> {
        let entity_tag = response.headers().get(header::ETAG);
        if self.if_match.as_ref().is_some_and(|tags| !tags.include(entity_tag)) {
            return Err(Refusal::tag_differs(entity_tag.cloned()));
        }
        if !self.if_none_match.as_ref().is_some_and(|tags| tags.include(entity_tag)) {
            return Ok(response);
        }
        let mut not_modified = Response::new(Bytes::new());
        *not_modified.status_mut() = StatusCode::NOT_MODIFIED;
        let kept = response.headers().iter().filter(|(name, _)| KEPT_IF_NOT_MODIFIED.contains(&name.as_str()));
        not_modified.headers_mut().extend(kept.map(|(name, value)| (name.clone(), value.clone())));
        Ok(not_modified)
    }
}

/// The only condition on something without an `ETag`: `*`, for whether it exists.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) enum Any {
    #[serde(rename = "*")]
    Any,
}

/// Refuses a write with a condition that is not among the `obeyed` headers of its call.
pub(crate) fn check_write(headers: &HeaderMap, obeyed: &[&str]) -> Result<(), Refusal> {
    let ignored = [header::IF_MATCH, header::IF_NONE_MATCH]
        .into_iter()
        .find(|name| headers.contains_key(name) && !obeyed.contains(&name.as_str()));
    if let Some(name) = ignored {
        return Err(Refusal::invalid(format!(
            "{name}: this call cannot check the condition, so nothing was changed. Conditions apply to single keys; \
             for several keys, use a transaction"
        )));
    }
    // `If-Match` takes the place of the date.
    if headers.contains_key(header::IF_UNMODIFIED_SINCE) && !headers.contains_key(header::IF_MATCH) {
        return Err(Refusal::invalid(
            "if-unmodified-since: drey keeps no dates of changes, so nothing was changed. Use If-Match with the ETag \
             of a key",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &'static str) -> Option<Tags> {
        Tags::parse(&Bytes::from_static(text.as_bytes()))
    }

    #[test]
    fn a_list_has_tags_of_any_form() {
        let listed = |tags: &[&'static str]| Some(Tags::Listed(tags.iter().map(|tag| Bytes::from(*tag)).collect()));
        assert_eq!(parsed("*"), Some(Tags::Any));
        assert_eq!(parsed("7"), listed(&["7"]));
        assert_eq!(parsed(", \"7\" ,,\tW/\"a,b\", 8,\"\","), listed(&["7", "a,b", "8", ""]));
        assert_eq!(parsed("\"*\""), listed(&["*"]));
        for invalid in ["", ",", "new", "\"7", "7\"", "\"7\" \"8\"", "*, \"7\"", "\"7\", *", "W/", "w/\"7\"", "7a"] {
            assert_eq!(parsed(invalid), None, "{invalid}");
        }
    }
}
