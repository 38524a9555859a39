//! `drey backup to`, `status` and `key`: sets up the continuous backup, and shows how it does.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use drey_backup::{Place, PublicKeys};
use drey_client::Code;
use drey_client::proto::{SetBackupRequest, SetBackupResponse, StatusResponse};
use drey_core::limits::HISTORY_FOREVER_MS;
use drey_node::private_files;
use drey_service::json::backup::BackupView;
use drey_service::text::duration;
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
    /// How often new writes are shipped, from 1s to 1h [default: as before, or 4s]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    interval: Option<Duration>,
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
    match moment::parse_keep_ms(text) {
        Ok(keep_ms @ ..=HISTORY_FOREVER_MS) => Ok(keep_ms),
        _ => Err("write a time of at least 1s, such as 12h or 14d, or forever".to_owned()),
    }
}

/// Nobody compacts a backup, so each of the longest times means `forever`.
fn format_keep(keep_ms: u64) -> String {
    moment::format_keep(keep_ms.min(HISTORY_FOREVER_MS))
}

pub(super) async fn to(context: &mut Context, args: ToArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Set<'a> {
        place: Option<&'a str>,
        keep_ms: u64,
        encrypt_to: &'a [String],
        unchecked: &'a [String],
        interval_ms: u64,
        is_former_incomplete: bool,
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
    let before = cluster_status(context, what).await?.backup;
    let interval_ms = args.interval.map(|interval| interval.as_millis().try_into().unwrap_or(u64::MAX));
    let request = SetBackupRequest {
        place: text.clone(),
        keep_ms: args.keep,
        encrypt_to: keys.to_texts(),
        unencrypted,
        interval_ms,
    };
    let set = context.client.set_backup(request).await.map_err(|error| {
        Failure::of_call(what, &error, |code| match code {
            Code::Refused | Code::InvalidArgument => "drey backup to --help".to_owned(),
            code if code.outcome_is_unknown() => context.suggest("backup status"),
            code => context.suggest_for(code),
        })
    })?;
    let SetBackupResponse { ref unchecked, keep_ms, ref encrypt_to, interval_ms, is_former_incomplete } = set;
    let outcome = if is_former_incomplete {
        let why = "they did not arrive in time";
        let next = context.suggest("backup save FILE");
        Err(Failure::new(Exit::ConditionFailed, "the backup that has ended may lack the last writes", why, next))
    } else {
        Ok(())
    };
    if context.output.is_json() {
        let place = place.and(Some(text.as_str()));
        context.output.json(&Set { place, keep_ms, encrypt_to, unchecked, interval_ms, is_former_incomplete })?;
        context.output.finish()?;
        return outcome;
    }
    let mut lines = Vec::new();
    if place.is_some() {
        let encryption = if encrypt_to.is_empty() { "not encrypted" } else { "encrypted" };
        let keep = format_keep(keep_ms);
        lines.push(format!("the cluster backs itself up to {text}, {encryption}, and keeps {keep}"));
        lines.push(format!("`{}` shows when the first full backup is complete", context.suggest("backup status")));
    } else {
        lines.push("the cluster does not back itself up".to_owned());
    }
    let former = before.map(|before| before.place).filter(|before| before != text);
    lines.extend(former.map(|former| format!("the backup in {former} stays until you delete it")));
    if !unchecked.is_empty() {
        lines.push(format!("these members are not reachable, and have not tried it: {}", unchecked.join(", ")));
    }
    lines.iter().try_for_each(|line| context.output.line(&printable(line.as_bytes())))?;
    context.output.finish()?;
    outcome
}

pub(super) async fn status(context: &mut Context) -> Result<(), Failure> {
    let status = cluster_status(context, "cannot show the backup").await?.backup.ok_or_else(|| no_backup(context))?;
    let backup = BackupView::from(&status);
    if context.output.is_json() {
        context.output.json(&backup)?;
    } else {
        let time = |time_ms: Option<u64>| time_ms.map_or("-".to_owned(), format_time);
        let keys = if backup.encrypt_to.is_empty() { "no".to_owned() } else { backup.encrypt_to.join(", ") };
        let fork = if backup.fork == 0 { String::new() } else { format!(", fork {}", backup.fork) };
        let verified = backup.verified_ms.map_or("never".to_owned(), format_time);
        let failure = backup.verification_failure.map(|why| format!("; the last attempt FAILED: {why}"));
        let lines = [
            ("destination", format!("{}{fork}", backup.place)),
            ("interval", if backup.interval_ms == 0 { "-".to_owned() } else { duration::format(backup.interval_ms) }),
            ("keeps", format_keep(backup.keep_ms)),
            ("encrypted", keys),
            ("verified", verified + &failure.unwrap_or_default()),
            ("earliest", time(backup.earliest_ms)),
            ("latest", time(backup.latest_ms)),
        ];
        let gaps = backup
            .gaps
            .iter()
            .map(|gap| ("gap", format!("{} to {}", format_time(gap.from_ms), format_time(gap.until_ms))));
        let omissions = backup.omissions.iter().map(|omission| ("warning", omission.clone()));
        for (name, value) in lines.into_iter().chain(gaps).chain(omissions) {
            context.output.line(&format!("{name:<13}{}", printable(value.as_bytes())))?;
        }
        context.output.line(&printable(format!("The backup {}.", backup.describe()).as_bytes()))?;
    }
    context.output.finish()?;
    match backup.is_late {
        true => Err(Failure::new(Exit::ConditionFailed, "the backup is late", status.problem, "")),
        false if backup.has_second_writer => {
            let next =
                "`drey backup to none` on the cluster that is not production, and `drey backup to` again on the other";
            Err(Failure::new(Exit::ConditionFailed, "the backup has a second writer", status.problem, next))
        }
        false => Ok(()),
    }
}

pub(super) async fn cluster_status(context: &Context, what: &str) -> Result<StatusResponse, Failure> {
    context.client.status().await.map_err(|error| Failure::of_call(what, &error, |code| context.suggest_for(code)))
}

pub(super) fn no_backup(context: &Context) -> Failure {
    let why = "none was set up for this cluster";
    Failure::new(Exit::ConditionFailed, "there is no continuous backup", why, context.suggest("backup to URL"))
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
