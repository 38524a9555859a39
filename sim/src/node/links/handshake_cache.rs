//! Decodes each handshake once. A simulated peer repeats its own in every datagram.

use std::rc::Rc;

use drey_core::wire::handshake::{HandshakeError, Hello};

/// More handshakes than all shards of all peers send at a time.
const HELLOS_MAX: usize = 32;

/// The latest handshakes, with their bytes.
#[derive(Default)]
pub(super) struct HandshakeCache(Vec<(Vec<u8>, Rc<Hello>)>);

impl HandshakeCache {
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Result<Rc<Hello>, HandshakeError> {
        // The checksum at the end tells most of them apart.
        let is_same = |heard: &[u8]| heard.last_chunk::<4>() == bytes.last_chunk() && heard == bytes;
        if let Some((_, hello)) = self.0.iter().find(|(heard, _)| is_same(heard)) {
            return Ok(Rc::clone(hello));
        }
        let hello = Rc::new(Hello::decode(bytes)?);
        self.0.truncate(HELLOS_MAX - 1);
        self.0.insert(0, (bytes.to_vec(), Rc::clone(&hello)));
        Ok(hello)
    }
}
