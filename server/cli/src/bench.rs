//! `drey bench`: runs the load generator against a running cluster.

use drey_client::Code;
use drey_load::{Access, Error, Latency, LoadArgs, Summary, Target, grouped};

use crate::contexts::connection_options;
use crate::options::address;
use crate::output::{Output, advice};
use crate::{CommonArgs, Exit, Failure, suggest_access};

/// Runs the benchmark once, and prints the results. Do not call this on an asynchronous runtime.
pub fn run(common: &CommonArgs, args: LoadArgs) -> Exit {
    match load(common, args) {
        Ok(()) => Exit::Success,
        Err(failure) => {
            failure.report();
            failure.exit
        }
    }
}

fn load(common: &CommonArgs, mut args: LoadArgs) -> Result<(), Failure> {
    for endpoint in &mut args.endpoints {
        let Ok(address) = address::parse(endpoint);
        *endpoint = address;
    }
    let login = common.login()?;
    args.access = Access::new(login.credentials, login.token.as_deref());
    let connection = connection_options(common, &args.endpoints);
    let written = (args.target == Target::Drey && (args.puts > 0 || args.preload)).then(|| args.bucket.clone());
    let last_key = format!("{:012}", args.key_count.saturating_sub(1));
    let prefix: String = "key-".chars().chain(last_key.chars().take_while(|digit| *digit == '0')).collect();
    let summary = drey_load::run(args).map_err(|error| failure(&error, &connection))?;
    let mut output = Output::stdout(common.output);
    if output.is_json() {
        output.json(&summary)?;
    } else {
        print(&summary, &mut output)?;
        if let Some(bucket) = written.filter(|_| summary.operations > 0) {
            output.line("")?;
            output.line(&format!(
                "The benchmark's keys, key-000000000000 and up, stay in bucket `{bucket}`. To remove them:"
            ))?;
            output.line(&format!("  drey delete {bucket} --prefix {prefix} --in-steps{connection}"))?;
        }
    }
    output.finish()?;
    if summary.operations == 0 {
        let why =
            format!("{} operations failed; the output above has the errors", summary.errors.values().sum::<u64>());
        let (exit, next) = remedy(&summary);
        return Err(Failure::new(exit, "no operation succeeded", why, next));
    }
    Ok(())
}

/// Returns the exit code and the command to try for the most frequent error of a run.
fn remedy(summary: &Summary) -> (Exit, &'static str) {
    let most_frequent = summary.errors.iter().max_by_key(|(_, count)| **count);
    let code = match most_frequent.map(|(name, _)| name.as_str()) {
        Some("NOT_FOUND") => return (Exit::NotFound, "drey create BUCKET, with the name of --bucket"),
        Some("UNAUTHENTICATED") => Code::Unauthenticated,
        Some("PERMISSION_DENIED") => Code::PermissionDenied,
        _ => Code::Unavailable,
    };
    (code.into(), suggest_access(code).unwrap_or("drey cluster"))
}

fn failure(error: &Error, connection: &str) -> Failure {
    let (exit, next) = match error {
        Error::Usage(_) => (Exit::Usage, "drey bench --help".to_owned()),
        Error::Connect { .. } => (Exit::Unavailable, advice::unreachable(&error.to_string()).to_owned()),
        Error::Call { .. } | Error::NoLeader(_) | Error::Preload { .. } => {
            (Exit::Unavailable, format!("drey cluster{connection}"))
        }
        _ => (Exit::Refused, "drey bench --help".to_owned()),
    };
    Failure::new(exit, "cannot run the benchmark", error.to_string(), next)
}

fn print(summary: &Summary, output: &mut Output) -> std::io::Result<()> {
    output.line(&format!(
        "{} operations per second ({} operations in {:.1} s)",
        grouped(summary.ops_per_second),
        grouped(summary.operations as f64),
        summary.elapsed_s
    ))?;
    output.line(&format!("clients: {}, connections: {}", summary.clients, summary.connections))?;
    output.line("")?;
    let latencies = [("puts", summary.puts), ("gets", summary.gets)];
    let rows = latencies.iter().filter_map(|(name, latency)| latency.map(|latency| row(name, &latency))).collect();
    output.table(&["LATENCY", "COUNT", "P50", "P99", "P99.9", "MAX"], &[1, 2, 3, 4, 5], rows)?;
    for (error, count) in &summary.errors {
        output.line(&format!("{count} errors: {error}"))?;
    }
    if summary.not_found > 0 {
        output.line(&format!("{} gets found no key (--preload writes all keys first)", summary.not_found))?;
    }
    Ok(())
}

fn row(name: &str, latency: &Latency) -> Vec<String> {
    let milliseconds = |us: u64| format!("{:.2} ms", us as f64 / 1_000.0);
    let times = [latency.p50_us, latency.p99_us, latency.p999_us, latency.max_us].map(milliseconds);
    [name.to_owned(), latency.count.to_string()].into_iter().chain(times).collect()
}
