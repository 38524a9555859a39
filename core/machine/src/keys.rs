//! The layout of the store, which all replicas of a node share.
//!
//! ```text
//! 00 | group                                            the group's meta record
//! 00 | group | 's'                                      the progress of a snapshot that is being received
//! 00 | group | 'u' | number                             a record of the undo log, see `machine::pending`
//! 01 | group | generation | 'a' | bucket name           the state of a bucket's history
//! 01 | group | generation | 'b' | bucket name           a bucket's record
//! 01 | group | generation | 'c' | history | position    a list of changes, see `machine::history`
//! 01 | group | generation | 'd' | data version | key    a value record
//! 01 | group | generation | 'e' | data version | expiry ms | key         the expiry index, see `machine::expiry`
//! 01 | group | generation | 'f' | bucket name           a bucket's functions, see `machine::functions`
//! 01 | group | generation | 'g' | bucket name           the protection of the bucket, see `machine::protection`
//! 01 | group | generation | 'h' | history | …           a value record that a change has replaced, see `machine::history`
//! 01 | group | generation | 'i' | bucket name           the import of the bucket, see `machine::imports`
//! 01 | group | generation | 'k' | …                     idempotency keys, see `machine::sessions::ledger`
//! 01 | group | generation | 'l' | history | …           the leases of a keyspace, see `machine::keyspace`
//! 01 | group | generation | 'm'                         the members, in the system group
//! 01 | group | generation | 'm' | name                  a user, a role or a revoked certificate, see `system::access`
//! 01 | group | generation | 'p' | data version          nothing: the keys with this data version, or of this history, are still to be purged
//! 01 | group | generation | 'q' | bucket name           the policy of the bucket, see `machine::quotas`
//! 01 | group | generation | 'r' | place                 a round that has succeeded, see `machine::rounds::links`
//! 01 | group | generation | 's' | session               a session
//! 01 | group | generation | 's' | session | sequence    a reply that the session keeps
//! 01 | group | generation | 't'                         the names of former keyspaces
//! 01 | group | generation | 'w' | offset                a piece of a large write, see `machine::pieces`
//! 01 | group | generation | 'x' | data version | …      the pages of collections, see `machine::collections`
//! 02 | group                                            the amount of divergent data: see `storage_jobs::divergent_data`
//! 02 | group | 'b' | bucket name                        a bucket with divergent data
//! 02 | group | 'd' | created version | key              a divergent value record
//! 02 | group | 'x' | created version | key | position   a part of a divergent collection
//! number: length u8 | big-endian bytes without leading zeros
//! ```
//! Numbers in keys sort in their numeric order, and small numbers are short: the prefix of a key in
//! an early bucket has 7 bytes, so that an engine can hold the key without a further allocation.
//!
//! The meta record names the generation that is the state. A snapshot is written into another
//! generation, and becomes the state when the meta record changes. All other generations are
//! garbage. A bucket's keys have its data version in front: the version of the write that created
//! or emptied the bucket. So dropping or emptying a bucket is one small write, and a bucket that is
//! created again under the same name is empty.

use bytes::{BufMut, Bytes};
use drey_types::limits::BUCKET_NAME_BYTES_MAX;
use drey_types::limits::{PREFIX_BYTES_MAX, REST_BYTES_MAX, SUFFIX_PREFIX_BYTES_MAX};
use drey_types::name::{BucketName, KeyRange, after_prefix};
use drey_types::{GroupId, Version};

const META: u8 = 0;
const STATE: u8 = 1;
const DIVERGENT: u8 = 2;
/// Marks the record of a snapshot that is being received.
const STAGED: u8 = b's';
/// Marks the records of the undo log.
const UNDO: u8 = b'u';
/// Marks the replaced values that are filed by version, behind the number of their history.
pub(crate) const BY_VERSION: [u8; 2] = [0, 1];

