//! The options of a node about its region.

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};
use drey_core::system::regions::check_region;

pub(super) const REGION: &str = "region";
pub(super) const REJOIN: &str = "rejoin";

pub(super) fn options() -> [Arg; 2] {
    let option = |name, variable| Arg::new(name).long(name).env(variable).hide_env_values(true);
    [
        option(REGION, "DREY_REGION")
            .value_name("NAME")
            .value_parser(parse)
            .help("Region of this node; after `drey promote`, only the members of that region vote"),
        option(REJOIN, "DREY_REJOIN")
            .action(ArgAction::SetTrue)
            .value_parser(BoolishValueParser::new())
            .help("If a forced promotion has fenced this node, give up its data and join again as a standby member"),
    ]
}

pub(crate) fn parse(text: &str) -> Result<String, String> {
    check_region(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}
