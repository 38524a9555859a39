//! `drey start --recover`: lets a node continue alone after the majority was lost for good. The
//! operator must confirm it.

use std::io::{self, IsTerminal, Write};

use drey_cli::{Exit, StartArgs, describe_survivor};
use drey_core::printable::printable;
use drey_node::files::identity::fence::Fenced;
use drey_node::{Config, NodeFiles, RunningMember, StartError, Survivor, quorum_loss};

use super::remedy;

const CONFIRMATION: &str = "yes";

/// Why the node does not continue alone: the reason, the exit code, and the command to try.
type Refusal = (String, (Exit, String));

/// Decides whether the next start makes this node the only member. Changes nothing without a
/// confirmation.
pub(super) fn decide(args: &StartArgs, config: &Config) -> Result<(), Refusal> {
    let for_start_error = |error: StartError| (error.to_string(), remedy::for_start_error(&error, args));
    if !args.recover {
        return quorum_loss::forget(&args.data_dir).map_err(for_start_error);
    }
    // A recovery would give out the versions of the promoted region again. A restore does not.
    if let Ok(Some(fenced)) = Fenced::of(&args.data_dir) {
        let directory = args.data_dir.display();
        let next = format!("drey recover --data-dir {directory} --save FILE, and restore that into a new cluster");
        return Err((fenced.explain(), (Exit::Refused, next)));
    }
    let files = NodeFiles::open(&args.data_dir, args.log_dir.as_deref()).map_err(for_start_error)?;
    let survivor = files.survey().map_err(for_start_error)?;
    if survivor.members.len() < 2 {
        print_lines(&[format!("{} is the only member already: it starts as usual", survivor.name)]);
        return Ok(());
    }
    print_lines(&[format!("Asking the other members of {}…", survivor.name)]);
    let running = survivor.running_members(config);
    let running = running.map_err(|error| (error.to_string(), remedy::for_join_error(&error, args)))?;
    refuse_if_majority_runs(&survivor, &running, args)?;
    let mut lines = describe_survivor(&survivor);
    lines.extend(describe_others(&survivor, &running));
    print_lines(&lines);
    if !args.yes {
        confirm(&survivor)?;
    }
    quorum_loss::begin(&files).map_err(for_start_error)?;
    print_lines(&[
        format!("{} continues as the only member. Now start clean nodes:", survivor.name),
        format!("  drey start --name NAME --data-dir NEW --join {}", own_address(&survivor)),
    ]);
    Ok(())
}

fn refuse_if_majority_runs(survivor: &Survivor, running: &[RunningMember], args: &StartArgs) -> Result<(), Refusal> {
    let name = &survivor.name;
    if let Some(RunningMember { member, .. }) = running.iter().find(|running| running.is_without_us) {
        let why = format!("{} at {} continues the cluster without {name}", member.name, member.address);
        let next = format!("drey start --name {name} --data-dir NEW --join {}", member.address);
        return Err((why, (Exit::Refused, next)));
    }
    if survivor.is_majority_with(running) {
        let names: Vec<&str> = running.iter().map(|running| running.member.name.as_str()).collect();
        let why = if names.is_empty() {
            format!("the majority is not lost: {name} is the only voter")
        } else {
            format!("the majority is not lost: {} answer, and {name} can work with them", names.join(", "))
        };
        let next = format!("drey start --data-dir {}, without --recover", args.data_dir.display());
        return Err((why, (Exit::Refused, next)));
    }
    Ok(())
}

/// Lists the other members, which the cluster gives up.
fn describe_others(survivor: &Survivor, running: &[RunningMember]) -> Vec<String> {
    let others = survivor.members.iter().filter(|member| member.id != survivor.node);
    let mut lines: Vec<String> = others
        .map(|member| {
            let runs = running.iter().any(|running| running.member == *member);
            let state = match runs {
                true => "STILL RUNS: stop it and compare its data first, with `drey recover plan`",
                false => "does not answer",
            };
            format!("  {} at {}: {state}", member.name, member.address)
        })
        .collect();
    lines.insert(0, "These members are given up for good. If they return, they are refused:".to_owned());
    lines.insert(0, String::new());
    lines
}

/// The longest answer that is read.
const ANSWER_BYTES_MAX: usize = 1 << 10;

fn confirm(survivor: &Survivor) -> Result<(), Refusal> {
    print_lines(&[String::new(), format!("Type `{CONFIRMATION}` to continue with {} alone:", survivor.name)]);
    let answer = drey_cli::limited_input::read_line(io::stdin().lock(), ANSWER_BYTES_MAX);
    if answer.is_ok_and(|answer| answer.trim_ascii() == CONFIRMATION.as_bytes()) {
        return Ok(());
    }
    let why = match io::stdin().is_terminal() {
        true => "it was not confirmed, and nothing was changed",
        false => "it was not confirmed on stdin, which is not a terminal, and nothing was changed",
    };
    Err((why.to_owned(), (Exit::Refused, "drey start --recover --yes, with its other options".to_owned())))
}

fn own_address(survivor: &Survivor) -> &str {
    survivor.members.iter().find(|member| member.id == survivor.node).map_or("ADDR", |own| &own.address)
}

/// Prints to stderr, because scripts read the node's address from stdout.
fn print_lines(lines: &[String]) {
    let mut stderr = io::stderr().lock();
    for line in lines {
        // stderr may be closed. With --yes, the recovery continues all the same.
        let _ = writeln!(stderr, "{}", printable(line.trim_end(), usize::MAX));
    }
}
