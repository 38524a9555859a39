//! The `drey` binary: parses the command line and runs the command.

mod allocator;

use drey_cli as cli;
use drey_cli::{Command, demo};
use drey_server::start;
use rustix::fs::Mode;
use rustix::process::umask;
use std::process::ExitCode;

fn main() -> ExitCode {
    drey_cli::set_commit(env!("DREY_COMMIT"));
    let cli = match cli::parse(std::env::args_os().collect()) {
        Ok(cli) => cli,
        Err(exit) => return exit.into(),
    };
    if matches!(cli.command, Command::Start(_) | Command::Check(_) | Command::Recover(_)) {
        // The storage engines choose no modes for their files.
        umask(umask(Mode::empty()) | Mode::RWXG | Mode::RWXO);
    }
    match cli.command {
        Command::Client(command) => cli::run(&cli.common, command),
        Command::Shell => cli::shell(&cli.common).into(),
        Command::Bench(args) => cli::bench(&cli.common, *args).into(),
        Command::Check(args) => cli::check(&cli.common, &args).into(),
        Command::Recover(args) => cli::recover(&cli.common, &args).into(),
        Command::Log(command) => cli::log(&cli.common, &command).into(),
        Command::Start(args) => {
            allocator::use_small_pages();
            allocator::return_freed_memory();
            start::run(&args, &cli.common).into()
        }
        Command::Config(command) => cli::config(&cli.common, command),
        Command::Context { command } => cli::context(cli.common, cli.given, command),
        Command::Version => cli::version(&cli.common),
        Command::Secret => cli::secret(&cli.common).into(),
        Command::Cert(command) => cli::cert(&cli.common, command).into(),
        Command::Completions(args) => cli::completions(&cli.common, &args),
        Command::Man(args) => cli::man(&cli.common, &args),
        Command::Reference(args) => drey_server::reference::run(&cli.common, &args),
        Command::RunWithParent(args) => cli::run_with_parent(&args),
        Command::Demo(args) => demo::run(&args).into(),
    }
}
