//! Secrets, certificates and tokens: the commands that create them, and the options that use them.

pub(crate) mod cert;
pub(crate) mod credentials;
pub(crate) mod secret;
pub(crate) mod tokens;
