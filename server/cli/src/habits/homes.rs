//! The buckets in which the clients of other stores keep their keys, unless their identity has another home.

use drey_service::keyspace::{self, consul};

use crate::Context;
use crate::output::note::Note;
use crate::resp::{DATABASES, bucket_of_database, database_of_bucket};

/// The bucket of drey's own commands, which is also database 0 of Redis.
pub(crate) const DEFAULT: &str = "default";
pub(crate) const ETCD: &str = keyspace::DEFAULT_NAME;
pub(crate) const CONSUL: &str = consul::DEFAULT_BUCKET;

/// Returns all these buckets, except for `default`.
pub(crate) fn all() -> Vec<String> {
    let databases = (1..DATABASES).filter_map(bucket_of_database);
    [ETCD, CONSUL].map(str::to_owned).into_iter().chain(databases).collect()
}

/// Names a bucket, with the clients that use it.
pub(super) fn describe(bucket: &str) -> String {
    match (bucket, database_of_bucket(bucket)) {
        (ETCD, _) => format!("bucket `{bucket}` (of etcd's clients)"),
        (CONSUL, _) => format!("bucket `{bucket}` (of Consul's clients)"),
        (_, Some(number)) => format!("bucket `{bucket}` (database {number} of Redis)"),
        (_, None) => format!("bucket `{bucket}`"),
    }
}

/// Returns the time for which a bucket keeps its changes if the first write of its clients creates it. Those clients
/// cannot use the bucket without a history.
pub(crate) fn needed_history(bucket: &str) -> Option<&'static str> {
    match bucket {
        ETCD => Some("until-compacted"),
        CONSUL => Some("1d"),
        _ => None,
    }
}

/// Returns the note for a bucket that has no history, if its clients need one.
pub(crate) fn without_history(context: &Context, bucket: &str) -> Option<Note> {
    let keep = needed_history(bucket)?;
    let note = Note::new(format!("{} has no history, and these clients cannot use it without one", describe(bucket)));
    Some(note.suggest(context.suggest(&format!("history {bucket} --keep {keep}"))))
}
