//! The text of writes, for people who read a log.

use std::fmt::{self, Display};

use bytes::Bytes;

use super::key_uses::{Effect, KeyUse, UsesKeys};
use super::keyspace::KeyspaceWrite;
use super::{BatchOp, Command, Condition, Write};
use crate::name::{Key, KeyRange};
use crate::system::SystemWrite;

/// The text has escaped keys, but only the sizes of values.
impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bucket = &self.bucket;
        match &self.write {
            Write::CreateBucket { .. } => write!(f, "create bucket {bucket}"),
            Write::DropBucket { .. } => write!(f, "drop bucket {bucket}"),
            Write::RenameBucket { to, .. } => write!(f, "rename bucket {bucket} to {to}"),
            Write::SkipVersions { last } => write!(f, "skip versions of {bucket} up to {last}"),
            Write::CreateWithHistory { .. } => write!(f, "create bucket {bucket} with history"),
            Write::SetHistory { keep_ms } => {
                write!(f, "keep the history of {bucket} for {} ms", keep_ms.unwrap_or_default())
            }
            Write::Compact { to } => write!(f, "compact {bucket} to {to:?}"),
            Write::Edits(edits) => write!(f, "{} changes of keys and collections in {bucket}", edits.steps.len()),
            Write::LoggedRound(_) => write!(f, "operations on collections in {bucket}"),
            Write::Load { parts, .. } => write!(f, "load {} parts of collections into {bucket}", parts.count()),
            Write::SetFunctions { functions, .. } => {
                write!(f, "set the functions of {bucket}: {} bytes", functions.len())
            }
            Write::Protect { is_protected: true } => write!(f, "protect bucket {bucket}"),
            Write::Protect { is_protected: false } => write!(f, "lift the protection of bucket {bucket}"),
            Write::Replicate { .. } => write!(f, "a step of the import into {bucket}"),
            Write::ChangeBackup(change) => write!(f, "{change}"),
            Write::ChangeRegions(change) => write!(f, "{change}"),
            Write::ChangeAccess(change) => write!(f, "{change}"),
            Write::SetLimits(change) => write!(f, "change bucket {bucket}:{change}"),
            Write::Evict { bytes, .. } => write!(f, "evict {bytes} bytes from {bucket}"),
            Write::SetBackup { setting } if setting.place.is_empty() => write!(f, "end the continuous backup"),
            Write::SetBackup { setting } => {
                let (place, keys) = (setting.place.escape_debug(), setting.recipients.join(" "));
                write!(f, "back up to {place}, keep {} ms, encrypt to [{}]", setting.keep_ms, keys.escape_debug())
            }
            Write::Replay { part, .. } => write!(f, "restore part {part} of the history of {bucket}"),
            Write::Transaction(transaction) | Write::Keyspace(KeyspaceWrite::Transaction { transaction, .. }) => {
                let mut changes = Vec::new();
                transaction.for_each_key_use(|key_use| changes.extend(describe_change(key_use)));
                write!(f, "transaction in {bucket} with ")?;
                list(f, &changes)
            }
            Write::Keyspace(KeyspaceWrite::Import { .. }) => write!(f, "import into {bucket}"),
            Write::Keyspace(KeyspaceWrite::Renew { ids }) => write!(f, "renew {} leases of {bucket}", ids.len()),
            Write::Keyspace(write) => write!(f, "keyspace {bucket}: {write:?}"),
            Write::Put { key, value, ttl_ms, condition, .. } => {
                write!(f, "put {bucket}/{}: {} bytes", Escaped(key), value.len())?;
                time_to_live(f, *ttl_ms)?;
                only_if(f, condition.as_ref())
            }
            Write::Delete { key, condition, .. } => {
                write!(f, "delete {bucket}/{}", Escaped(key))?;
                only_if(f, condition.as_ref())
            }
            Write::Expire { key, ttl_ms, condition } => {
                write!(f, "expire {bucket}/{}", Escaped(key))?;
                time_to_live(f, *ttl_ms)?;
                only_if(f, condition.as_ref())
            }
            Write::DeleteRange { range, in_steps, .. } => {
                write!(f, "delete {bucket}/{}{}", Bounds(range), if *in_steps { ", in steps" } else { "" })
            }
            Write::OpenSession => f.write_str("open a session"),
            Write::Batch { ops } => {
                write!(f, "batch in {bucket}: ")?;
                list(f, ops)
            }
            Write::Txn { compare, success, failure } => {
                write!(f, "transaction in {bucket}: if")?;
                for (place, (key, condition)) in compare.iter().enumerate() {
                    write!(f, "{} {}", if place > 0 { " and" } else { "" }, Escaped(key))?;
                    test(f, condition)?;
                }
                f.write_str(" then ")?;
                list(f, success)?;
                f.write_str(" else ")?;
                list(f, failure)
            }
            Write::System(SystemWrite::Join { name, address, .. }) => {
                write!(f, "{} at {} joins", name.escape_debug(), address.escape_debug())
            }
            Write::System(SystemWrite::GiveVote { member, .. }) => write!(f, "member {member} votes from now on"),
            Write::System(SystemWrite::Move { member, address }) => {
                write!(f, "member {member} is at {}", address.escape_debug())
            }
            Write::System(SystemWrite::Leave { member }) => write!(f, "member {member} is to leave"),
            Write::System(SystemWrite::RaiseFormat { format, .. }) => write!(f, "the cluster uses format {format}"),
            Write::System(SystemWrite::CreateIdentity { identity, .. }) => {
                write!(f, "create identity {}", identity.name)
            }
            Write::System(SystemWrite::RevokeIdentity { name }) => write!(f, "revoke identity {}", name.escape_debug()),
            Write::System(SystemWrite::Left { member, group }) => write!(f, "group {group} has let member {member} go"),
        }?;
        match self.id {
            Some(id) => write!(f, " (session {}, write {})", id.session, id.sequence),
            None => Ok(()),
        }
    }
}

