//! The conditions of a rule: `CLAIM=VALUE`.

use drey_core::Error;
use drey_core::printable::printable;
use serde_json::Value;

const CONDITIONS_MAX: usize = 16;
const CONDITION_BYTES_MAX: usize = 1_024;

/// Returns a claim by its name, or by a JSON pointer if that begins with a slash.
pub(super) fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) }
}

/// Returns whether the claims of a token fulfill all conditions.
pub(super) fn all_hold(conditions: &[String], claims: &Value) -> bool {
    let holds = |(name, wanted)| find(claims, name).is_some_and(|value| matches(value, wanted));
    conditions.iter().all(|condition| condition.split_once('=').is_some_and(holds))
}

/// A list, such as that of a person's groups, matches if one of its items does.
fn matches(value: &Value, wanted: &str) -> bool {
    let fits = |text: &str| wanted.strip_suffix('*').map_or(text == wanted, |prefix| text.starts_with(prefix));
    match value {
        Value::String(text) => fits(text),
        Value::Bool(_) | Value::Number(_) => fits(&value.to_string()),
        Value::Array(items) => items.iter().any(|item| matches(item, wanted)),
        Value::Null | Value::Object(_) => false,
    }
}

/// Returns the conditions of a request in a fixed order, which identifies their rule.
pub(super) fn checked(conditions: &[String]) -> Result<Vec<String>, Error> {
    if !(1..=CONDITIONS_MAX).contains(&conditions.len()) {
        return Err(Error::invalid(format!("a rule has 1 to {CONDITIONS_MAX} claims; `sub=*` matches all tokens")));
    }
    for condition in conditions {
        let is_valid = condition.split_once('=').is_some_and(|(name, value)| {
            !name.is_empty() && !value.is_empty() && !value.strip_suffix('*').unwrap_or(value).contains('*')
        });
        if !is_valid || condition.len() > CONDITION_BYTES_MAX {
            return Err(Error::invalid(format!(
                "invalid claim {:?}: write CLAIM=VALUE in up to {CONDITION_BYTES_MAX} bytes, where only the end of the \
                 value can be *",
                printable(condition, CONDITION_BYTES_MAX / 10)
            )));
        }
    }
    let mut conditions = conditions.to_vec();
    conditions.sort_unstable();
    conditions.dedup();
    Ok(conditions)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_condition_matches_texts_prefixes_lists_and_nested_claims() {
        let claims = json!({ "sub": "a:b=c", "groups": ["x", "ops"], "ok": true, "k8s.io": { "ns": "shop" } });
        let holds = |condition: &str| all_hold(&[condition.to_owned()], &claims);
        for condition in ["sub=a:b=c", "sub=a:*", "sub=*", "groups=ops", "ok=true", "/k8s.io/ns=shop"] {
            assert!(holds(condition), "{condition}");
        }
        for condition in ["sub=a:b", "sub=b*", "groups=op", "k8s.io=*", "missing=*", "ns=shop"] {
            assert!(!holds(condition), "{condition}");
        }
        for condition in ["sub", "=a", "sub=", "sub=*a", "sub=a**"] {
            assert!(checked(&[condition.to_owned()]).is_err(), "{condition}");
        }
    }
}
