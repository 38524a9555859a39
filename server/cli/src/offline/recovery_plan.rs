//! `drey recover plan`: compares the surviving nodes after a majority was lost for good. It
//! recommends the one that should continue, and shows which data would be missing.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use drey_node::{NodeFiles, StartError, SurvivingGroup, Survivor};
use drey_service::text::numbers::format_quantity;
use humantime::format_rfc3339_seconds;
use serde::Serialize;

use crate::output::spinner::Spinner;
use crate::output::{Output, shell_word, table_lines};
use crate::{CommonArgs, Exit, Failure};

pub(crate) const EXAMPLES: &str = "\
Examples:
  drey recover plan --data-dir n1 --data-dir n3       Compare two directories on this machine
  drey recover plan --data-dir n1 > n1.json           Or describe each one where it is,
  drey recover plan n1.json n3.json                   and compare the descriptions";

const DATA_DIR_DEFAULT: &str = "drey-data";

/// Arguments of `drey recover plan`.
#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// Data directory of a stopped node, or a copy of it; several to compare them
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    /// Directory of the write-ahead log, if it is not in the data directory
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Output of this command on other machines
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

/// The log entries of a group that this survivor lacks and another one has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Lack {
    group: u32,
    entries: u64,
    /// The id of the survivor that has them.
    node: u64,
}

/// A survivor with the result of the comparison. When the JSON is read again, the result is
/// ignored.
#[derive(Serialize)]
struct Compared<'a> {
    #[serde(flatten)]
    survivor: &'a Survivor,
    best: bool,
    lacks: &'a [Lack],
}

/// Runs `drey recover plan`.
pub(crate) fn run(common: &CommonArgs, args: &PlanArgs) -> Result<(), Failure> {
    let spinner = Spinner::new("comparing what the nodes have");
    let survivors = read(args)?;
    drop(spinner);
    let lacks: Vec<Vec<Lack>> = survivors.iter().map(|survivor| compare(survivor, &survivors)).collect();
    let missing = |lacks: &Vec<Lack>| lacks.iter().map(|lack| lack.entries).sum::<u64>();
    let Some(best) = (0..survivors.len()).min_by_key(|&at| missing(&lacks[at])) else { return Ok(()) };
    let mut output = Output::stdout(common.output);
    if output.is_json() {
        for (at, survivor) in survivors.iter().enumerate() {
            output.json(&Compared { survivor, best: at == best, lacks: &lacks[at] })?;
        }
        return Ok(output.finish()?);
    }
    if survivors.len() > 1 {
        let rows = survivors.iter().zip(&lacks).map(|(survivor, lacks)| {
            let lacking = match missing(lacks) {
                0 => "nothing".to_owned(),
                entries => {
                    format!("{} in {}", format_quantity(entries, "write"), format_quantity(lacks.len() as u64, "group"))
                }
            };
            let last_ms = survivor.groups.iter().map(|group| group.written_ms).max().unwrap_or_default();
            vec![survivor.name.clone(), survivor.data_dir.clone(), format_time(last_ms), lacking]
        });
        output.table(&["NODE", "DATA", "LAST WRITE", "LACKS"], &[], rows.collect())?;
        output.line("")?;
    }
    let survivor = &survivors[best];
    for line in describe(survivor) {
        output.line(&line)?;
    }
    for Lack { group, entries, node } in &lacks[best] {
        let Some(other) = survivors.iter().find(|other| other.node == *node) else { continue };
        output.line(&format!(
            "{} lacks up to {} of group {group}, which {} has.",
            survivor.name,
            format_quantity(*entries, "write"),
            other.name
        ))?;
    }
    if !lacks[best].is_empty() {
        output.line("Save them there first: drey recover --data-dir DIR --save FILE")?;
    }
    output.line("")?;
    output.line(&format!("To continue with {}, start it as usual, and add --recover:", survivor.name))?;
    output.line(&format!("  {}", start_command(survivor, args)))?;
    Ok(output.finish()?)
}

/// The maximum size of a file with surveys: those of all members, with all groups.
const FILE_BYTES_MAX: usize = 32 << 20;

