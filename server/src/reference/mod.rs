//! Generates the reference pages in `docs/` from the program's own tables.
//!
//! `drey reference PAGE` prints a page. A test compares the pages with the files in `docs/`, and
//! names the command that updates an outdated one. [`drey_cli::config::example`] generates
//! `docs/configuration.md`.

mod commands;
mod errors;
mod limits;
mod metrics;

use std::process::ExitCode;

use clap::ValueEnum;
use drey_cli::{CommonArgs, ReferenceArgs};

/// A page of the reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Page {
    /// The commands of `drey`, with their options.
    Commands,
    /// The errors in all protocols.
    Errors,
    /// The limits.
    Limits,
    /// The metrics for Prometheus.
    Metrics,
}

impl Page {
    /// Returns the page in Markdown.
    pub fn text(self) -> String {
        match self {
            Page::Commands => commands::page(),
            Page::Errors => errors::page(),
            Page::Limits => limits::page(),
            Page::Metrics => metrics::page(),
        }
    }
}

/// Runs `drey reference`.
pub fn run(common: &CommonArgs, args: &ReferenceArgs) -> ExitCode {
    drey_cli::print_page(common, args, |name| {
        Page::from_str(name, false).map(Page::text).map_err(|_| {
            let pages = Page::value_variants().iter().filter_map(Page::to_possible_value);
            format!("the pages are {}", pages.map(|page| page.get_name().to_owned()).collect::<Vec<_>>().join(", "))
        })
    })
}

/// Formats text for the cell of a table: on one line, with escapes for borders and HTML.
fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|").replace('<', "\\<")
}
