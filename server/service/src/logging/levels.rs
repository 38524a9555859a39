//! The log levels: one for the whole program, or one for each module.

use std::fmt;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

use super::audit_file;

const FORMS: &str = "write error, warn, info, debug, trace or off, or levels of parts such as info,drey_io=debug";

/// The prefix of the names of drey's own crates.
const DREY_PREFIX: &str = "drey";

/// The parts that operators name, and whose events have the target of another crate.
const MOVED_TARGETS: [(&str, &str); 6] = [
    ("drey_io", "drey_node"),
    ("drey_server::cli", "drey_cli"),
    ("drey_server::grpc", "drey_grpc"),
    ("drey_server::redis", "drey_redis"),
    ("drey_server::rest", "drey_rest"),
    ("drey_server::service", "drey_service"),
];

/// The log levels that an operator sets.
#[derive(Clone, Debug, PartialEq)]
pub struct Levels(Targets);

impl Levels {
    /// Parses a single level, or a list of `MODULE=LEVEL` with at most one level for all other
    /// modules. A single level above `info` applies only to drey itself, not to its libraries.
    pub fn parse(text: &str) -> Result<Levels, String> {
        // `Targets` takes a word without a level for a module to log in full, so the typo `inof`
        // would silence everything else. It also takes an empty word for the level `error`.
        let is_level = |word: &str| {
            word.rsplit('=').next().is_some_and(|level| !level.is_empty() && level.parse::<LevelFilter>().is_ok())
        };
        let is_valid = text.split(',').all(|word| is_level(word.trim()));
        let levels = match text.trim().parse::<LevelFilter>() {
            // Debug messages of libraries are only useful to their developers.
            Ok(level) if level > LevelFilter::INFO => Ok(Levels::default().0.with_target(DREY_PREFIX, level)),
            _ => text.parse(),
        };
        levels.ok().filter(|_| is_valid).map(Levels).ok_or_else(|| FORMS.to_owned())
    }

    /// Returns the filter for events. A level for `drey_server` or `drey_io`, or for a part of them, also applies
    /// to the crate that has this part, unless that crate has a level of its own.
    pub(super) fn filter(&self) -> Targets {
        // A later level replaces an earlier one for the same target.
        let mut targets: Vec<_> = self.0.iter().collect();
        targets.sort_by_key(|(target, _)| target.len());
        let moved = targets
            .into_iter()
            .filter(|(target, _)| target.starts_with("drey_server") || target.starts_with("drey_io"))
            .flat_map(|(target, level)| {
                MOVED_TARGETS.iter().filter_map(move |(module, moved)| {
                    let rest = if module.starts_with(target) { "" } else { target.strip_prefix(module)? };
                    Some((format!("{moved}{rest}"), level))
                })
            });
        let filter = self.0.clone().with_targets(moved).with_targets(self.0.iter());
        // The levels are for the node's log, and must not thin out the audit log's own file.
        if audit_file::is_open() { filter.with_target("audit", LevelFilter::INFO) } else { filter }
    }
}

impl Default for Levels {
    fn default() -> Levels {
        Levels(Targets::new().with_default(LevelFilter::INFO))
    }
}

impl fmt::Display for Levels {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_for_the_server_applies_to_its_crates() {
        let logs =
            |levels, target| Levels::parse(levels).unwrap().filter().would_enable(target, &tracing::Level::DEBUG);
        assert!(logs("info,drey_server=debug", "drey_redis::session"));
        assert!(logs("info,drey_server::redis::session=debug", "drey_redis::session"));
        assert!(!logs("info,drey_server::redis=debug", "drey_rest"));
        assert!(!logs("drey_server=debug,drey_server::redis=info", "drey_redis"));
        assert!(!logs("drey_server=debug,drey_redis=info", "drey_redis"));
        assert!(!logs("info,drey_server=debug", "drey_node"));
        assert!(
            logs("info,drey_io=debug", "drey_node::shard") && !logs("info,drey_io::peers=debug", "drey_node::shard")
        );
    }

    #[test]
    fn levels_apply_to_everything_or_to_a_module() {
        assert_eq!(Levels::parse("info"), Ok(Levels::default()));
        assert_eq!(Levels::parse("debug"), Levels::parse("info,drey=debug"));
        for good in ["WARN", "off", "info,drey_io=debug", "drey_io::node=trace, error"] {
            assert!(Levels::parse(good).is_ok(), "{good}");
        }
        for bad in ["", "inof", "drey_io", "info,drey_io=much", "info,"] {
            assert!(Levels::parse(bad).is_err(), "{bad}");
        }
    }
}
