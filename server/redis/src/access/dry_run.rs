//! Predicts whether a user may run a command, for `ACL DRYRUN`. Beside the rules of its ACL, this repeats the checks that
//! the service makes for commands without declared keys. A test compares the two.

use bytes::Bytes;
use drey_core::name::BucketName;
use drey_core::system::Permission;
use drey_core::system::access::{BucketRights, Privileges};

use crate::commands::scan::{Filter, parse_step};
use crate::commands::{Action, CopyOptions, Invocation, is};
use crate::databases::{all_after, bucket_named, first_of_user, is_selectable};
use crate::refusal::Refusal;

/// Returns why a user that has selected a bucket may not run a command, or None if it may.
pub(crate) fn denial(
    privileges: &Privileges,
    bucket: &BucketName,
    invocation: Invocation<'_>,
) -> Result<Option<String>, Refusal> {
    let rights = privileges.in_bucket(bucket.as_str());
    // With grants for whole buckets, a script fails only at a command that the user may not run.
    let is_script = matches!(invocation.command.action, Action::Script);
    if (privileges.is_restricted() || !is_script)
        && let Err(denial) = super::check(&rights, invocation)
    {
        return Ok(Some(super::explain(&denial, true)));
    }
    if privileges.user.is_admin || covers_undeclared(privileges, bucket, &rights, invocation)? {
        return Ok(None);
    }
    Ok(Some(format!("User {} has no permissions for all that this command uses", privileges.user.name)))
}

fn covers_undeclared(
    privileges: &Privileges,
    bucket: &BucketName,
    rights: &BucketRights,
    Invocation { command, arguments }: Invocation<'_>,
) -> Result<bool, Refusal> {
    let is_in = |category| command.categories(arguments.first().map_or(&[], |first| first)).any(|own| own == category);
    let first = first_of_user(&privileges.user);
    let may_in_all = |permission| all_after(&first).iter().all(|bucket| privileges.may(permission, bucket.as_str()));
    let may_move = |to: &BucketName, key: &Bytes| privileges.in_bucket(to.as_str()).read_and_write.contains(key);
    let has_any_grant = privileges.is_restricted() || privileges.grants().next().is_some();
    Ok(match command.name {
        "KEYS" => rights.read.covers(&Filter::new(arguments.first(), None)?.range(None)?),
        "SCAN" => rights.read.covers(&parse_step(arguments)?.filter.range(None)?),
        "SYNC" => may_in_all(Permission::Read),
        "FLUSHALL" => may_in_all(Permission::Write) && rights.write.is_everything(),
        "FLUSHDB" => rights.write.is_everything(),
        "FUNCTION" if is_in("write") => privileges.may(Permission::Write, bucket.as_str()),
        "DBSIZE" | "RANDOMKEY" | "FUNCTION" => rights.read.is_everything(),
        "INFO" if arguments.iter().any(|section| is(section, "keyspace")) => rights.read.is_everything(),
        "MONITOR" | "SLOWLOG" => privileges.grants().any(|grant| grant.whole_permission().is_some()),
        "MOVE" => may_move(&bucket_named(&arguments[1], &first)?, &arguments[0]),
        "COPY" => match CopyOptions::parse(arguments, &first)?.bucket {
            Some(other) if other != *bucket => may_move(&other, &arguments[1]),
            _ => true,
        },
        "SELECT" => is_selectable(privileges, &bucket_named(&arguments[0], &first)?),
        "PUBSUB" => privileges.is_restricted() || rights.read.is_everything(),
        "SCRIPT" if is(&arguments[0], "LOAD") => has_any_grant,
        _ if matches!(command.action, Action::Script) => has_any_grant,
        "ACL" => !is_in("admin") || is(&arguments[0], "SAVE"),
        _ => true,
    })
}