/// The kind of the state of a bucket's history.
pub const KIND_HISTORY: u8 = b'a';
/// The kind of a list of changes in a history.
pub const KIND_CHANGES: u8 = b'c';
/// The kind of a value record that a change has replaced.
pub const KIND_REPLACED: u8 = b'h';
/// The kind of the records of leases.
pub const KIND_LEASES: u8 = b'l';
/// The kind of the record with the names of former keyspaces.
pub const KIND_FORMER_NAMES: u8 = b't';
/// The kind of a bucket's record.
pub const KIND_BUCKET: u8 = b'b';
/// The kind of a value record.
pub const KIND_DATA: u8 = b'd';
/// The kind of an entry of the expiry index.
pub const KIND_EXPIRY: u8 = b'e';
/// The kind of the record with a bucket's functions.
pub const KIND_FUNCTIONS: u8 = b'f';
/// The kind of the mark of a protected bucket.
pub const KIND_PROTECTED: u8 = b'g';
/// The kind of the record of an import.
pub const KIND_IMPORT: u8 = b'i';
/// The kind of the records of the ledger of idempotency keys.
pub const KIND_LEDGER: u8 = b'k';
/// The kind of the policy of a bucket.
pub const KIND_POLICY: u8 = b'q';
/// The kind of the members' record.
pub const KIND_MEMBERS: u8 = b'm';
/// The kind of the mark of a dropped or emptied bucket.
pub const KIND_DROPPED: u8 = b'p';
/// The kind of the records of sessions and of their replies.
pub const KIND_SESSION: u8 = b's';
/// The kind of the record of a round that has succeeded.
pub const KIND_ROUND: u8 = b'r';
/// The kind of a staged piece of a large write.
pub const KIND_PIECE: u8 = b'w';
/// The kind of the pages of collections.
pub const KIND_HEAP: u8 = b'x';

/// The maximum length of the part behind the generation: the kind and the rest.
pub const SUFFIX_BYTES_MAX: usize = SUFFIX_PREFIX_BYTES_MAX + REST_BYTES_MAX;

const _: () = assert!(BUCKET_NAME_BYTES_MAX < SUFFIX_BYTES_MAX && 1 + 2 * 9 < SUFFIX_BYTES_MAX);

/// The keys from the first (included) to the second (excluded).
pub type StoreRange = (Vec<u8>, Vec<u8>);

/// A part that several keys begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Prefix {
    /// With room for eight bytes of each number, of which the unused ones are zero.
    bytes: [u8; PREFIX_BYTES_MAX + 8],
    len: u8,
}

impl Prefix {
    #[inline]
    fn new(tag: u8) -> Prefix {
        let mut bytes = [0; _];
        bytes[0] = tag;
        Prefix { bytes, len: 1 }
    }

    #[inline]
    fn byte(mut self, byte: u8) -> Prefix {
        self.bytes[usize::from(self.len)] = byte;
        self.len += 1;
        self
    }

    #[inline]
    fn number(self, number: u64) -> Prefix {
        let zeros = number.leading_zeros() / 8;
        let mut prefix = self.byte(8 - zeros as u8);
        prefix.bytes[usize::from(prefix.len)..][..8].copy_from_slice(&number.unbounded_shl(8 * zeros).to_be_bytes());
        prefix.len += 8 - zeros as u8;
        prefix
    }

    fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    fn joined(&self, rest: &[u8]) -> Vec<u8> {
        let mut joined = Vec::with_capacity(usize::from(self.len) + rest.len());
        joined.put_slice(self.as_slice());
        joined.put_slice(rest);
        joined
    }

    /// Returns the first key behind all keys with this prefix.
    fn end(&self) -> Vec<u8> {
        after_prefix(self.as_slice()).expect("the first byte is not ff").to_vec()
    }

    fn range(&self) -> StoreRange {
        (self.as_slice().to_vec(), self.end())
    }
}

/// Appends a number in the form that it has in keys.
pub(crate) fn put_number(number: u64, out: &mut Vec<u8>) {
    out.put_slice(Prefix { bytes: [0; _], len: 0 }.number(number).as_slice());
}

/// Reads a number at the beginning of `key`, and returns it with the rest. None if there is none in
/// the only form that numbers have.
pub fn take_number(key: &[u8]) -> Option<(u64, &[u8])> {
    let (len, rest) = key.split_first()?;
    let (number, rest) = rest.split_at_checked(usize::from(*len))?;
    if *len > 8 || number.first() == Some(&0) {
        return None;
    }
    Some((number.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)), rest))
}

/// Returns the key of a group's meta record.
pub fn meta(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(Prefix::new(META).number(group.0.into()).as_slice())
}

/// Returns the key of the progress of a group's snapshot that is being received.
pub fn staged(group: GroupId) -> Bytes {
    Bytes::copy_from_slice(Prefix::new(META).number(group.0.into()).byte(STAGED).as_slice())
}

