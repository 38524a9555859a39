//! `drey demo`: runs three nodes on this machine while clients write to them. The user kills and
//! freezes nodes. At the end, the demo reads every key back and counts lost writes.

mod keys;
mod load;
mod nodes;

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use drey_load::grouped;
use drey_node::private_files;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempDir;

use crate::{DemoArgs, Exit, Failure};
use keys::Keys;
use load::{Load, Verification};
use nodes::{Node, State};

/// How long the nodes may take until they are ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The keys that the demo presses itself with `--seconds` or without a terminal, and their times in
/// twelfths of its duration.
const SCRIPT: [(u32, u8); 5] = [(2, b'k'), (5, b'r'), (7, b'p'), (10, b'r'), (12, b'q')];

/// The duration of the demo without a terminal, if `--seconds` does not set it.
const SCRIPT_TIME: Duration = Duration::from_secs(12);

/// An input of the demo.
enum Event {
    Key(u8),
    Interrupt,
}

impl From<u8> for Event {
    fn from(key: u8) -> Event {
        Event::Key(key)
    }
}

/// Prints a line to stdout. Ignores a closed stdout, where `println!` would panic: the nodes must
/// still be stopped.
fn print_line(text: &str) {
    drop(writeln!(io::stdout(), "{text}"));
}

/// Runs the demo until the user ends it.
pub fn run(args: &DemoArgs) -> Exit {
    match run_demo(args) {
        Ok(true) => Exit::Success,
        Ok(false) => Exit::Refused,
        Err(why) => {
            let next = "drey demo --dir DIR, which keeps the nodes' data and logs in DIR";
            Failure::new(Exit::Refused, "the demo cannot run", why, next).report();
            Exit::Refused
        }
    }
}

/// Runs the demo, and returns whether no write was lost.
fn run_demo(args: &DemoArgs) -> Result<bool, String> {
    let to_text = |error: io::Error| error.to_string();
    let (sender, events) = mpsc::channel();
    let mut signals =
        Signals::new(drey_process::unless_ignored([SIGINT, SIGTERM, SIGHUP, SIGQUIT])).map_err(to_text)?;
    let interrupts = sender.clone();
    std::thread::spawn(move || {
        for _ in signals.forever() {
            // The receiver is gone once the nodes are being stopped.
            let _ = interrupts.send(Event::Interrupt);
        }
    });
    let keys = match args.seconds {
        None => Keys::listen(sender.clone()),
        Some(_) => None,
    };

    let (directory, temporary) = directory(args)?;
    let mut nodes = nodes::start_all(&directory).map_err(to_text)?;
    if !wait_until_ready(&mut nodes, &events)? {
        return Ok(true);
    }
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    let load = Load::start(&addresses).map_err(|error| error.to_string())?;
    explain(&nodes, &directory, keys.is_some());
    let script = match keys {
        Some(_) => None,
        None => Some(args.seconds.unwrap_or(SCRIPT_TIME)),
    };
    show(&mut nodes, &load, &events, script);
    drop(keys);

    print_line("\nreading every key back");
    for node in &mut nodes {
        node.bring_back().map_err(to_text)?;
    }
    let result = load.verify().map_err(|error| format!("the keys cannot be read back: {error}"))?;
    print_line(&summary(&result));
    drop(nodes);
    if args.keep
        && let Some(temporary) = temporary
    {
        print_line(&format!("the nodes' data is in {}", temporary.keep().display()));
    }
    Ok(result.lost == 0)
}

fn summary(result: &Verification) -> String {
    format!(
        "acknowledged {}, lost {}, longest gap {} ms",
        grouped(result.acknowledged as f64),
        grouped(result.lost as f64),
        grouped(result.gap.as_millis() as f64)
    )
}

/// Returns the directory of the nodes' data, and a guard that removes it at the end if it is
/// temporary.
fn directory(args: &DemoArgs) -> Result<(PathBuf, Option<TempDir>), String> {
    let Some(directory) = &args.dir else {
        let temporary = tempfile::Builder::new()
            .prefix("drey-demo-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| error.to_string())?;
        return Ok((temporary.path().to_owned(), Some(temporary)));
    };
    private_files::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    Ok((directory.clone(), None))
}

/// Waits until all nodes are ready. Returns false if the user interrupts it.
fn wait_until_ready(nodes: &mut [Node], events: &mpsc::Receiver<Event>) -> Result<bool, String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        nodes.iter_mut().try_for_each(Node::check)?;
        if runtime.block_on(all_groups_have_leaders(&addresses)) {
            return Ok(true);
        }
        if Instant::now() > deadline {
            return Err(format!("the nodes are not ready after {} s", READY_WITHIN.as_secs()));
        }
        if let Ok(Event::Interrupt | Event::Key(b'q')) = events.recv_timeout(POLL_INTERVAL) {
            return Ok(false);
        }
    }
}

/// Returns whether every node answers and knows a leader of every group.
async fn all_groups_have_leaders(addresses: &[String]) -> bool {
    for address in addresses {
        let Ok(client) =
            drey_client::Client::builder([address.as_str()]).timeout(Duration::from_secs(1)).discover(false).connect()
        else {
            return false;
        };
        match client.status().await {
            Ok(status) if !status.groups.is_empty() && status.groups.iter().all(|group| group.leader != 0) => {}
            _ => return false,
        }
    }
    true
}

