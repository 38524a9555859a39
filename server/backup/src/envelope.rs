//! The bytes of an object in a store. This version of drey and all later ones read them.
//!
//! ```text
//! object:  "dreyship" | version u8: 1 | length u16 | public keys, with spaces between | body | checksum u64
//! body:    the content's length u32 | a block of LZ4; with keys, all of that as a file of age
//! ```
//! Numbers are little-endian. The checksum is the XXH3 (64 bits) of the object's name and of all bytes before
//! it. It is outside of the encryption, so that damage is not taken for a wrong key.

use std::io::{Read, Write};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use drey_core::printable::printable;
use drey_core::shipping::{ObjectError, Objects, has_user_data};
use xxhash_rust::xxh3::Xxh3Default;

use crate::downloads::Downloads;
use crate::keys::{PrivateKeys, PublicKeys};
use crate::store::{OBJECT_BYTES_MAX, Store, too_large};

const MAGIC: &[u8; 8] = b"dreyship";
const VERSION: u8 = 1;
/// How much of an object's list of keys an error shows.
const KEYS_CHARS_MAX: usize = 256;

/// The objects of one cluster.
#[derive(Clone)]
pub(crate) struct Envelopes {
    pub store: Arc<dyn Store>,
    pub public: PublicKeys,
    pub private: PrivateKeys,
    pub downloads: Option<Arc<Downloads>>,
}

impl Envelopes {
    fn wrap(&self, name: &str, content: Bytes) -> Result<Bytes, ObjectError> {
        // The nodes read the other objects themselves.
        let keys = if has_user_data(name) { &self.public } else { &PublicKeys::default() };
        let body = lz4_flex::block::compress_prepend_size(&content);
        drop(content);
        seal(name, body, keys).map_err(|error| ObjectError::Failed(format!("cannot encrypt: {error}")))
    }
}

impl Objects for Envelopes {
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.store.put(name, self.wrap(name, content)?)
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        self.store.put_new(name, self.wrap(name, content)?)
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let downloads = if has_user_data(name) { self.downloads.as_ref() } else { None };
        if let Some(content) = downloads.and_then(|kept| open(name, &kept.read(name)?, &self.private).ok()) {
            return Ok(content);
        }
        let object = self.store.get(name)?;
        downloads.inspect(|downloads| downloads.keep(name, &object));
        open(name, &object, &self.private)
    }

    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError> {
        self.store.list(folder, first)
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        self.store.children(folder)
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        self.store.delete(names)
    }
}

fn seal(name: &str, body: Vec<u8>, keys: &PublicKeys) -> std::io::Result<Bytes> {
    let listed = keys.to_texts().join(" ");
    // age adds a header for each key, and 16 bytes to each 64 KiB.
    let mut object = Vec::with_capacity(body.len() + body.len() / 1_024 + 4 * listed.len() + 256);
    object.put_slice(MAGIC);
    object.put_u8(VERSION);
    object.put_u16_le(listed.len() as u16);
    object.put_slice(listed.as_bytes());
    if keys.is_empty() {
        object.put_slice(&body);
    } else {
        let mut encrypted = keys.encrypt(&mut object)?;
        encrypted.write_all(&body)?;
        encrypted.finish()?;
    }
    object.put_u64_le(checksum(name, &object));
    Ok(object.into())
}

fn open(name: &str, object: &[u8], keys: &PrivateKeys) -> Result<Bytes, ObjectError> {
    let damaged = |why: &str| ObjectError::Damaged { name: name.to_owned(), why: why.to_owned() };
    let checked = object.split_last_chunk().filter(|(bytes, sum)| checksum(name, bytes).to_le_bytes() == **sum);
    let (bytes, _) = checked.ok_or_else(|| damaged("its checksum is wrong"))?;
    let Some([VERSION, low, high, rest @ ..]) = bytes.strip_prefix(MAGIC) else {
        return Err(ObjectError::Failed(format!("a newer version of drey wrote the object {name}")));
    };
    let listed = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into());
    let (listed, mut body) = listed.ok_or_else(|| damaged("it ends too early"))?;
    let mut decrypted = Vec::new();
    if !listed.is_empty() {
        let listed = printable(&String::from_utf8_lossy(listed), KEYS_CHARS_MAX).to_string();
        let opened = keys.decrypt(body).map_err(|why| ObjectError::Failed(format!("{why} (public key {listed})")));
        decrypted.reserve(body.len());
        opened?.read_to_end(&mut decrypted).map_err(|_| damaged("it cannot be decrypted"))?;
        body = &decrypted;
    }
    if body.first_chunk().is_some_and(|length| u64::from(u32::from_le_bytes(*length)) > OBJECT_BYTES_MAX) {
        return Err(too_large(name));
    }
    lz4_flex::block::decompress_size_prepended(body).map(Bytes::from).map_err(|_| damaged("it cannot be decompressed"))
}

fn checksum(name: &str, bytes: &[u8]) -> u64 {
    let mut hash = Xxh3Default::new();
    hash.update(name.as_bytes());
    hash.update(bytes);
    hash.digest()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::new_key;

    fn key_pair() -> (PublicKeys, PrivateKeys) {
        let (text, public) = new_key();
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.replace('\n', "\r\n").as_bytes()).unwrap();
        let mut private = PrivateKeys::default();
        private.add_file(file.path()).unwrap();
        (PublicKeys::parse(&[public]).unwrap(), private)
    }

    #[test]
    fn damage_is_never_taken_for_a_wrong_key() {
        let (public, private) = key_pair();
        let object = seal("a", lz4_flex::block::compress_prepend_size(b"the content"), &public).unwrap();
        assert_eq!(open("a", &object, &private).unwrap(), "the content");
        assert!(!object.windows(7).any(|part| part == b"content"));
        let is_damaged = |name, object: &[u8]| matches!(open(name, object, &private), Err(ObjectError::Damaged { .. }));
        assert!(is_damaged("b", &object), "it was moved");
        for at in 0..object.len() {
            let mut flipped = object.to_vec();
            flipped[at] ^= 1;
            assert!(is_damaged("a", &flipped) && is_damaged("a", &object[..at]), "{at}");
        }
        let refusal = |keys| open("a", &object, keys).unwrap_err().to_string();
        let (wrong, none) = (key_pair().1, PrivateKeys::default());
        assert!(refusal(&wrong).starts_with("the key is wrong") && refusal(&wrong).contains(&public.to_texts()[0]));
        assert!(refusal(&none).starts_with("the backup is encrypted"));
    }
}
