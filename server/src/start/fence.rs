//! What a start does about a fence: a member of the promoted region rejoins by itself, and any other only with `--rejoin`.

use std::fs;
use std::io::{self, Write};

use drey_cli::{Exit, StartArgs};
use drey_node::files::identity::fence::Fenced;
use drey_node::{Config, Repair};

use super::{NodeFailure, remedy};

/// While a node is started with `--rejoin`, this file has the Unix time of the first such start. An option that was forgotten in
/// a service file must not delete the writes that a later forced promotion leaves behind.
const OPTION_FILE: &str = "rejoin-set-at";

/// Fails if the node is fenced and may not rejoin. If it may, waits for its turn, and begins the repair that does it.
pub(super) fn check(config: &Config, args: &StartArgs) -> Result<(), NodeFailure> {
    let refused = |why: String, next: &str| NodeFailure::other(why, (Exit::Refused, next.to_owned()));
    let fenced = Fenced::of(&config.data_dir).map_err(|error| refused(error.to_string(), ""))?;
    let is_rejoining = Repair::pending(&config.data_dir).is_ok_and(|repair| repair.is_some());
    let Some(fenced) = fenced.filter(|_| !is_rejoining) else { return Ok(()) };
    if fenced.rejoins_after.is_none() {
        let save = format!("drey recover --data-dir {} --save FILE", args.data_dir.display());
        if !args.rejoin {
            record_option(args).map_err(|why| refused(why, ""))?;
            return Err(refused(fenced.explain(), &format!("{save}, then the same start with --rejoin")));
        }
        // An epoch is the Unix time of its promotion.
        let set_at = fs::read_to_string(config.data_dir.join(OPTION_FILE));
        if set_at.is_ok_and(|set_at_s| set_at_s.parse().unwrap_or(0) < fenced.epoch) {
            let why =
                format!("{}. --rejoin does not count, because it was set before that promotion", fenced.explain());
            return Err(refused(why, &format!("{save}, then start once without --rejoin, and then with it")));
        }
    }
    tracing::warn!(
        region = fenced.region,
        "the node gives up its data, and joins the region that was promoted by force"
    );
    let begun = fenced.begin_rejoin(config, &args.join);
    begun.map_err(|error| NodeFailure::other(error.to_string(), remedy::for_repair_error(&error, args)))
}

/// Records since when the node is started with `--rejoin`, or that it is not.
pub(super) fn record_option(args: &StartArgs) -> Result<(), String> {
    let path = args.data_dir.join(OPTION_FILE);
    let record_time = |mut file: fs::File| -> io::Result<()> {
        write!(file, "{}", drey_node::runtime::now().wall_ms / 1_000)?;
        file.sync_all()
    };
    let recorded = match (args.rejoin, path.exists()) {
        (true, false) => fs::File::create(&path).and_then(record_time),
        (false, true) => fs::remove_file(&path),
        _ => Ok(()),
    };
    recorded.map_err(|error| format!("cannot change {}: {error}", path.display()))
}
