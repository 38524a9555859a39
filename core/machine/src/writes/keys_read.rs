//! The keys that writes read, so that they can be fetched while their entry replicates.
//!
//! A wrong answer only costs time.

use bytes::Bytes;
use drey_types::operation::key_uses::{Effect, Reading, UsesKeys, When};
use drey_types::store::Detail;

use crate::entry::EntryCommands;
use crate::read::Catalog;

impl Catalog {
    /// Returns the keys of the store that the commands of an entry will probably read, and how much of each.
    pub fn keys_read_by(&self, commands: Bytes) -> Vec<(Bytes, Detail)> {
        let mut store_keys = Vec::new();
        for command in EntryCommands::readable(commands) {
            let Some(bucket) = self.buckets.records.get(&command.bucket) else { continue };
            let data = self.generation.data(bucket.data_version());
            // A time to live needs the old expiry, a bound the old size, and a history the old value.
            let puts_read =
                bucket.default_ttl_ms.is_some() || bucket.max_bytes.is_some() || self.has_history(&command.bucket);
            command.write.for_each_key_use(|key_use| {
                let is_read = match key_use.effect {
                    _ if key_use.reading != Reading::Nothing => true,
                    Effect::Put { ttl_ms, .. } => puts_read || ttl_ms.is_some(),
                    Effect::Update(_) | Effect::Edit(_) | Effect::Touch | Effect::Remove => true,
                    Effect::Nothing => false,
                };
                if let (Some(key), true) = (key_use.keys.only(), is_read && key_use.when != When::Failure) {
                    let needs_value = match key_use.effect {
                        _ if key_use.reading == Reading::Returned => true,
                        // Nearly all comparisons are of versions, and the outline of a small value is all of it.
                        Effect::Nothing => false,
                        Effect::Put { .. } | Effect::Remove => self.has_history(&command.bucket),
                        Effect::Update(_) | Effect::Edit(_) | Effect::Touch => true,
                    };
                    store_keys.push((data.key(key), Detail::values_if(needs_value)));
                }
            });
        }
        store_keys
    }
}
