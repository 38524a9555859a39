//! Authentication: who is at the other end of a connection, and what members, operators and clients
//! must prove. The crate drey-tls has the secrets, certificates and tokens themselves.

pub(crate) mod access;
pub mod admission;
pub(crate) mod from_config;
pub mod last_uses;
pub(crate) mod trust;
