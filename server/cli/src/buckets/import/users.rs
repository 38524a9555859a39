//! `drey import --users`: copies the users and roles of a running Redis or etcd, or of an ACL file. It never changes or
//! widens one.

use drey_client::Code;
use drey_client::proto::{ImportUserRequest, Role, SetRoleRequest};
use serde::Serialize;

use super::redis::RedisUrl;
use super::{ImportArgs, etcd, redis};
use crate::access::tokens::NOT_ENFORCED;
use crate::output::printable;
use crate::{Context, Exit, Failure};

const WHAT: &str = "cannot import the users";

/// What a source has, in drey's terms.
#[derive(Default)]
pub(super) struct Found {
    pub roles: Vec<Role>,
    pub users: Vec<ImportUserRequest>,
    pub notes: Vec<String>,
}

#[derive(Default, Serialize)]
struct Report {
    users: u64,
    roles: u64,
    notes: Vec<String>,
    left_out: Vec<String>,
}

pub(super) async fn import(context: &mut Context, args: &ImportArgs) -> Result<(), Failure> {
    let mut found = if let Some(url) = etcd::url(&args.source) {
        etcd::users::read(context, &args.source, url).await?
    } else if let Some(url) = RedisUrl::parse(&args.source, context.client.timeout())? {
        redis::users::read(&args.source, &url)?
    } else {
        redis::users::read_file(&args.source, &args.source.file)?
    };
    if args.as_home {
        found.users.iter_mut().for_each(|user| user.home.clone_from(&args.source.bucket));
    }
    let report = store(context, found)
        .await
        .map_err(|error| Failure::of_call(WHAT, &error, |code| context.suggest_for(code)))?;
    if context.output.is_json() {
        context.output.json(&report)?;
    } else {
        context.output.line(&format!("imported users: {}, roles: {}", report.users, report.roles))?;
        for line in report.notes.iter().cloned().chain(report.left_out.iter().map(|why| format!("left out {why}"))) {
            context.output.line(&format!("  {}", printable(line.as_bytes())))?;
        }
    }
    if report.left_out.is_empty() || args.accept_losses {
        return Ok(());
    }
    let why = format!("users and roles that were left out: {}", report.left_out.len());
    Err(Failure::new(Exit::Refused, "the import is not complete", why, "the same command with --accept-losses"))
}

async fn store(context: &Context, Found { roles, users, notes }: Found) -> Result<Report, drey_client::Error> {
    let mut report = Report { notes, ..Report::default() };
    let is_refusal = |code| matches!(code, Code::InvalidArgument | Code::Refused);
    let existing = context.client.list_roles().await?;
    let mut missing = Vec::new();
    for Role { name, grants } in roles.into_iter().filter(|role| !existing.contains(role)) {
        let request =
            SetRoleRequest { name: name.clone(), create: true, add_grants: grants, remove_grants: Vec::new() };
        match context.client.set_role(request).await {
            Ok(_) => report.roles += 1,
            Err(error) if is_refusal(error.code) => {
                report.left_out.push(format!("the role {name}: {}", error.message));
                missing.push(name);
            }
            Err(error) => return Err(error),
        }
    }
    let mut is_pending = false;
    for user in users {
        let name = user.name.clone();
        if let Some(role) = user.roles.iter().find(|role| missing.contains(role)) {
            report.left_out.push(format!("the user {name}: it has the role {role}"));
            continue;
        }
        match context.client.import_user(user).await {
            Ok(imported) => {
                report.users += u64::from(imported.created);
                report.notes.extend((!imported.created).then(|| format!("{name} exists already, and is unchanged")));
                is_pending = imported.is_pending;
            }
            Err(error) if is_refusal(error.code) => report.left_out.push(format!("the user {name}: {}", error.message)),
            Err(error) => return Err(error),
        }
    }
    report.notes.extend(is_pending.then(|| NOT_ENFORCED.to_owned()));
    Ok(report)
}
