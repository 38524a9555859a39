//! Tests that `drey lock` and `drey watch --exec` end all processes of a command that they stop.
#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Prints the ids of a child, of one in its own session, and of such an orphan.
const FAMILY: &str = "\
    sleep 600 & echo $!
    setsid sh -c 'echo $$; exec sleep 600' &
    (setsid sh -c 'echo $$; exec sleep 600' &)
    wait";

async fn node() -> Cluster {
    let cluster = Cluster::start_single();
    cluster.wait_until_settled(0, 1, TIMEOUT).await;
    cluster
}

/// Returns a command for `drey`, which starts below these programs with the default for each
/// signal.
fn drey(cluster: &Cluster, below: &[&str], arguments: &[&str]) -> Command {
    let mut command = Command::new("env");
    command.arg("--default-signal").args(below).arg(env!("CARGO_BIN_EXE_drey"));
    command.args(["--server", cluster.address(0), "--timeout", "60s"]).args(arguments);
    command
}

/// Starts `drey` in a process group of its own, and reads the process ids that its command prints.
fn start(mut command: Command, count: usize) -> (Child, Vec<Pid>) {
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn().unwrap();
    let lines = BufReader::new(process.stdout.as_mut().unwrap()).lines().take(count);
    let ids: Vec<Pid> = lines.map(|line| Pid::from_raw(line.unwrap().parse().unwrap()).unwrap()).collect();
    assert_eq!(ids.len(), count);
    (process, ids)
}

fn hold(cluster: &Cluster, ttl: &str, script: &str, count: usize) -> (Child, Vec<Pid>) {
    start(drey(cluster, &[], &["lock", "job", "--ttl", ttl, "--", "sh", "-c", script]), count)
}

fn status_of(process: Pid, field: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.as_raw_pid())).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix(field)?.trim().to_owned()))
}

fn runs(process: &Pid) -> bool {
    status_of(*process, "State:").is_some_and(|state| !state.starts_with('Z'))
}

fn wait_for_end(processes: &[Pid]) {
    let deadline = Instant::now() + TIMEOUT;
    while processes.iter().any(runs) {
        assert!(Instant::now() < deadline, "one of {processes:?} still runs");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[tokio::test]
async fn a_stopped_command_has_no_process_left_when_the_lock_is_released() {
    let cluster = node().await;
    for (signal, code) in [(Signal::TERM, 143), (Signal::HUP, 129)] {
        let (mut holder, family) = hold(&cluster, "60s", FAMILY, 3);
        kill_process(Pid::from_child(&holder), signal).unwrap();
        assert_eq!(holder.wait().unwrap().code(), Some(code));
        assert!(!family.iter().any(runs), "{signal:?}");
    }
    let (mut holder, stubborn) = hold(&cluster, "60s", "sh -c 'trap \"\" TERM; echo $$; exec sleep 600'; true", 1);
    kill_process(Pid::from_child(&holder), Signal::TERM).unwrap();
    assert!(drey(&cluster, &[], &["lock", "job", "--", "true"]).status().unwrap().success());
    assert!(!stubborn.iter().any(runs));
    holder.wait().unwrap();
}

#[tokio::test]
#[ignore = "long: .ci/full long-tests"]
async fn the_processes_end_if_drey_is_killed_or_frozen_or_loses_the_lock() {
    let cluster = node().await;
    let script = format!("trap '' TERM; echo $PPID; {FAMILY}");
    let mishaps: [&dyn Fn(Pid, Pid); 5] = [
        &|holder, _| kill_process(holder, Signal::KILL).unwrap(),
        &|holder, _| kill_process_group(holder, Signal::KILL).unwrap(),
        &|_, supervisor| kill_process(supervisor, Signal::KILL).unwrap(),
        &|holder, _| kill_process(holder, Signal::STOP).unwrap(),
        &|_, _| drop(cluster.command(0, &["delete", "job"])),
    ];
    for mishap in mishaps {
        let (mut holder, family) = hold(&cluster, "4s", &script, 4);
        mishap(Pid::from_child(&holder), family[0]);
        wait_for_end(&family);
        kill_process(Pid::from_child(&holder), Signal::CONT).unwrap();
        assert!(!holder.wait().unwrap().success());
    }
}

#[tokio::test]
async fn a_command_that_ends_by_itself_can_leave_a_daemon() {
    let cluster = node().await;
    let (mut holder, daemon) = hold(&cluster, "60s", "setsid sleep 600 & echo $!; exit 7", 1);
    assert_eq!(holder.wait().unwrap().code(), Some(7));
    assert!(runs(&daemon[0]));
    kill_process(daemon[0], Signal::KILL).unwrap();
}

#[tokio::test]
async fn a_watch_ends_the_processes_of_its_command() {
    let cluster = node().await;
    let version = cluster.command(0, &["set", "k", "v"])["version"].to_string();
    let (mut watch, family) = start(drey(&cluster, &[], &["watch", "--from", &version, "--exec", FAMILY]), 3);
    kill_process(Pid::from_child(&watch), Signal::TERM).unwrap();
    assert_eq!(watch.wait().unwrap().code(), Some(143));
    assert!(!family.iter().any(runs));
}

#[tokio::test]
async fn a_command_reads_from_the_terminal_and_gets_ctrl_c() {
    let cluster = node().await;
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&keyboard).and_then(|()| unlockpt(&keyboard)).unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let terminal = rustix::fs::open(ptsname(&keyboard, Vec::new()).unwrap(), flags, rustix::fs::Mode::empty()).unwrap();
    let script = "trap 'exit 0' INT; read word; setsid sleep 600 & echo $word $!; wait";
    let mut command = drey(&cluster, &["setsid", "--ctty"], &["lock", "job", "--", "sh", "-c", script]);
    let mut holder = command.stdin(terminal).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = File::from(keyboard);
    keyboard.write_all(b"typed\n").unwrap();
    let line = BufReader::new(holder.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
    let child = Pid::from_raw(line.strip_prefix("typed ").unwrap().parse().unwrap()).unwrap();
    keyboard.write_all(b"\x03").unwrap();
    assert_eq!(holder.wait().unwrap().code(), Some(0));
    assert!(!runs(&child));
}

#[tokio::test]
async fn signals_that_were_ignored_at_the_start_stay_ignored() {
    let (cluster, directory) = (node().await, tempfile::tempdir().unwrap());
    let below = ["env", "--ignore-signal=HUP,INT"];
    let ignores_both = |process| u64::from_str_radix(&status_of(process, "SigIgn:").unwrap(), 16).unwrap() & 3 == 3;
    let lock = ["lock", "job", "--", "sh", "-c", "echo $$; echo $PPID; cat"];
    let (mut holder, others) = start(drey(&cluster, &below, &lock), 2);
    assert!(others.into_iter().chain([Pid::from_child(&holder)]).all(ignores_both));
    assert!(holder.wait().unwrap().success());

    let arguments = ["start", "--listen", "127.0.0.1:0", "--data-dir", directory.path().to_str().unwrap()];
    let (mut node, _) = start(drey(&cluster, &below, &arguments), 0);
    node.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let is_ignoring = ignores_both(Pid::from_child(&node));
    node.kill().and_then(|()| node.wait()).unwrap();
    assert!(is_ignoring);
}
