//! Reduces a key to a few bytes, which are the same for equal values from any source.

use bytes::Bytes;
use drey_rows::Row;
use drey_service::collections::{Kind, Part};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

/// The names that Redis has for types.
pub(super) const TYPES: [&str; 6] = ["string", "hash", "list", "set", "zset", "stream"];

#[derive(Clone, Debug, Default)]
pub(in crate::buckets::import) struct Fingerprint {
    pub key: Bytes,
    /// Its place in [`TYPES`]. None: the source removes the key again.
    pub kind: Option<u8>,
    pub digest: u128,
    /// The revision, if the source is an etcd.
    pub version: u64,
    /// The flags, if the source is a Consul.
    pub flags: u64,
    /// The Unix time at which it expires, and the mean of those of its fields, or 0.
    pub expires_ms: u64,
    pub fields_expire_ms: u64,
}

/// The collection whose parts are arriving.
#[derive(Default)]
pub(super) struct Digester {
    digest: u128,
    elements: u64,
    /// A bitmap has the digest of the same string. This has its bytes so far, and their number.
    string: Option<Box<(Xxh3Default, usize)>>,
    /// The sum and the number of the times at which fields expire.
    field_times: (u128, u64),
}

fn number<T: std::str::FromStr + Default>(text: &[u8]) -> T {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Fingerprint {
    pub(in crate::buckets::import) fn of_string(key: Bytes, value: &[u8], expires_ms: u64) -> Fingerprint {
        Fingerprint { key, kind: Some(0), digest: xxh3_128(value), expires_ms, ..Fingerprint::default() }
    }
}

impl Digester {
    /// Takes a row that was read at this Unix time. Returns the fingerprint once its key is complete.
    pub(super) fn take(&mut self, Row { key, value, ttl_ms, part }: Row, now_ms: u64) -> Option<Fingerprint> {
        let expires_ms = ttl_ms.map_or(0, |ttl_ms| now_ms + ttl_ms);
        let Some(part) = part else { return Some(Fingerprint::of_string(key, &value, expires_ms)) };
        if part.position == 0 {
            *self = Digester::default();
        }
        self.add(&part, now_ms);
        if part.more {
            return None;
        }
        let kind = TYPES.iter().position(|name| *name == part.summary.kind.name()).unwrap_or(0) as u8;
        let (sum, count) = self.field_times;
        Some(Fingerprint {
            flags: 0,
            key,
            kind: (self.elements > 0).then_some(kind),
            digest: self.string.as_ref().map_or(self.digest, |string| string.0.digest128()),
            version: 0,
            expires_ms,
            fields_expire_ms: (sum / u128::from(count.max(1))) as u64,
        })
    }

    /// The digest is a sum, because sources differ in the order of elements.
    fn add(&mut self, part: &Part, now_ms: u64) {
        for (position, element) in (part.position..).zip(&part.elements) {
            self.elements += 1;
            match (part.summary.kind, &element[..]) {
                (Kind::Bitmap, [offset, bytes]) => self.add_chunk(number(offset), bytes),
                (Kind::List, [value]) => self.add_strings([&position.to_le_bytes()[..], value]),
                // Adding zero turns -0 into 0.
                (Kind::SortedSet, [member, score]) => {
                    self.add_strings([member, &(number::<f64>(score) + 0.0).to_le_bytes()[..]])
                }
                // An importing bucket keeps an expired field until its source deletes it.
                (Kind::Hash, [_, _, ttl_ms]) if ttl_ms == "1" => self.elements -= 1,
                (Kind::Hash, [name, value, ttl_ms]) => {
                    self.add_strings([name, value, &b"expires"[..]]);
                    self.field_times.0 += u128::from(now_ms) + u128::from(number::<u64>(ttl_ms));
                    self.field_times.1 += 1;
                }
                (Kind::Stream, _) => self.add_of_stream(element),
                _ => self.add_strings(element.iter().map(|string| &string[..])),
            }
        }
    }

    /// Leaves out the counters and times that only describe a stream: versions of Redis differ in them.
    fn add_of_stream(&mut self, element: &[Bytes]) {
        let strings: Vec<&[u8]> = element.iter().map(|string| &string[..]).collect();
        match strings[..] {
            [b"state", b"0-0", ..] | [b"consumer", _, b"", ..] => {}
            [b"state", last, ..] => self.add_strings([b"state", last]),
            [kind @ (b"group" | b"consumer"), one, other, ..] => self.add_strings([kind, one, other]),
            [b"pending", group, id, consumer, _, count] => self.add_strings([b"pending", group, id, consumer, count]),
            _ => self.add_strings(strings),
        }
    }

    fn add_strings<'a>(&mut self, strings: impl IntoIterator<Item = &'a [u8]>) {
        let digest = strings
            .into_iter()
            .fold(0_u128, |digest, string| xxh3_128([digest, xxh3_128(string)].map(u128::to_le_bytes).as_flattened()));
        self.digest = self.digest.wrapping_add(digest);
    }

    fn add_chunk(&mut self, offset: usize, bytes: &[u8]) {
        const ZEROS: &[u8] = &[0; 4 << 10];
        let (hasher, len) = &mut **self.string.get_or_insert_default();
        let gap = offset.min(drey_core::limits::BITMAP_BYTES_MAX).saturating_sub(*len);
        (0..gap).step_by(ZEROS.len()).for_each(|done| hasher.update(&ZEROS[..ZEROS.len().min(gap - done)]));
        hasher.update(bytes);
        *len += gap + bytes.len();
    }
}

#[cfg(test)]
mod tests {
    use drey_core::name::Key;

    use super::*;

    fn digest(kind: Kind, elements: &[&str]) -> u128 {
        let elements =
            elements.iter().map(|element| element.split(' ').map(|word| Bytes::from(word.to_owned())).collect());
        let part = Part::new(Key::new("k").unwrap(), kind, elements.collect());
        let row = Row { key: "k".into(), value: Bytes::new(), ttl_ms: None, part: Some(Box::new(part)) };
        Digester::default().take(row, 0).unwrap().digest
    }

    #[test]
    fn only_what_a_program_can_see_changes_the_digest() {
        assert_eq!(
            digest(Kind::SortedSet, &["a 1", "b 0.10000000000000001"]),
            digest(Kind::SortedSet, &["b 0.1", "a 1.0"])
        );
        assert_eq!(digest(Kind::Bitmap, &["1 a", "4 b"]), xxh3_128(b"\0a\0\0b"));
        assert_eq!(digest(Kind::Stream, &["pending g 1-1 c 5 1"]), digest(Kind::Stream, &["pending g 1-1 c 6 1"]));
        assert_ne!(digest(Kind::Stream, &["pending g 1-1 c 5 1"]), digest(Kind::Stream, &["pending g 1-1 d 5 1"]));
        assert_ne!(digest(Kind::List, &["a", "b"]), digest(Kind::List, &["b", "a"]));
        assert_ne!(digest(Kind::Hash, &["a b", "c d"]), digest(Kind::Hash, &["a d", "c b"]));
        assert_ne!(digest(Kind::Hash, &["a b"]), digest(Kind::Hash, &["a b 1000"]));
    }
}
