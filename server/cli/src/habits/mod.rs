//! Notices where people who know etcdctl, `consul kv` or redis-cli mean something else than drey understands.
//!
//! Each module returns a [`Note`](crate::output::note::Note). A command that fails adds it to its error, and one that
//! succeeds prints it on stderr. No note changes the bucket, the output or the exit code of a command.
//!
//! - [`homes`] knows the buckets that the other stores' clients use, and [`elsewhere`] looks there for keys that the
//!   bucket `default` lacks;
//! - [`words`] explains arguments that mean something else in drey, and [`values`] those of a write that succeeds;
//! - [`lines`] explains the commands and options that drey does not have, from the table in [`spellings`];
//! - [`variables`] names the other programs' variables, which drey does not read.

pub(crate) mod elsewhere;
pub(crate) mod homes;
pub(crate) mod lines;
mod spellings;
pub(crate) mod values;
pub(crate) mod variables;
pub(crate) mod words;