/// Returns the key of a record of a group's undo log.
pub(crate) fn undo(group: GroupId, number: u64) -> Bytes {
    Bytes::copy_from_slice(Prefix::new(META).number(group.0.into()).byte(UNDO).number(number).as_slice())
}

/// Returns the range of a group's undo log.
pub(crate) fn undo_range(group: GroupId) -> StoreRange {
    Prefix::new(META).number(group.0.into()).byte(UNDO).range()
}

/// Returns the prefix of a group's divergent data, which has the layout of a generation.
pub fn divergent(group: GroupId) -> Generation {
    Generation(Prefix::new(DIVERGENT).number(group.0.into()))
}

/// Returns the range of all generations of a group's state.
pub fn group_range(group: GroupId) -> StoreRange {
    Prefix::new(STATE).number(group.0.into()).range()
}

/// Returns the number of the generation that a key of [`group_range`] belongs to.
pub fn generation_of(key: &[u8]) -> Option<u32> {
    let (_, rest) = take_number(key.get(1..)?)?;
    let (generation, _) = take_number(rest)?;
    generation.try_into().ok()
}

/// Returns the part of a key of a state up to its data version or its history, if it has one.
pub fn numbered_prefix(key: &[u8]) -> Option<&[u8]> {
    let (_, rest) = take_number(key.strip_prefix(&[STATE])?)?;
    let (kind, rest) = take_number(rest)?.1.split_first()?;
    let (_, rest) = take_number(rest)?;
    let is_numbered = [KIND_CHANGES, KIND_DATA, KIND_EXPIRY, KIND_REPLACED, KIND_LEASES, KIND_HEAP].contains(kind);
    is_numbered.then(|| &key[..key.len() - rest.len()])
}

/// Returns the prefix of the records that are written in the same pattern as this one: either in the order of their
/// keys, or at random places. An engine can keep them apart from others.
pub fn stretch_prefix(key: &[u8]) -> &[u8] {
    let numbered = numbered_prefix(key).map_or(0, <[u8]>::len);
    let is_by_version = is_history(key) && key[numbered..].starts_with(&BY_VERSION);
    &key[..if is_by_version { numbered + BY_VERSION.len() } else { numbered }]
}

/// Returns whether a key is that of a history's changes or replaced values. Each is written once, and seldom read.
#[inline]
pub fn is_history(key: &[u8]) -> bool {
    matches!(kind_of(key), Some(KIND_CHANGES | KIND_REPLACED))
}

/// Returns the kind of a key of a group's state.
#[inline]
pub(crate) fn kind_of(key: &[u8]) -> Option<u8> {
    let behind_number = |at: usize| Some(at + 1 + usize::from(*key.get(at)?));
    let kind = behind_number(1).and_then(behind_number).and_then(|at| key.get(at));
    if key.first() == Some(&STATE) { kind.copied() } else { None }
}

/// Returns whether a start may read a key before it knows the format of the cluster. These are the first keys of a
/// store: the meta records, and the state of the system group.
pub fn is_read_before_format(key: &[u8]) -> bool {
    matches!(key, [META, ..] | [STATE, 0, ..])
}

/// The prefix of one generation of a group's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation(Prefix);

impl Generation {
    /// Returns the generation `number` of `group`.
    #[inline]
    pub fn new(group: GroupId, number: u32) -> Generation {
        Generation(Prefix::new(STATE).number(group.0.into()).number(number.into()))
    }

    /// Returns the key with this suffix: the kind and the rest.
    pub fn key(&self, suffix: &[u8]) -> Bytes {
        self.0.joined(suffix).into()
    }

