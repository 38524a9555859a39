//! `drey backup to`, `status` and `key`: sets up the continuous backup, and shows how it does.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use drey_backup::{Place, PublicKeys};
use drey_client::Code;
use drey_client::proto::{BackupStatus, SetBackupRequest, SetBackupResponse};
use drey_io::private_files;
use drey_service::json::backup::BackupView;
use drey_service::text::moment::{self, format_time};
use serde::Serialize;

use crate::output::printable;
use crate::{Context, Exit, Failure};

/// Whoever types one of these means to end the backup, and not to move it to a new directory.
const NOT_PLACES: [&str; 8] = ["none", "off", "no", "false", "null", "stop", "disable", "disabled"];

/// Arguments of `drey backup to`.
#[derive(Debug, Args)]
pub struct ToArgs {
    /// s3://BUCKET/FOLDER, a directory that all members share, or `none` to end the backup
    place: String,
    /// How far back a restore can reach: 12h, 14d, or forever [default: as before, or 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_keep_ms)]
    keep: Option<u64>,
    /// Encrypt to this public key of age; repeat it for several, or give `none` [default: as before]
    #[arg(long, value_name = "KEY")]
    encrypt_to: Vec<String>,
}

/// Arguments of `drey backup key`.
#[derive(Debug, Args)]
pub struct KeyArgs {
    /// New file for the private key
    file: PathBuf,
}

fn parse_keep_ms(text: &str) -> Result<u64, String> {
    moment::parse_keep_ms(text).map_err(|_| "write a time of at least 1s, such as 12h or 14d, or forever".to_owned())
}

pub(super) async fn to(context: &mut Context, args: ToArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Set<'a> {
        place: Option<&'a str>,
        keep_ms: u64,
        encrypt_to: &'a [String],
        unchecked: &'a [String],
    }
    let what = "cannot set up the backup";
    let invalid = |why: String| Failure::usage(what, &why, "drey backup to --help");
    if args.place != "none" && NOT_PLACES.contains(&args.place.to_lowercase().as_str()) {
        return Err(invalid(format!("`none` ends the backup; for a directory, write ./{}", args.place)));
    }
    let place = (args.place != "none").then(|| Place::parse(&args.place)).transpose().map_err(invalid)?;
    let text = &place.as_ref().map(Place::to_string).unwrap_or_default();
    let unencrypted = args.encrypt_to == ["none"];
    let keys =
        if unencrypted { PublicKeys::default() } else { PublicKeys::parse(&args.encrypt_to).map_err(invalid)? };
    let before = backup_status(context, what).await?;
    let request =
        SetBackupRequest { place: text.clone(), keep_ms: args.keep, encrypt_to: keys.to_texts(), unencrypted };
    let set = context.client.set_backup(request).await.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::Refused | Code::InvalidArgument => "drey backup to --help".to_owned(),
            code if code.outcome_is_unknown() => context.suggest("backup status"),
            code => context.suggest_for(code),
        })
    })?;
    let SetBackupResponse { unchecked, keep_ms, encrypt_to } = &set;
    if context.output.is_json() {
        let place = place.and(Some(text.as_str()));
        return Ok(context.output.json(&Set { place, keep_ms: *keep_ms, encrypt_to, unchecked })?);
    }
    let mut lines = Vec::new();
    if place.is_some() {
        let encryption = if encrypt_to.is_empty() { "not encrypted" } else { "encrypted" };
        let keep = moment::format_keep(*keep_ms);
        lines.push(format!("the cluster backs itself up to {text}, {encryption}, and keeps {keep}"));
        lines.push(format!("`{}` shows when the first copy is complete", context.suggest("backup status")));
    } else {
        lines.push("the cluster does not back itself up".to_owned());
    }
    let former = before.map(|before| before.place).filter(|before| before != text);
    lines.extend(former.map(|former| format!("the backup in {former} stays until you delete it")));
    if !unchecked.is_empty() {
        lines.push(format!("these members are not reachable, and have not tried it: {}", unchecked.join(", ")));
    }
    Ok(lines.iter().try_for_each(|line| context.output.line(&printable(line.as_bytes())))?)
}

pub(super) async fn status(context: &mut Context) -> Result<(), Failure> {
    let Some(status) = backup_status(context, "cannot show the backup").await? else {
        let (what, why) = ("there is no continuous backup", "none was set up for this cluster");
        return Err(Failure::new(Exit::ConditionFailed, what, why, context.suggest("backup to URL")));
    };
    let backup = BackupView::from(&status);
    if context.output.is_json() {
        context.output.json(&backup)?;
    } else {
        let time = |time_ms: Option<u64>| time_ms.map_or("-".to_owned(), format_time);
        let keys = if backup.encrypt_to.is_empty() { "no".to_owned() } else { backup.encrypt_to.join(", ") };
        let lines = [
            ("place", backup.place.to_owned()),
            ("keeps", moment::format_keep(backup.keep_ms)),
            ("encrypted", keys),
            ("earliest", time(backup.earliest_ms)),
            ("latest", time(backup.latest_ms)),
        ];
        let gaps = backup
            .gaps
            .iter()
            .map(|gap| ("gap", format!("{} to {}", format_time(gap.from_ms), format_time(gap.until_ms))));
        for (name, value) in lines.into_iter().chain(gaps) {
            context.output.line(&format!("{name:<11}{}", printable(value.as_bytes())))?;
        }
        context.output.line(&printable(format!("The backup {}.", backup.describe()).as_bytes()))?;
    }
    context.output.finish()?;
    match backup.is_late {
        true => Err(Failure::new(Exit::ConditionFailed, "the backup is late", status.problem, "")),
        false => Ok(()),
    }
}

async fn backup_status(context: &Context, what: &str) -> Result<Option<BackupStatus>, Failure> {
    let status = context.client.status().await;
    Ok(status.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))?.backup)
}

pub(super) fn key(context: &mut Context, KeyArgs { file }: &KeyArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Key<'a> {
        public_key: &'a str,
    }
    let (text, public_key) = drey_backup::new_key();
    // An existing file may be the only key of a backup.
    let created = private_files::options().write(true).create_new(true).open(file);
    let written = created.and_then(|mut new| new.write_all(text.as_bytes()).and_then(|()| new.sync_all()));
    written.map_err(|error| super::refused(&format!("cannot write {}", file.display()), error))?;
    // Scripts put the output after --encrypt-to.
    match context.output.is_json_explicit() {
        true => Ok(context.output.json(&Key { public_key: &public_key })?),
        false => Ok(context.output.line(&public_key)?),
    }
}