impl Display for BatchOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchOp::Put { key, value, ttl_ms } => {
                write!(f, "put {}: {} bytes", Escaped(key), value.len())?;
                time_to_live(f, *ttl_ms)
            }
            BatchOp::Delete { key } => write!(f, "delete {}", Escaped(key)),
            BatchOp::Get { key } => write!(f, "get {}", Escaped(key)),
            BatchOp::Increment { key, by } => write!(f, "add {by} to {}", Escaped(key)),
            BatchOp::Append { key, value } => write!(f, "append {} bytes to {}", value.len(), Escaped(key)),
            BatchOp::Replace { key, value } => write!(f, "replace {}: {} bytes", Escaped(key), value.len()),
            BatchOp::Expire { key, ttl_ms } => {
                write!(f, "expire {}", Escaped(key))?;
                time_to_live(f, *ttl_ms)
            }
            BatchOp::DeleteRange { range, .. } => write!(f, "delete {}", Bounds(range)),
        }
    }
}

fn describe_change(key_use: KeyUse) -> Option<String> {
    let keys = match key_use.keys.only() {
        Some(key) => key.escape_ascii().to_string(),
        None => Bounds(&key_use.keys.to_range()?).to_string(),
    };
    match key_use.effect {
        Effect::Nothing => None,
        Effect::Put { value, lease: 0, .. } => Some(format!("put {keys}: {} bytes", value.len())),
        Effect::Put { value, lease, .. } => Some(format!("put {keys}: {} bytes, with lease {lease:x}", value.len())),
        Effect::Update(_) | Effect::Edit(_) | Effect::Touch => Some(format!("update {keys}")),
        Effect::Remove => Some(format!("delete {keys}")),
    }
}

/// Displays a key with bytes that are not printable as `\x..`.
struct Escaped<'a>(&'a Key);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_bytes().escape_ascii().fmt(f)
    }
}

/// Displays a range as `[start..end)`. A missing bound is left out.
struct Bounds<'a>(&'a KeyRange);

impl Display for Bounds<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = |bound: &Option<Bytes>| bound.as_deref().unwrap_or_default().escape_ascii().to_string();
        write!(f, "[{}..{})", bound(&self.0.start), bound(&self.0.end))
    }
}

fn list(f: &mut fmt::Formatter<'_>, ops: &[impl Display]) -> fmt::Result {
    if ops.is_empty() {
        return f.write_str("nothing");
    }
    for (place, op) in ops.iter().enumerate() {
        write!(f, "{}{op}", if place > 0 { ", " } else { "" })?;
    }
    Ok(())
}

fn time_to_live(f: &mut fmt::Formatter<'_>, ttl_ms: Option<u64>) -> fmt::Result {
    ttl_ms.map_or(Ok(()), |ttl_ms| write!(f, ", for {ttl_ms} ms"))
}

fn only_if(f: &mut fmt::Formatter<'_>, condition: Option<&Condition>) -> fmt::Result {
    let Some(condition) = condition else { return Ok(()) };
    f.write_str(", if it")?;
    test(f, condition)
}

fn test(f: &mut fmt::Formatter<'_>, condition: &Condition) -> fmt::Result {
    match condition {
        Condition::VersionIs(version) => write!(f, " has version {version}"),
        Condition::ValueIs(value) => write!(f, " is certain {} bytes", value.len()),
        Condition::Exists(true) => f.write_str(" exists"),
        Condition::Exists(false) => f.write_str(" does not exist"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::name::BucketName;
    use crate::operation::WriteId;

    #[test]
    fn the_text_of_a_write_has_everything_but_its_values() {
        let key = |key: &'static [u8]| Key::new(Bytes::from_static(key)).unwrap();
        let text = |write| Command { bucket: BucketName::DEFAULT, id: None, write }.to_string();
        let put = Write::Put {
            key: key(b"a\x00b"),
            value: "secret".into(),
            ttl_ms: Some(5),
            condition: Some(Condition::Exists(false)),
            return_previous: false,
        };
        assert_eq!(text(put), r"put default/a\x00b: 6 bytes, for 5 ms, if it does not exist");
        let ops = vec![BatchOp::Increment { key: key(b"n"), by: -2 }, BatchOp::Delete { key: key(b"d") }];
        assert_eq!(text(Write::Batch { ops: ops.clone() }), "batch in default: add -2 to n, delete d");
        let compare = vec![(key(b"x"), Condition::Exists(true)), (key(b"y"), Condition::ValueIs("v".into()))];
        let txn = Write::Txn { compare, success: ops, failure: Vec::new() };
        assert_eq!(
            text(txn),
            "transaction in default: if x exists and y is certain 1 bytes then add -2 to n, delete d else nothing"
        );
        let id = Some(WriteId { session: 7, sequence: 9, first_unacked: 1 });
        let delete = Write::Delete { key: key(b"k"), condition: None, return_previous: false };
        let command = Command { bucket: BucketName::DEFAULT, id, write: delete };
        assert_eq!(command.to_string(), "delete default/k (session 7, write 9)");
    }
}