fn explain(nodes: &[Node], directory: &Path, has_keys: bool) {
    let program = std::env::current_exe().map_or("drey".to_owned(), |path| path.display().to_string());
    print_line("Three nodes are ready, and 16 clients write to them.\n");
    for node in nodes {
        print_line(&format!("  {}  {}  process {}", node.name, node.address, node.id()));
    }
    print_line(&format!("  their data and logs are in {}", directory.display()));
    print_line(&format!("\nTry, in another terminal:\n\n  alias drey={program}"));
    if nodes[0].address != crate::SERVER_DEFAULT {
        let servers: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
        print_line(&format!("  export DREY_SERVER={}", servers.join(",")));
    }
    print_line("  drey set greeting hello\n  drey get greeting\n  drey cluster");
    if has_keys {
        print_line("\nPress k to kill the leader, p to freeze it, r to bring all nodes back, q to end and count.");
    }
}

/// Prints a line each second and handles keys, until the demo ends.
fn show(nodes: &mut [Node], load: &Load, events: &mpsc::Receiver<Event>, script: Option<Duration>) {
    let names: String = nodes.iter().map(|node| format!("  {:<7}", node.name)).collect();
    print_line(format!("\n{:>5} {:>9} {:>9}  {:<7}{names}", "time", "writes/s", "p99", "leader").trim_end());
    let started = Instant::now();
    let mut steps = SCRIPT.iter().map(|(twelfths, key)| (script.unwrap_or_default() * *twelfths / 12, *key)).peekable();
    let mut lines = 1;
    load.report();
    loop {
        let next_line = LINE_INTERVAL * lines;
        let next_step = steps.peek().filter(|_| script.is_some()).map(|(at, _)| *at);
        let wait = next_step.map_or(next_line, |at| at.min(next_line)).saturating_sub(started.elapsed());
        let key = match events.recv_timeout(wait) {
            Ok(Event::Interrupt) | Err(RecvTimeoutError::Disconnected) => return,
            Ok(Event::Key(key)) => key,
            Err(RecvTimeoutError::Timeout) if next_step.is_some_and(|at| started.elapsed() >= at) => {
                steps.next().map_or(b'q', |(_, key)| key)
            }
            Err(RecvTimeoutError::Timeout) => {
                for ended in nodes.iter_mut().filter_map(|node| node.check().err()) {
                    print_line(&ended);
                }
                print_line(&line(nodes, load, started.elapsed()));
                lines += 1;
                continue;
            }
        };
        if key == b'q' {
            return;
        }
        if let Some(done) = press(key, nodes, load.leader()) {
            print_line(&format!("{:>5} {done}", ""));
            if matches!(key, b'k' | b'p') && 2 * up(nodes) <= nodes.len() {
                print_line(&format!("{:>5} without a majority nothing is acknowledged, until r brings one back", ""));
            }
        }
    }
}

fn up(nodes: &[Node]) -> usize {
    nodes.iter().filter(|node| node.state == State::Up).count()
}

fn line(nodes: &[Node], load: &Load, elapsed: Duration) -> String {
    let report = load.report();
    let states: String = nodes.iter().map(|node| format!("  {:<7}", state_name(node.state))).collect();
    format!(
        "{:>2}:{:02} {:>9} {:>9}  {:<7}{}",
        elapsed.as_secs() / 60,
        elapsed.as_secs() % 60,
        grouped(report.writes as f64),
        report.p99.map_or("-".to_owned(), milliseconds),
        leader_of(nodes, load.leader()).map_or("-", |index| &nodes[index].name),
        states
    )
    .trim_end()
    .to_owned()
}

fn milliseconds(time: Duration) -> String {
    match time.as_secs_f64() * 1_000.0 {
        few if few < 100.0 => format!("{few:.1} ms"),
        many => format!("{} ms", grouped(many)),
    }
}

fn state_name(state: State) -> &'static str {
    match state {
        State::Up => "up",
        State::Dead => "dead",
        State::Frozen => "frozen",
    }
}

/// Returns the index of the leader if it is up. The founding members have the ids 1, 2 and 3, in
/// their order.
fn leader_of(nodes: &[Node], leader: u64) -> Option<usize> {
    let index = usize::try_from(leader).ok()?.checked_sub(1)?;
    (nodes.get(index)?.state == State::Up).then_some(index)
}

/// Runs the action of a key, and returns a description of it.
fn press(key: u8, nodes: &mut [Node], leader: u64) -> Option<String> {
    // While there is no leader, take any running node.
    let target = leader_of(nodes, leader).or_else(|| nodes.iter().position(|node| node.state == State::Up));
    match (key, target) {
        (b'k' | b'p', None) => Some("no node is up: r brings them back".to_owned()),
        (b'k', Some(index)) => {
            nodes[index].kill();
            Some(format!("killed {} with SIGKILL", nodes[index].name))
        }
        (b'p', Some(index)) => {
            nodes[index].freeze();
            Some(format!("froze {} with SIGSTOP: its sockets are open, but it does not answer", nodes[index].name))
        }
        (b'r', _) => {
            let down: Vec<&mut Node> = nodes.iter_mut().filter(|node| node.state != State::Up).collect();
            let back = |node: &mut Node| match node.bring_back() {
                Ok(()) => node.name.clone(),
                Err(error) => format!("{} ({error})", node.name),
            };
            match down.into_iter().map(back).collect::<Vec<_>>() {
                back if back.is_empty() => Some("all nodes are up".to_owned()),
                back => Some(format!("brought back {}", back.join(" and "))),
            }
        }
        _ => None,
    }
}