    /// Returns the suffix of one of this generation's keys: the kind and the rest.
    pub fn suffix<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        &key[usize::from(self.0.len)..]
    }

    /// Returns the range of all keys of this generation.
    pub fn range(&self) -> StoreRange {
        self.0.range()
    }

    /// Returns the range of the records of one kind.
    pub fn kind_range(&self, kind: u8) -> StoreRange {
        self.0.byte(kind).range()
    }

    /// Returns the key of a bucket's record.
    pub fn bucket(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_BUCKET).joined(name.as_bytes()).into()
    }

    /// Returns the key of the state of a bucket's history.
    pub fn history(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_HISTORY).joined(name.as_bytes()).into()
    }

    /// Returns the key of a bucket's functions.
    pub fn functions(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_FUNCTIONS).joined(name.as_bytes()).into()
    }

    /// Returns the key of the record of a bucket's import.
    pub fn import(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_IMPORT).joined(name.as_bytes()).into()
    }

    /// Returns the key of a bucket's policy.
    pub fn policy(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_POLICY).joined(name.as_bytes()).into()
    }

    /// Returns the key of the mark of a protected bucket.
    pub fn protected(&self, name: &BucketName) -> Bytes {
        self.0.byte(KIND_PROTECTED).joined(name.as_bytes()).into()
    }

    /// Returns the prefix of a history's lists of changes.
    pub fn changes(&self, history: Version) -> DataPrefix {
        DataPrefix(self.0.byte(KIND_CHANGES).number(history.0))
    }

    /// Returns the prefix of a history's replaced values.
    pub fn replaced(&self, history: Version) -> DataPrefix {
        DataPrefix(self.0.byte(KIND_REPLACED).number(history.0))
    }

    /// Returns the prefix of the leases of a history's keyspace.
    pub fn leases(&self, history: Version) -> DataPrefix {
        DataPrefix(self.0.byte(KIND_LEASES).number(history.0))
    }

    /// Returns the range of the records of one kind with this data version, or of this history.
    pub fn numbered_range(&self, kind: u8, number: Version) -> StoreRange {
        self.0.byte(kind).number(number.0).range()
    }

    /// Returns the key that has nothing but a kind and a number.
    pub fn numbered(&self, kind: u8, number: u64) -> Bytes {
        self.0.byte(kind).number(number).joined(&[]).into()
    }

    /// Returns the key of a staged piece.
    pub fn piece(&self, offset: u32) -> Bytes {
        self.numbered(KIND_PIECE, offset.into())
    }

    /// Returns the key of the members' record.
    pub fn members(&self) -> Bytes {
        self.0.byte(KIND_MEMBERS).joined(&[]).into()
    }

    /// Returns the key of the mark that the keys with this data version are to be purged.
    pub fn dropped(&self, data_version: Version) -> Bytes {
        self.0.byte(KIND_DROPPED).number(data_version.0).joined(&[]).into()
    }

    /// Returns the key of the record of a session or of an idempotency key.
    pub fn session(&self, id: u64) -> Bytes {
        self.0.byte(KIND_SESSION).number(id).joined(&[]).into()
    }

    /// Returns the key of a reply that a session keeps.
    pub fn session_reply(&self, session: u64, sequence: u64) -> Bytes {
        let mut key = self.session(session).to_vec();
        put_number(sequence, &mut key);
        key.into()
    }

    /// Returns the prefix of the keys with this data version.
    pub fn data(&self, data_version: Version) -> DataPrefix {
        DataPrefix(self.0.byte(KIND_DATA).number(data_version.0))
    }

    /// Returns the prefix of the pages of the collections with this data version.
    pub fn heap(&self, data_version: Version) -> DataPrefix {
        DataPrefix(self.0.byte(KIND_HEAP).number(data_version.0))
    }

    /// Returns the prefix of the expiry index of the keys with this data version.
    pub fn expiries(&self, data_version: Version) -> ExpiryPrefix {
        ExpiryPrefix(self.0.byte(KIND_EXPIRY).number(data_version.0))
    }
}

/// The prefix of a bucket's expiry index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryPrefix(Prefix);

impl ExpiryPrefix {
    /// Returns the entry for a user's key that expires at this time.
    pub fn key(&self, expiry_ms: u64, key: &[u8]) -> Bytes {
        self.0.number(expiry_ms).joined(key).into()
    }

    /// Returns the range of the whole index.
    pub fn range(&self) -> StoreRange {
        self.0.range()
    }

    /// Returns the range of the entries from this time on.
    pub fn range_from(&self, expiry_ms: u64) -> StoreRange {
        (self.0.number(expiry_ms).joined(&[]), self.0.end())
    }

    /// Returns the time and the user's key of an entry. None if it is not a valid entry.
    pub fn read<'a>(&self, entry: &'a [u8]) -> Option<(u64, &'a [u8])> {
        take_number(entry.get(usize::from(self.0.len)..)?).filter(|(_, key)| !key.is_empty())
    }
}

/// The prefix of a bucket's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataPrefix(Prefix);

impl DataPrefix {
    /// Returns the key of the store for a user's key.
    pub fn key(&self, key: &[u8]) -> Bytes {
        self.0.joined(key).into()
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        self.0.as_slice()
    }

