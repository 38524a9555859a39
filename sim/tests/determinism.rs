//! Two runs of a seed have the same trace: every input, every output, every synced byte. This holds
//! between two processes, whose threads, addresses, hash seeds and environments differ. `explore`
//! compares two runs within a process, and `.ci/acceptance/same-traces` compares two builds.

use std::process::Command;

use drey_sim::driver::DriverKind;
use drey_sim::search::digest;

fn in_another_process(seeds: u64, driver: DriverKind) -> Vec<String> {
    let (seeds, driver) = (seeds.to_string(), driver.to_string());
    let arguments = ["digest", "--seeds", &seeds, "--driver", &driver, "--threads", "1"];
    let output = Command::new(env!("CARGO_BIN_EXE_drey-sim")).args(arguments).env("A_VARIABLE", "more").output();
    let output = output.expect("the simulator starts");
    assert!(output.status.success());
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

fn repeats(seeds: u64, driver: DriverKind) {
    let one = digest::of_all(0..seeds, driver, 2);
    assert_eq!(one.len() as u64, seeds);
    let hashes: std::collections::BTreeSet<_> = one.iter().map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(hashes.len() as u64, seeds, "each seed has its own trace");
    assert_eq!(one, in_another_process(seeds, driver));
}

#[test]
fn some_seeds_repeat_on_the_queue() {
    repeats(3, DriverKind::Queue);
}

#[test]
#[ignore = "long: .ci/full long-tests"]
fn some_seeds_repeat_on_turmoil() {
    repeats(2, DriverKind::Turmoil);
}
