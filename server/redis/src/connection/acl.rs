//! `ACL`, as a view of drey's identities from the selected bucket.

use std::sync::Arc;

use bytes::Bytes;
use drey_core::Error;
use drey_core::name::BucketName;
use drey_core::system::Identities;
use drey_core::system::access::{Privileges, RecordName, User};
use drey_node::runtime;
use drey_service::Call;
use drey_service::access::acl::{self, Description};
use drey_service::call::lists::checked_list;
use drey_service::programs::Denial;

use super::session::authenticate;
use crate::access;
use crate::commands::{Command, describe, integer, invocation, is};
use crate::databases::first_of_user;
use crate::node_state::NodeState;
use crate::refusal::{Refusal, repeat};
use crate::value::Value;

const DEFAULT: &str = "default";
const LOG_ENTRIES_DEFAULT: i64 = 10;

/// Records a denial for `ACL LOG` and in the audit log.
pub(super) fn record(call: &Call, denial: Denial, context: &'static str) {
    call.audit_denial("redis command", access::explain(&denial, true));
    NodeState::of(call.backend()).denials.add(denial, context, call.caller().address());
}

pub(super) async fn run(
    call: &Call,
    bucket: &BucketName,
    subcommand: &Bytes,
    arguments: &[Bytes],
) -> Result<Value, Refusal> {
    match (subcommand.to_ascii_uppercase().as_slice(), arguments) {
        (b"SETUSER", [name, rules @ ..]) => set_user(call, bucket, name, rules).await,
        (b"DELUSER", [_, ..]) => delete_users(call, arguments).await,
        (b"GETUSER", [name]) => {
            let administration = call.administration().await?;
            let found = find(administration.users(), name);
            Ok(found.map_or(Value::Null, |user| fields(description(administration.users(), &user, bucket))))
        }
        (b"LIST", []) => list(call, |identities, user| line(user, description(identities, user, bucket))).await,
        (b"USERS", []) => list(call, |_, user| Value::text(user.name.clone())).await,
        (b"DRYRUN", [name, request @ ..]) if !request.is_empty() => dry_run(call, bucket, name, request).await,
        (b"LOG", [] | [_]) => log(call, arguments.first()),
        // Each change is durable before its reply.
        (b"SAVE", []) => Ok(Value::OK),
        (b"SAVE" | b"SETUSER" | b"DELUSER" | b"GETUSER" | b"LIST" | b"USERS" | b"DRYRUN" | b"LOG", _) => {
            Err(Refusal::arity(&format!("acl|{}", repeat(subcommand))))
        }
        _ => describe::acl(subcommand, arguments, call.permissions()?.name),
    }
}

/// While callers need no credentials, they are the default user of Redis.
fn anonymous(identities: &Identities) -> Option<Arc<User>> {
    (identities.is_empty() && identities.user(DEFAULT).is_none())
        .then(|| User { is_admin: true, ..User::new(DEFAULT.to_owned(), runtime::now().wall_ms) }.into())
}

fn find(identities: &Identities, name: &[u8]) -> Option<Arc<User>> {
    let name = str::from_utf8(name).ok()?;
    identities.user(name).cloned().or_else(|| anonymous(identities).filter(|user| user.name == name))
}

async fn set_user(call: &Call, bucket: &BucketName, name: &Bytes, rules: &[Bytes]) -> Result<Value, Refusal> {
    let administration = call.administration().await?;
    if name.iter().any(|byte| *byte == 0 || byte.is_ascii_whitespace()) {
        return Err(Refusal::new("ERR Usernames can't contain spaces or null characters"));
    }
    let shown =
        |rule: &Bytes| repeat(if matches!(rule.first(), Some(b'>' | b'<' | b'#' | b'!')) { &rule[..1] } else { rule });
    let action = format!("change identity {}: {}", repeat(name), rules.iter().map(shown).collect::<Vec<_>>().join(" "));
    let changed = administration.change_access(&action, async |identities, change| {
        let former = find(identities, name);
        let mut user = former
            .as_deref()
            .cloned()
            .unwrap_or_else(|| acl::new_user(String::from_utf8_lossy(name).into_owned(), bucket));
        // Until then, anonymous callers are the default user, also if an import has brought one.
        change.enforces = identities.is_empty() && name == DEFAULT && rules.iter().any(|rule| !is(rule, "ON"));
        user.is_admin |= change.enforces && user.commands.is_none() && user.channels.is_none();
        let user = acl::apply(call, user, bucket, rules, access::is_known).await?;
        if former.as_deref() != Some(&user) {
            change.put(identities, user);
        } else if identities.user(DEFAULT).is_none() {
            change.enforces = false;
        }
        Ok::<_, Error>(change.enforces)
    });
    // As in Redis, a client stays connected if it replaces its own password.
    let is_own = call.privileges().is_some_and(|own| own.user.name == *name);
    if (changed.await? || is_own)
        && let Some(rule) = rules.iter().rfind(|rule| rule.starts_with(b">"))
    {
        _ = authenticate(call, Some(name), &rule.slice(1..)).await;
    }
    Ok(Value::OK)
}

