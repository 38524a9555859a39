//! The keys of an issuer as the cluster stores them, and how a load changes them.
//!
//! A key set on the web is the same for all nodes, so it replaces the stored one. But each node has its own file, and
//! some may be out of date. So the cluster remembers what each node last had in its file, and follows the *changes*:
//! - A key that appears in a node's file is accepted, and so is one that the files of a majority have.
//! - A key that leaves a node's file is withdrawn. Only an administrator can bring it back.

use std::collections::BTreeMap;

use drey_core::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::key_set::{KEYS_MAX, fingerprint};

/// The most withdrawn keys that the cluster remembers. That is one each week for twenty years.
const WITHDRAWN_MAX: usize = 1_024;

/// A JSON Web Key Set with two further members.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StoredKeys {
    keys: Vec<Value>,
    /// The fingerprints of the keys that no file brings back, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    withdrawn: Vec<String>,
    /// The fingerprints of the keys in the file of each member.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<u64, Vec<String>>,
}

impl StoredKeys {
    /// An issuer that is being created has an empty text.
    pub(super) fn parse(text: &str) -> StoredKeys {
        serde_json::from_str(text).unwrap_or_default()
    }

    pub(super) fn to_text(&self) -> String {
        serde_json::to_string(self).expect("all names of members are texts or numbers")
    }

    /// Takes the keys that an issuer publishes on the web.
    pub(super) fn replace(&mut self, published: &[Value]) {
        self.keys = self.within_limit(published);
        self.files.clear();
    }

    /// Takes the keys of the file that an administrator has named at `node`, even if they were withdrawn.
    pub(super) fn reset_to_file(&mut self, node: NodeId, file: &[Value]) {
        let former = fingerprints(&self.keys);
        self.replace(file);
        let present = fingerprints(&self.keys);
        self.withdraw(former);
        self.withdrawn.retain(|key| !present.contains(key));
        self.files.insert(node.0, present);
    }

    /// Follows the file of `node`, which is one of `members`.
    pub(super) fn follow_file(&mut self, node: NodeId, file: &[Value], members: &[NodeId]) {
        let in_file = fingerprints(file);
        let taken = self.within_limit(file);
        let before = self.files.insert(node.0, fingerprints(&taken));
        self.files.retain(|id, _| members.contains(&NodeId(*id)));
        self.withdraw(before.iter().flatten().filter(|key| !in_file.contains(key)).cloned());

        let accepted = fingerprints(&self.keys);
        let holders = |key: &String| self.files.values().filter(|file| file.contains(key)).count();
        let has_appeared = |key: &String| before.as_ref().is_some_and(|before| !before.contains(key));
        // The id of an accepted key may differ between files. Each id that a file has had stays valid with its key.
        let additions = taken.into_iter().filter(|members_of_key| {
            let key = fingerprint(members_of_key);
            accepted.contains(&key) || has_appeared(&key) || 2 * holders(&key) > members.len()
        });
        let mut keys = self.keys.clone();
        keys.extend(additions.filter(|key| !self.keys.contains(key)));
        keys.retain(|members_of_key| {
            let key = fingerprint(members_of_key);
            holders(&key) > 0 && !self.withdrawn.contains(&key)
        });
        self.keys = self.within_limit(&keys);
    }

    /// Returns the ids of those keys of a file that the cluster does not accept.
    pub(super) fn refused_ids(&self, file: &[Value]) -> Vec<String> {
        let refused = file.iter().filter(|key| !self.keys.contains(key));
        refused.map(|key| key["kid"].as_str().map_or_else(|| fingerprint(key), str::to_owned)).collect()
    }

    fn withdraw(&mut self, keys: impl IntoIterator<Item = String>) {
        for key in keys {
            if !self.withdrawn.contains(&key) {
                self.withdrawn.push(key);
            }
        }
        self.withdrawn.drain(..self.withdrawn.len().saturating_sub(WITHDRAWN_MAX));
    }

    /// Returns as many of the keys as an issuer can have, in a fixed order. Those in use come before new ones.
    fn within_limit(&self, keys: &[Value]) -> Vec<Value> {
        let (in_use, new): (Vec<&Value>, Vec<&Value>) = keys.iter().partition(|key| self.keys.contains(key));
        let mut taken: Vec<Value> = in_use.into_iter().chain(new).take(KEYS_MAX).cloned().collect();
        taken.sort_by_key(Value::to_string);
        taken
    }
}

fn fingerprints(keys: &[Value]) -> Vec<String> {
    keys.iter().map(fingerprint).collect()
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;

    const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn file(ids: impl IntoIterator<Item = u8>) -> Vec<Value> {
        let key = |id: u8| {
            let point = URL_SAFE_NO_PAD.encode([id; 32]);
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": point })
        };
        ids.into_iter().map(key).collect()
    }

    /// Follows a file, and returns the ids that are then accepted.
    fn follow(stored: &mut StoredKeys, node: u64, ids: impl IntoIterator<Item = u8>) -> Vec<u8> {
        stored.follow_file(NodeId(node), &file(ids), &MEMBERS);
        *stored = StoredKeys::parse(&stored.to_text());
        stored.keys.iter().map(|key| key["kid"].as_str().expect("it has an id").parse().expect("a number")).collect()
    }

    fn created_with(id: u8) -> StoredKeys {
        let mut stored = StoredKeys::default();
        stored.reset_to_file(NodeId(1), &file([id]));
        stored
    }

    #[test]
    fn only_an_administrator_brings_a_withdrawn_key_back() {
        let mut stored = created_with(1);
        assert_eq!(follow(&mut stored, 1, [2]), [2]);
        for node in [2, 3, 1] {
            assert_eq!(follow(&mut stored, node, [1, 2]), [2]);
        }
        let mut renamed = file([1, 2]);
        renamed[0]["kid"] = json!("other");
        stored.follow_file(NodeId(1), &renamed, &MEMBERS);
        assert_eq!(stored.refused_ids(&renamed), ["other"]);
        stored.reset_to_file(NodeId(2), &file([1]));
        assert_eq!(follow(&mut stored, 1, [1, 2]), [1]);
    }

    #[test]
    fn the_first_file_of_a_member_neither_adds_nor_withdraws_a_key() {
        let mut stored = created_with(2);
        assert_eq!(follow(&mut stored, 3, [1]), [2]);
        assert_eq!(follow(&mut stored, 3, [3]), [2, 3]);
    }

    #[test]
    fn a_majority_decides_if_no_files_are_known() {
        let mut stored = StoredKeys::default();
        stored.replace(&file([2]));
        assert_eq!(follow(&mut stored, 3, [1]), [0; 0]);
        follow(&mut stored, 1, [2]);
        assert_eq!(follow(&mut stored, 2, [2]), [2]);
    }

    #[test]
    fn an_empty_or_a_large_file_withdraws_what_it_lacks() {
        let mut stored = created_with(99);
        assert!(follow(&mut stored, 1, 1..100).contains(&99), "a key in use stays");
        let accepted = follow(&mut stored, 1, 1..99);
        assert!(accepted.len() == KEYS_MAX && !accepted.contains(&99), "{accepted:?}");
        assert_eq!(follow(&mut stored, 1, []), [0; 0]);
    }
}