fn read(args: &PlanArgs) -> Result<Vec<Survivor>, Failure> {
    let mut survivors: Vec<Survivor> = Vec::new();
    for path in &args.files {
        let failed = |why: String| {
            let what = format!("cannot use {}", path.display());
            Failure::new(Exit::Refused, what, why, "drey recover plan --data-dir DIR --output json > FILE")
        };
        let text = drey_text::read_file(path, FILE_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
        if text.trim().is_empty() {
            return Err(failed("it is empty".to_owned()));
        }
        for line in text.lines() {
            survivors.push(serde_json::from_str(line).map_err(|error| failed(error.to_string()))?);
        }
    }
    let default = || vec![PathBuf::from(DATA_DIR_DEFAULT)];
    let directories = match args.data_dir.is_empty() && args.files.is_empty() {
        true => default(),
        false => args.data_dir.clone(),
    };
    for directory in directories {
        let survivor = NodeFiles::open(&directory, args.log_dir.as_deref()).and_then(|files| files.survey());
        survivors.push(survivor.map_err(|error| {
            let next = match error {
                // The message says what to do.
                StartError::Locked(_) | StartError::Invalid(_) => "",
                _ => "drey recover --data-dir DIR --save FILE, to save what can be read",
            };
            Failure::new(Exit::Refused, format!("cannot examine {}", directory.display()), error.to_string(), next)
        })?);
    }
    if let Some(other) = survivors.iter().find(|other| other.cluster != survivors[0].cluster) {
        let why = format!("{} and {} belong to different clusters", survivors[0].name, other.name);
        return Err(Failure::new(Exit::Refused, "nothing can be compared", why, "drey check --data-dir DIR"));
    }
    // After an earlier recovery, the data of former members is obsolete.
    let newest = survivors.iter().map(|survivor| survivor.epoch).max().unwrap_or_default();
    if let Some(old) = survivors.iter().find(|survivor| survivor.epoch < newest) {
        let why = format!("{} is from before the cluster was recovered the last time", old.name);
        return Err(Failure::new(Exit::Refused, "nothing can be compared", why, "drey recover plan without it"));
    }
    Ok(survivors)
}

fn start_command(survivor: &Survivor, args: &PlanArgs) -> String {
    let word = |text: &str| shell_word(text.as_bytes(), "DIR");
    let mut command = format!("drey start --recover --data-dir {}", word(&survivor.data_dir));
    if let Some(own) = survivor.members.iter().find(|member| member.id == survivor.node) {
        command += &format!(" --listen {}", word(&own.address));
    }
    if let Some(log_dir) = &args.log_dir {
        command += &format!(" --log-dir {}", word(&log_dir.to_string_lossy()));
    }
    command
}

/// Returns what this survivor lacks in each group, compared to the most complete one.
fn compare(survivor: &Survivor, all: &[Survivor]) -> Vec<Lack> {
    let lack = |own: &SurvivingGroup| {
        let others = all.iter().flat_map(|other| other.groups.iter().map(|group| (other.node, group)));
        let same = others.filter(|(_, group)| group.group == own.group);
        let (node, latest) = same.max_by_key(|(_, group)| (group.term, group.index))?;
        let entries = own.lacks(latest);
        (entries > 0).then_some(Lack { group: own.group, entries, node })
    };
    survivor.groups.iter().filter_map(lack).collect()
}

/// Describes what a survivor has, and what may be missing.
pub fn describe(survivor: &Survivor) -> Vec<String> {
    let has_data = |group: &&SurvivingGroup| group.group == 0 || group.index == 0 || !group.buckets.is_empty();
    let rows = survivor.groups.iter().filter(has_data).map(|group| {
        let holds = match (group.group, group.index) {
            (0, _) => "(members and tokens)".to_owned(),
            (_, 0) => "LOST: this node was new and had not received them yet".to_owned(),
            _ => group.buckets.join(", "),
        };
        vec![group.group.to_string(), format_time(group.written_ms), holds]
    });
    let mut lines = vec![format!("{} has:", survivor.name), String::new()];
    lines.extend(table_lines(&["GROUP", "LAST WRITE", "BUCKETS"], &[0], rows.collect()));
    lines.push(String::new());
    lines.push("Later writes are missing, if the lost members acknowledged any.".to_owned());
    let unsure: u64 = survivor.groups.iter().map(|group| group.index.saturating_sub(group.committed)).sum();
    if unsure > 0 {
        lines.push(format!(
            "The last {} may never have been acknowledged. They are kept.",
            format_quantity(unsure, "write")
        ));
    }
    lines
}

fn format_time(ms: u64) -> String {
    match UNIX_EPOCH.checked_add(Duration::from_millis(ms)) {
        // humantime panics after the year 9999.
        Some(time) if ms > 0 && ms < 250_000_000_000_000 => format_rfc3339_seconds(time).to_string(),
        _ => "never".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survivor(node: u64, last: &[(u64, u64)]) -> Survivor {
        let groups = (0..).zip(last).map(|(group, &(term, index))| SurvivingGroup {
            group,
            term,
            index,
            committed: index,
            written_ms: 1_000 * index,
            buckets: vec![format!("b{group}")],
        });
        let (name, data_dir) = (format!("n{node}"), format!("data/{node}"));
        let (members, voters) = (Vec::new(), Vec::new());
        Survivor { cluster: "c".into(), epoch: 0, node, name, data_dir, members, voters, groups: groups.collect() }
    }

    #[test]
    fn missing_entries_are_found_for_each_group() {
        let all = [survivor(1, &[(2, 10), (5, 7), (3, 3)]), survivor(2, &[(2, 12), (4, 9), (3, 3)])];
        assert_eq!(compare(&all[0], &all), [Lack { group: 0, entries: 2, node: 2 }]);
        assert_eq!(compare(&all[1], &all), [Lack { group: 1, entries: 1, node: 1 }]);
        assert_eq!(compare(&all[0], &all[..1]), []);
    }

    #[test]
    fn an_empty_file_is_not_a_survivor() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let args = PlanArgs { data_dir: Vec::new(), log_dir: None, files: vec![file.path().to_owned()] };
        assert!(read(&args).is_err());
    }

    #[test]
    fn a_description_lists_existing_and_missing_data() {
        let mut one = survivor(1, &[(2, 10), (5, 7), (0, 0)]);
        one.groups[1].committed = 5;
        let lines = describe(&one).join("\n");
        for text in ["1970-01-01T00:00:07Z  b1", "LOST", "Later writes are missing", "The last 2 writes"] {
            assert!(lines.contains(text), "{text} is not in {lines}");
        }
        assert_eq!([format_time(0), format_time(u64::MAX)], ["never", "never"]);
    }
}
