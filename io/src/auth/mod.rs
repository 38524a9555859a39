//! Authentication: who is at the other end of a connection, and what members, operators and clients
//! must prove. The crate drey-tls has the secrets, certificates and tokens themselves.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod from_config;
pub(crate) mod last_uses;
pub(crate) mod process_settings;
pub(crate) mod trust;
