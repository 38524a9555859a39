//! The proof that one end of a link without the secret has the [key of its member](crate::files::identity::member_keys).
//!
//! The dialing node puts a challenge into its handshake. The other node then sends its proof after its answer, also
//! after a refusal. If the answer has a challenge too, the dialing node sends its own proof.
//!
//! ```text
//! public key | count u8 | count × (member u64 | public key) | signature            (little endian)
//! ```
//! The list has the pins of the sender. The signature covers the sender's end, both handshakes and the bytes before it.

use drey_tls::{MemberKey, PublicKey, SIGNATURE_BYTES, random_bytes};
use futures_lite::AsyncReadExt;

use crate::files::identity::member_keys::{MemberKeys, PINS_MAX, Pins};
use crate::net::stream::{Proof, Stream};

const KEY_BYTES: usize = size_of::<PublicKey>();
const PIN_BYTES: usize = size_of::<u64>() + KEY_BYTES;
const _: () = assert!(PINS_MAX + 1 < u8::MAX as usize);

/// An end of a link.
#[derive(Clone, Copy)]
pub(super) enum End {
    Dialing = 1,
    Accepting = 2,
}

/// The bytes of the two handshakes of a link.
pub(super) struct Transcript<'a> {
    pub hello: &'a [u8],
    pub answer: &'a [u8],
}

/// A proof with a valid signature.
pub(super) struct KeyProof {
    pub key: PublicKey,
    pub pins: Pins,
}

/// Returns a challenge for a link without the cluster secret.
pub(super) fn challenge(stream: &Stream) -> Result<Option<[u8; 16]>, String> {
    if matches!(stream, Stream::Tls(_, Proof::Secret)) {
        Ok(None)
    } else {
        random_bytes().map(Some).map_err(|error| error.to_string())
    }
}

impl Transcript<'_> {
    /// Returns the proof of this node, which is at `end`.
    pub(super) fn prove(&self, end: End, keys: &MemberKeys) -> Vec<u8> {
        let pins = keys.pins();
        let mut proof = keys.own.public().to_vec();
        proof.push(pins.len() as u8);
        for (member, key) in pins {
            proof.extend(member.to_le_bytes());
            proof.extend(key);
        }
        proof.extend(keys.own.sign(&self.signed(end, &proof)));
        proof
    }

    /// Reads and verifies the proof of the peer, which is at `end`.
    pub(super) async fn read_proof(&self, end: End, stream: &mut Stream) -> Result<KeyProof, String> {
        let missing = |_| "it has sent no proof of its member key".to_owned();
        let mut proof = vec![0; KEY_BYTES + 1];
        stream.read_exact(&mut proof).await.map_err(missing)?;
        proof.resize(KEY_BYTES + 1 + usize::from(proof[KEY_BYTES]) * PIN_BYTES + SIGNATURE_BYTES, 0);
        stream.read_exact(&mut proof[KEY_BYTES + 1..]).await.map_err(missing)?;
        let (content, signature) = proof.split_last_chunk().expect("the proof ends with a signature");
        let key = *content.first_chunk().expect("the proof begins with a key");
        if !MemberKey::verify(&key, &self.signed(end, content), signature) {
            return Err("the proof of its member key is invalid".to_owned());
        }
        let (pins, _) = content[KEY_BYTES + 1..].as_chunks::<PIN_BYTES>();
        let pins = pins.iter().filter_map(|pin| Some((u64::from_le_bytes(*pin.first_chunk()?), *pin.last_chunk()?)));
        Ok(KeyProof { key, pins: pins.collect() })
    }

    fn signed(&self, end: End, content: &[u8]) -> Vec<u8> {
        [&[end as u8], self.hello, self.answer, content].concat()
    }
}