async fn delete_users(call: &Call, names: &[Bytes]) -> Result<Value, Refusal> {
    let administration = call.administration().await?;
    let mut names: Vec<&str> = names.iter().flat_map(|name| str::from_utf8(name)).collect();
    names.sort();
    names.dedup();
    if names.contains(&DEFAULT) {
        return Err(Refusal::new("ERR The 'default' user cannot be removed"));
    }
    let action = format!("revoke identity {}", names.join(" "));
    let changed = administration.change_access(&action, async |identities, change| {
        let removed = names.iter().map(|name| change.remove(identities, RecordName::User((*name).to_owned())));
        Ok(Value::Integer(removed.map(i64::from).sum()))
    });
    changed.await
}

async fn list(call: &Call, show: impl Fn(&Identities, &Arc<User>) -> Value) -> Result<Value, Refusal> {
    let administration = call.administration().await?;
    let identities = administration.users();
    let mut users: Vec<_> = identities.users().cloned().chain(anonymous(identities)).collect();
    users.sort_by(|one, other| one.name.cmp(&other.name));
    let lines = || users.iter().map(|user| show(identities, user));
    Ok(Value::Array(checked_list(call, lines, Value::bytes, |bytes| call.check_reply_size(bytes)).await?))
}

/// An administrator in database 0 asks about the user's own database 0.
fn as_seen_by(user: &User, selected: &BucketName) -> BucketName {
    if *selected == BucketName::DEFAULT { first_of_user(user) } else { selected.clone() }
}

fn description(identities: &Identities, user: &Arc<User>, bucket: &BucketName) -> Description {
    let mut description = acl::describe(&Privileges::of(user, identities), &as_seen_by(user, bucket));
    if identities.user(&user.name).is_none() {
        description.flags.insert(1, "nopass");
    }
    description
}

fn fields(Description { flags, passwords, commands, keys, channels }: Description) -> Value {
    Value::fields([
        ("flags", Value::Set(flags.into_iter().map(Value::text).collect())),
        ("passwords", Value::Array(passwords.into_iter().map(Value::text).collect())),
        ("commands", Value::text(commands)),
        ("keys", Value::Bytes(keys.join(&b' ').into())),
        ("channels", Value::Bytes(channels.join(&b' ').into())),
        ("selectors", Value::Array(Vec::new())),
    ])
}

fn line(user: &User, Description { flags, passwords, commands, keys, channels }: Description) -> Value {
    let mut words: Vec<Vec<u8>> = ["user", &user.name].into_iter().chain(flags).map(Vec::from).collect();
    words.extend(passwords.iter().map(|hash| format!("#{hash}").into()));
    words.extend(keys);
    words.extend((channels != [b"&*"]).then(|| "resetchannels".into()));
    words.extend(channels);
    words.push(commands.into());
    Value::Bytes(words.join(&b' ').into())
}

async fn dry_run(call: &Call, bucket: &BucketName, name: &[u8], request: &[Bytes]) -> Result<Value, Refusal> {
    let administration = call.administration().await?;
    let missing = |what, name| Refusal::error(format_args!("{what} '{}' not found", repeat(name)));
    let user = find(administration.users(), name).ok_or_else(|| missing("User", name))?;
    Command::find(&request[0]).ok_or_else(|| missing("Command", &request[0]))?;
    let privileges = Privileges::of(&user, administration.users());
    let denial = access::dry_run::denial(&privileges, &as_seen_by(&user, bucket), invocation(request)?)?;
    Ok(denial.map_or(Value::OK, Value::text))
}

fn log(call: &Call, option: Option<&Bytes>) -> Result<Value, Refusal> {
    call.may_watch()?;
    let denials = &NodeState::of(call.backend()).denials;
    if option.is_some_and(|option| is(option, "RESET")) {
        denials.clear();
        return Ok(Value::OK);
    }
    Ok(denials.newest(option.map_or(Ok(LOG_ENTRIES_DEFAULT), |count| integer(count))?.max(0) as usize))
}
