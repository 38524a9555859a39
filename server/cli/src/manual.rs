//! Prints documentation of the command line: shell completions, man pages, and the reference in
//! `docs/`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use drey_service::text::numbers::format_quantity;

use crate::output::Output;
use crate::{CommonArgs, Failure, command};

/// The help of `drey completions`, below its options.
pub(crate) const EXAMPLES: &str = "\
Examples:
  drey completions bash > /etc/bash_completion.d/drey
  drey completions zsh > \"${fpath[1]}/_drey\"
  drey completions fish > ~/.config/fish/completions/drey.fish";

/// Arguments of `drey completions`.
#[derive(Debug, Args)]
pub struct CompletionsArgs {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

/// Arguments of `drey man`.
#[derive(Debug, Args)]
pub struct ManArgs {
    /// Directory for the pages, such as /usr/local/share/man/man1
    directory: PathBuf,
}

/// Arguments of `drey reference`.
#[derive(Debug, Args)]
pub struct ReferenceArgs {
    /// The page
    page: String,
}

/// Runs `drey completions`.
pub fn completions(common: &CommonArgs, args: &CompletionsArgs) -> ExitCode {
    write(common, |output| Ok(output.bytes(&completions_of(args.shell))?))
}

/// Generates the completions. Hidden commands are for programs, and are omitted.
fn completions_of(shell: Shell) -> Vec<u8> {
    let drey = command();
    let shown = drey.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let mut drey = Command::new("drey").args(drey.get_arguments().cloned()).subcommands(shown);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut drey, "drey", &mut script);
    script
}

/// Runs `drey reference`. `text_of` returns the page with a name, or the reason why there is none.
pub fn print_page(common: &CommonArgs, args: &ReferenceArgs, text_of: fn(&str) -> Result<String, String>) -> ExitCode {
    write(common, |output| {
        let text = text_of(&args.page).map_err(|why| Failure::usage("unknown page", &why, "drey help"))?;
        Ok(output.bytes(text.as_bytes())?)
    })
}

/// Runs `drey man`.
pub fn man(common: &CommonArgs, args: &ManArgs) -> ExitCode {
    write(common, |output| {
        let what = format!("cannot write man pages to {}", args.directory.display());
        let pages =
            write_pages(&documented_command(), &args.directory).map_err(|error| Failure::local(&what, &error))?;
        Ok(output.line(&format!("{} in {}", format_quantity(pages, "page"), args.directory.display()))?)
    })
}

/// Returns the command line without the subcommands `help`, which have no pages to refer to.
fn documented_command() -> Command {
    let mut drey = command().disable_help_subcommand(true);
    drey.build();
    drey
}

/// Writes the man pages of a command and its subcommands, and returns their number.
fn write_pages(command: &Command, directory: &Path) -> std::io::Result<u64> {
    // Such as `drey-backup-save`, for `man drey-backup-save`.
    let name = command.get_bin_name().unwrap_or(command.get_name()).replace(' ', "-");
    let mut page = Vec::new();
    Man::new(command.clone().name(name.clone())).render(&mut page)?;
    std::fs::create_dir_all(directory)?;
    // Everybody reads man pages, so this draft is not private.
    let path = drey_node::private_files::follow_links(&directory.join(format!("{name}.1")))?;
    let draft = path.with_added_extension("new");
    std::fs::write(&draft, lay_out_examples(&String::from_utf8_lossy(&page)))?;
    std::fs::rename(draft, path)?;
    let parts = command.get_subcommands().filter(|part| !part.is_hide_set());
    parts.map(|part| write_pages(part, directory)).try_fold(1, |sum, pages| Ok(sum + pages?))
}

/// Turns the examples of a man page into a list. Otherwise, `man` would wrap their two columns like
/// ordinary text.
fn lay_out_examples(page: &str) -> String {
    let Some((before, examples)) = page.split_once(".SH EXTRA\nExamples:\n") else { return page.to_owned() };
    if examples.contains("\n   ") {
        // An example of several lines keeps its layout.
        return format!("{before}.SH EXAMPLES\n.nf\n{examples}.fi\n");
    }
    let lines = examples.lines().map(|line| match line.strip_prefix("  ") {
        Some(example) => match example.trim().split_once("  ") {
            Some((command, effect)) => format!(".TP\n\\fB{command}\\fR\n\\&{}\n", effect.trim()),
            None => format!(".TP\n\\fB{}\\fR\n", example.trim()),
        },
        None if line.is_empty() => ".PP\n".to_owned(),
        None => format!("{line}\n"),
    });
    format!("{before}.SH EXAMPLES\n{}", lines.collect::<String>())
}

fn write(common: &CommonArgs, print: impl FnOnce(&mut Output) -> Result<(), Failure>) -> ExitCode {
    let mut output = Output::stdout(common.output);
    match print(&mut output).and_then(|()| Ok(output.finish()?)) {
        Err(failure) if !failure.is_closed_pipe() => {
            failure.report();
            failure.exit.into()
        }
        _ => ExitCode::SUCCESS,
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn each_command_has_a_man_page_and_completions() {
        let directory = tempfile::tempdir().expect("a directory");
        let pages = write_pages(&documented_command(), directory.path()).expect("they can be written");
        let page = |name: &str| std::fs::read_to_string(directory.path().join(name)).expect(name);
        assert!(pages > 40, "{pages} pages");
        assert!(page("drey-backup-save.1").contains(".TH drey-backup-save 1"));
        assert!(page("drey.1").contains("drey\\-set(1)"));
        assert!(page("drey.1").contains(".SH EXAMPLES\n.TP\n\\fBdrey start\\fR\n"));
        assert!(page("drey-txn.1").contains(".SH EXAMPLES\n.nf\n"));
        assert!(page("drey-set.1").contains("DREY_SERVER"));
        assert!(["drey.1", "drey-backup.1"].iter().all(|name| !page(name).contains("help(1)")));
        for shell in Shell::value_variants() {
            let script = String::from_utf8(completions_of(*shell)).expect("it is text");
            assert!(script.contains("if-absent") && !script.contains("run-with-parent"), "{shell}");
        }
    }
}
