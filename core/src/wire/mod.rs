//! The protocol between nodes: a handshake, and then frames. A frame has the envelopes that one
//! turn of a shard sends to one peer.

pub mod address_rotation;
mod body;
pub(crate) mod envelope;
mod extended_read;
pub mod fence;
mod flows;
mod fragments;
pub mod frame;
pub mod handshake;
pub mod known_peers;
mod notice;
pub mod outbox;
mod read;
pub mod redial;
pub mod route;
mod send_window;

/// The former path of [`address_rotation`].
pub mod whereabouts {
    pub use super::address_rotation::AddressRotation as Whereabouts;
}

pub use self::notice::Notice;
pub(crate) use self::read::can_carry;
pub use envelope::{Body, Envelope};
