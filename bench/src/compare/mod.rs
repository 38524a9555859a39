//! Compares systems on one machine: the same loads on three nodes of each, one system at a time.
//!
//! A repetition starts a system's nodes in empty directories, puts all keys, measures each row, and
//! stops the nodes. While one system runs, the other is stopped and takes neither CPU nor disk. The
//! order of the systems is reversed in every second repetition, so that slow changes of the machine
//! affect all systems alike. Each figure of the table is the median of the repetitions.
//!
//! With `--side-by-side`, the nodes of all systems run from the beginning to the end, and only the
//! load alternates. So measurements can be short and numerous. But the work that a system does
//! after its load, such as merging tables, disturbs the next one.

mod args;
mod row;
mod table;

use std::ops::ControlFlow;

use drey_load::Error;
use drey_load::LoadArgs;
use drey_load::generator::{preload, run};

pub use self::args::CompareArgs;
use self::row::Row;
use self::table::{Measured, Table};
use crate::cluster::{Cluster, Place, System, environment};

/// Runs the comparison and returns the table in Markdown. Calls `line` with each run as a line of
/// JSON. If `line` returns `Break`, stops the nodes and returns [`Error::Interrupted`].
///
/// Must not be called from within a tokio runtime, like [`crate::run`].
pub fn compare(args: &CompareArgs, mut line: impl FnMut(&str) -> ControlFlow<()>) -> Result<String, Error> {
    let place = args.systems.place()?;
    let systems = args.systems()?;
    let rows = args.rows()?;
    let mut table = Table::new(&rows, systems.iter().map(|system| system.name).collect());
    let mut found = |repetition, system: &System, row: &Row, summary| {
        let measured = Measured { repetition, system: system.name, row: row.name(), summary };
        let go_on = line(&measured.to_json());
        table.add(measured);
        if go_on.is_break() { Err(Error::Interrupted) } else { Ok(()) }
    };
    let mut running = Vec::new();
    if args.side_by_side {
        for system in &systems {
            running.push((system, Loaded::start(args, system, &place)?));
        }
        for row in &rows {
            for repetition in 0..args.repetitions.get() {
                for (system, loaded) in in_turn(&running, repetition) {
                    found(repetition, system, row, loaded.measure(row)?)?;
                }
            }
        }
    } else {
        for repetition in 0..args.repetitions.get() {
            for system in in_turn(&systems, repetition) {
                let loaded = Loaded::start(args, system, &place)?;
                for row in &rows {
                    found(repetition, system, row, loaded.measure(row)?)?;
                }
                loaded.cluster.stop()?;
            }
        }
    }
    for (_, loaded) in running {
        loaded.cluster.stop()?;
    }
    Ok(format!("{}\n{}", conditions(args, &systems, &place), table.to_markdown()))
}

/// Returns the items in an order that is reversed in every second repetition.
fn in_turn<T>(items: &[T], repetition: u32) -> impl Iterator<Item = &T> {
    let count = items.len();
    (0..count).map(move |place| &items[if repetition % 2 == 1 { count - 1 - place } else { place }])
}

/// A running cluster with all keys. Dropping it ends the nodes.
struct Loaded {
    cluster: Cluster,
    load: LoadArgs,
}

impl Loaded {
    fn start(args: &CompareArgs, system: &System, place: &Place) -> Result<Loaded, Error> {
        let mut cluster = Cluster::start(system, args.systems.logs.as_deref(), place)?;
        cluster.wait_until_ready()?;
        let load = LoadArgs {
            target: system.target,
            endpoints: cluster.endpoints(),
            server_pids: cluster.pids(),
            to: args.to,
            // Not for `--before`, so that the two ways can be compared.
            pipeline: args.pipeline && system.name == crate::Target::Drey.name(),
            connections: args.connections,
            value_size: args.value_size,
            key_count: args.key_count,
            keys: args.keys,
            duration: Some(args.duration),
            warmup: args.warmup,
            seed: args.seed,
            ..LoadArgs::default()
        };
        preload(&load)?;
        Ok(Loaded { cluster, load })
    }

    fn measure(&self, row: &Row) -> Result<crate::Summary, Error> {
        run(LoadArgs { clients: row.clients, puts: row.puts_percent, ..self.load.clone() })
    }
}

/// Describes the conditions of the comparison in words.
fn conditions(args: &CompareArgs, systems: &[System], place: &Place) -> String {
    let to = match args.to {
        crate::Route::All => "all nodes in turn",
        crate::Route::Leader => "the leader alone",
    };
    format!(
        "{environment} Values of {} B, {} \
         keys ({}), one bucket, clients to {to}{pipeline}. Median of {} alternations, \
         {} s each after {} s of warm-up; {} \
         running at a time.\n",
        args.value_size,
        args.key_count,
        args.keys,
        args.repetitions,
        args.duration.as_secs_f64(),
        args.warmup.as_secs_f64(),
        if args.side_by_side { "all systems" } else { "one system" },
        pipeline = if args.pipeline { ", drey through Kv.Pipeline" } else { "" },
        environment = environment(systems, place),
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Defaults {
        #[command(flatten)]
        compare: CompareArgs,
    }

    fn parse(line: &str) -> CompareArgs {
        Defaults::parse_from(line.split(' ')).compare
    }

    #[test]
    fn the_default_rows_are_three_loads_with_64_and_1000_clients() {
        let names: Vec<String> = parse("compare").rows().unwrap().iter().map(Row::name).collect();
        let half = "half and half";
        let expected =
            ["puts", "gets", half].map(|mix| [format!("{mix}, 64 clients"), format!("{mix}, 1,000 clients")]);
        assert_eq!(names, expected.concat());
    }

    #[test]
    fn before_compares_two_binaries_of_drey_with_their_own_arguments() {
        let systems = |line: &str| {
            let systems = parse(line).systems().unwrap();
            systems.iter().map(|system| format!("{} {:?}", system.name, system.arguments)).collect::<Vec<_>>()
        };
        let before = "compare --before /a/drey --before-argument=--old --drey-argument=--new";
        assert_eq!(systems(before), [r#"before ["--old"]"#, r#"drey ["--new"]"#]);
        assert_eq!(systems(&format!("{before} --systems etcd,drey")).len(), 3);
        assert_eq!(systems("compare"), ["etcd []", "drey []"]);
    }

    #[test]
    fn a_directory_in_memory_is_refused_before_anything_starts() {
        let args = parse("compare --directory /dev/shm --etcd /nonexistent --drey /nonexistent");
        let error = compare(&args, |_| ControlFlow::Continue(())).unwrap_err();
        assert!(error.to_string().contains("tmpfs, where a sync costs nothing"), "{error}");
    }
}
