//! Contexts: the options that reach a cluster, [`saved`] under a name by [`command`].
//!
//! Options come first, then a context that `--context` names, then variables, then the current
//! context. The current context does not apply to other addresses than its own, so its token never
//! goes to another cluster.

pub(crate) mod command;
mod saved;

use std::env;
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};

use crate::config::variables;
use crate::options::address;
use crate::output::note::Note;
use crate::output::shell_word;
use crate::{CommonArgs, Failure, SERVER_DEFAULT, habits};
use saved::{Connection, Saved};

/// The name that stands for no context.
pub(crate) const NONE: &str = "none";

/// The options with files, in the order of [`files`].
pub(crate) const FILE_OPTIONS: [&str; 5] = ["tls-ca", "tls-cert", "tls-key", "token-file", "cluster-secret-file"];

/// The context of this process.
static APPLIED: OnceLock<Applied> = OnceLock::new();

struct Applied {
    /// The value of `--context`.
    typed_name: Option<String>,
    name: Option<String>,
    connection: Connection,
}

pub(crate) fn option() -> Arg {
    let option = Arg::new("context").long("context").value_name("NAME").env("DREY_CONTEXT").hide_env_values(true);
    option.global(true).help_heading("Common options").help("Use the options that `drey context` has saved, or `none`")
}

/// Returns the files that are set, by the names of their options.
pub(crate) fn files(common: &CommonArgs) -> impl Iterator<Item = (&'static str, &PathBuf)> {
    let CommonArgs { tls, token, secret, .. } = common;
    let files = [&tls.tls_ca, &tls.tls_cert, &tls.tls_key, &token.token_file, &secret.cluster_secret_file];
    FILE_OPTIONS.into_iter().zip(files).filter_map(|(option, file)| Some((option, file.as_ref()?)))
}

/// Returns whether `--context` has replaced the variables, also those with a token or a secret.
pub(crate) fn replaces_variables() -> bool {
    APPLIED.get().is_some_and(|applied| applied.typed_name.as_deref().is_some_and(|name| name != NONE))
}

/// Which options the user has set, and how.
#[derive(Debug, Default)]
pub struct Given {
    name: Option<String>,
    is_name_typed: bool,
    server: Option<ValueSource>,
    files: [Option<ValueSource>; FILE_OPTIONS.len()],
    /// Whether the command also reads from a running store, to which the variables of other programs may belong.
    has_other_store: bool,
}

impl Given {
    pub(crate) fn of(matches: &ArgMatches) -> Given {
        // `drey bench` has an option `--server` of its own.
        let of_bench = matches.subcommand_matches("bench").and_then(|bench| bench.value_source("server"));
        let of_import = matches.subcommand_matches("import").or(matches.subcommand_matches("compare"));
        let source = of_import.and_then(|options| options.get_one::<PathBuf>("file"));
        Given {
            has_other_store: source.is_some_and(|source| source.to_string_lossy().contains("://")),
            name: matches.get_one("context").cloned(),
            is_name_typed: matches.value_source("context") == Some(ValueSource::CommandLine),
            server: matches.value_source("server").max(of_bench),
            files: FILE_OPTIONS.map(|option| matches.value_source(&option.replace('-', "_"))),
        }
    }

    /// Fills in the options from the context that applies. Reports if only another program's variable names a server.
    pub(crate) fn apply(&self, common: &mut CommonArgs) -> Result<(), Failure> {
        self.apply_context(common)?;
        let is_server_chosen = self.server > Some(ValueSource::DefaultValue) || applied_name().is_some();
        if !is_server_chosen && !self.has_other_store {
            habits::variables::unread_addresses().for_each(|note| note.report());
        }
        Ok(())
    }

