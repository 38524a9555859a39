//! The interface to the program that can read a node's configuration again.

use drey_core::Error;
use futures_lite::future::BoxedLocal;

/// Reads the configuration again, and returns the settings that have changed.
pub type Reload = fn() -> BoxedLocal<Result<Vec<Change>, Error>>;

/// A setting whose value has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The setting.
    pub key: String,
    /// The value that the node uses, or used until now.
    pub from: String,
    /// The new value.
    pub to: String,
    /// Whether the node applies the new value only after a restart.
    pub needs_restart: bool,
}
