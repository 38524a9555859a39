//! Says when the keys of an export are in a bucket where the clients of its store do not look.

use drey_client::proto::Bucket;

use super::{SourceArgs, consul};
use crate::Context;
use crate::habits::homes::{self, CONSUL, ETCD};
use crate::output::note::{self, Note};
use crate::output::shell_word;

/// A store whose clients have a bucket of their own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    Etcd,
    Consul,
}

impl Store {
    /// Returns whether the store's API can serve a bucket.
    pub(super) fn is_served_from(self, bucket: &Bucket) -> bool {
        match self {
            Store::Etcd => bucket.history.is_some(),
            Store::Consul => bucket.has_flags,
        }
    }
}

/// Where the keys of an export are.
pub(super) struct Placement<'a> {
    pub(super) store: Store,
    pub(super) bucket: &'a str,
    /// Whether the store's API can serve the bucket.
    pub(super) is_served: bool,
}

impl Placement<'_> {
    /// Returns the name of the store, and the bucket of its clients.
    fn name_and_home(&self) -> (&'static str, &'static str) {
        match self.store {
            Store::Etcd => ("etcd", ETCD),
            Store::Consul => ("Consul", CONSUL),
        }
    }

    /// Says why the clients of the store would not find the keys.
    pub(super) fn problem(&self) -> Option<String> {
        let (name, home) = self.name_and_home();
        let bucket = self.bucket;
        match (bucket == home, self.is_served) {
            (true, true) => None,
            (true, false) => Some(format!(
                "{name}'s clients do not see these keys yet: run `drey history {home} --keep {}`, \
                 finish any upgrade, and import again",
                homes::needed_history(home)?
            )),
            (false, true) => Some(format!(
                "{name}'s clients read bucket `{home}`; they see these keys only with a token \
                 whose grants name `{bucket}`"
            )),
            (false, false) => {
                Some(format!("{name}'s clients do not see these keys: for them, import into bucket `{home}`"))
            }
        }
    }

    /// Returns the problem as a note, with `command` for the bucket of the store's clients.
    pub(super) fn note(&self, context: &Context, command: &str, args: &SourceArgs) -> Option<Note> {
        let note = Note::new(self.problem()?);
        let (_, home) = self.name_and_home();
        if self.bucket == home {
            return Some(note);
        }
        // The URL of a download has lost its token and its prefix.
        let source = match consul::url(args) {
            Some(_) => "URL".to_owned(),
            None => shell_word(args.file.as_os_str().as_encoded_bytes(), "FILE"),
        };
        Some(note.suggest(context.suggest(&format!("{command} {home} {source}{}", args.typed_options("")))))
    }

    /// Writes the problem to stderr. The result on stdout has that of Consul as well, so it is returned for that, and
    /// a terminal shows only the result.
    pub(super) fn report(&self, context: &Context, command: &str, args: &SourceArgs) -> Option<String> {
        let is_in_result = self.store == Store::Consul;
        if !(is_in_result && context.output.is_terminal()) {
            note::report(self.note(context, command, args));
        }
        if is_in_result { self.problem() } else { None }
    }
}