    fn apply_context(&self, common: &mut CommonArgs) -> Result<(), Failure> {
        let typed_name = self.name.clone().filter(|_| self.is_name_typed);
        if self.name.as_deref() == Some(NONE) {
            APPLIED.get_or_init(|| Applied { typed_name, name: None, connection: Connection::default() });
            return Ok(());
        }
        let saved = Saved::read()?;
        let Some(name) = self.name.as_ref().or(saved.current.as_ref()) else { return Ok(()) };
        let connection = saved.find(name)?;
        let is_foreign = self.wins(self.server) && !common.server.iter().all(|it| connection.server.contains(it));
        if is_foreign && !self.is_name_typed {
            return Ok(());
        }
        APPLIED.get_or_init(|| Applied { typed_name, name: Some(name.clone()), connection: connection.clone() });
        self.fill(common, connection);
        Ok(())
    }

    fn fill(&self, common: &mut CommonArgs, connection: &Connection) {
        let CommonArgs { server, tls, token, secret, .. } = common;
        let files = [
            &mut tls.tls_ca,
            &mut tls.tls_cert,
            &mut tls.tls_key,
            &mut token.token_file,
            &mut secret.cluster_secret_file,
        ];
        for ((option, file), source) in FILE_OPTIONS.into_iter().zip(files).zip(self.files) {
            let content = option.strip_suffix("-file").and_then(|name| env::var_os(variables::name(name)));
            if !self.wins(source.or(content.filter(|it| !it.is_empty()).map(|_| ValueSource::EnvVariable))) {
                *file = connection.files.get(option).cloned();
            }
        }
        if !self.wins(self.server) {
            server.clone_from(&connection.server);
        }
    }

    /// Returns whether a value from this source overrides the context.
    fn wins(&self, source: Option<ValueSource>) -> bool {
        source == Some(ValueSource::CommandLine) || (source == Some(ValueSource::EnvVariable) && !self.is_name_typed)
    }
}

/// Returns the name of the context whose options this command uses.
pub(crate) fn applied_name() -> Option<&'static str> {
    APPLIED.get()?.name.as_deref()
}

/// Returns the name of the current context, if it does not apply because the command has other addresses.
fn passed_over_name() -> Option<String> {
    APPLIED.get().is_none().then(|| Saved::read().ok()?.current).flatten()
}

/// Explains why a command lacks the credentials of the current context.
pub(crate) fn unused_credentials() -> Option<Note> {
    let name = passed_over_name()?;
    let note = Note::new(format!("the current context {name} has other addresses, so its options were not used"));
    Some(note.suggest(format!("the same command with --context {name}, if this node belongs to that cluster")))
}

/// Returns the options that another command needs to reach the same cluster, each after a space.
pub(crate) fn connection_options(common: &CommonArgs, servers: &[String]) -> String {
    let applied = APPLIED.get();
    let variable = |option| env::var(variables::name(option)).ok().filter(|it| !it.is_empty() && !replaces_variables());
    let saved_servers = applied.map(|applied| applied.connection.server.join(",")).filter(|list| !list.is_empty());
    // A current context that was passed over would apply without `--server`.
    let is_passed_over = passed_over_name().is_some();
    let implied = variable("server")
        .or(saved_servers)
        .or((!is_passed_over).then(|| SERVER_DEFAULT.to_owned()))
        .unwrap_or_default();
    let mut options =
        Vec::from_iter(applied.and_then(|it| it.typed_name.as_ref()).map(|name| format!(" --context {name}")));
    if implied.split(',').map(|it| address::parse(it).unwrap_or_default()).ne(servers.iter().cloned()) {
        options.push(format!(" --server {}", servers.join(",")));
    }
    for (option, file) in files(common) {
        let saved = applied.and_then(|applied| applied.connection.files.get(option)).cloned();
        if variable(option).map(PathBuf::from).or(saved).as_ref() != Some(file) {
            options.push(format!(" --{option} {}", shell_word(file.as_os_str().as_encoded_bytes(), "FILE")));
        }
    }
    options.concat()
}