    pub(crate) fn numbered(&self, kind: u8, number: u64) -> Bytes {
        self.key(Prefix::new(kind).number(number).as_slice())
    }

    /// Returns the length of the prefix.
    #[expect(clippy::len_without_is_empty, reason = "a prefix is never empty")]
    pub fn len(&self) -> usize {
        usize::from(self.0.len)
    }

    /// Returns the range of the store for a range of user's keys.
    pub fn range(&self, range: &KeyRange) -> StoreRange {
        let start = self.0.joined(range.start.as_deref().unwrap_or_default());
        let end = match &range.end {
            Some(end) => self.0.joined(end),
            None => self.0.end(),
        };
        (start, end)
    }
}

#[cfg(test)]
mod tests {
    use drey_types::limits::STORE_KEY_BYTES_MAX;
    use proptest::prelude::*;

    use super::*;

    fn number() -> impl Strategy<Value = u64> {
        (any::<u64>(), 0u32..64).prop_map(|(number, shift)| number >> shift)
    }

    proptest! {
        #[test]
        fn numbers_keep_their_order_and_can_be_read(one in number(), other in number()) {
            let [one_key, other_key] = [one, other].map(|number| Prefix::new(STATE).number(number));
            prop_assert_eq!(one_key.as_slice().cmp(other_key.as_slice()), one.cmp(&other));
            let joined = one_key.joined(b"rest");
            prop_assert_eq!(take_number(&joined[1..]), Some((one, &b"rest"[..])));
        }

        #[test]
        fn a_number_has_one_form(bytes in prop::collection::vec(0u8..10, 0..12)) {
            if let Some((number, rest)) = take_number(&bytes) {
                prop_assert_eq!(&Prefix::new(STATE).number(number).joined(rest)[1..], &bytes[..]);
            }
        }

        #[test]
        fn no_key_is_in_the_range_of_another_prefix(
            groups in any::<[u32; 2]>(), generations in any::<[u32; 2]>(), created in [number(), number()],
            key in prop::collection::vec(any::<u8>(), 1..6)
        ) {
            let keys = [0, 1].map(|at| {
                let generation = Generation::new(GroupId(groups[at]), generations[at]);
                (generation, generation.data(Version(created[at])))
            });
            let store_key = keys[0].1.key(&key);
            let within = |(start, end): StoreRange| start[..] <= store_key[..] && store_key[..] < end[..];
            prop_assert!(within(group_range(GroupId(groups[0]))));
            prop_assert!(within(keys[0].0.range()) && within(keys[0].0.kind_range(KIND_DATA)));
            prop_assert!(within(keys[0].1.range(&KeyRange::default())));
            prop_assert!(!within(keys[0].0.kind_range(KIND_BUCKET)) && !within(keys[0].0.kind_range(KIND_DROPPED)));
            prop_assert_eq!(within(group_range(GroupId(groups[1]))), groups[0] == groups[1]);
            prop_assert_eq!(within(keys[1].0.range()), keys[0].0 == keys[1].0);
            prop_assert_eq!(within(keys[1].1.range(&KeyRange::default())), keys[0].1 == keys[1].1);
            prop_assert!(!is_history(&store_key) && is_history(&keys[0].0.replaced(Version(created[0])).key(&key)));
            prop_assert_eq!(generation_of(&store_key), Some(generations[0]));
        }
    }

    #[test]
    fn the_longest_key_has_the_maximum_length() {
        let prefix = Generation::new(GroupId(u32::MAX), u32::MAX).expiries(Version(u64::MAX));
        assert_eq!(prefix.key(u64::MAX, &[1; REST_BYTES_MAX]).len(), STORE_KEY_BYTES_MAX);
        assert_eq!(Generation::new(GroupId(1), 0).data(Version(0)).key(b"k"), &b"\x01\x01\x01\x00d\x00k"[..]);
    }

    #[test]
    fn the_expiry_index_is_sorted_by_time() {
        let index = Generation::new(GroupId(1), 0).expiries(Version(3));
        let order = [index.key(0, b"z"), index.key(255, b"z"), index.key(256, b"a"), index.key(256, b"b")];
        assert!(order.is_sorted());
        assert_eq!(index.read(&order[2]), Some((256, &b"a"[..])));
        assert_eq!(index.read(&index.key(256, b"")), None);
        let (start, end) = index.range_from(256);
        assert!(order[1] < start && start[..] < order[2][..] && order[3] < end);
        assert_eq!(index.range().1, end);
    }
}
