//! The keys that writes read, so that they can be fetched while their entry replicates.
//!
//! A wrong answer only costs time.

use bytes::Bytes;

use crate::machine::entry::EntryCommands;
use crate::machine::read::Catalog;
use crate::name::Key;
use crate::operation::BatchOp;
use crate::operation::typed::Write;

impl Catalog {
    /// Returns the keys of the store that the commands of an entry will probably read.
    pub(crate) fn keys_read_by(&self, commands: Bytes) -> Vec<Bytes> {
        let mut store_keys = Vec::new();
        for command in EntryCommands::readable(commands) {
            let Some(bucket) = self.buckets.get(&command.bucket) else { continue };
            let data = self.generation.data(bucket.data_version());
            // A time to live needs the old expiry, a bound the old size, and a history the old value.
            let puts_read =
                bucket.default_ttl_ms.is_some() || bucket.max_bytes.is_some() || self.has_history(&command.bucket);
            visit_keys_read(&command.write, puts_read, &mut |key| store_keys.push(data.key(key.as_bytes())));
        }
        store_keys
    }
}

fn visit_keys_read(write: &Write, puts_read: bool, visit: &mut impl FnMut(&Key)) {
    let key_of = |op| key_read_by(op, puts_read);
    match write {
        Write::Put { ttl_ms: None, condition: None, return_previous: false, .. } if !puts_read => {}
        Write::Put { key, .. } | Write::Delete { key, .. } | Write::Expire { key, .. } => visit(key),
        Write::Txn { compare, success, .. } => {
            compare.iter().map(|(key, _)| key).chain(success.iter().filter_map(key_of)).for_each(visit);
        }
        _ => write.visit_ops(&mut |op| key_read_by(op, puts_read).into_iter().for_each(&mut *visit)),
    }
}

fn key_read_by(op: &BatchOp, puts_read: bool) -> Option<&Key> {
    match op {
        BatchOp::Put { key, ttl_ms, .. } => (puts_read || ttl_ms.is_some()).then_some(key),
        BatchOp::Delete { key }
        | BatchOp::Get { key }
        | BatchOp::Increment { key, .. }
        | BatchOp::Append { key, .. }
        | BatchOp::Replace { key, .. }
        | BatchOp::Expire { key, .. } => Some(key),
        BatchOp::DeleteRange { .. } => None,
    }
}
