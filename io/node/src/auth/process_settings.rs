//! The settings of `drey start` for which the released [`Config`](crate::Config) has no field. Like the memory budget,
//! they apply to all nodes of the process.

use std::sync::OnceLock;

static SETTINGS: OnceLock<AuthSettings> = OnceLock::new();

/// How a node proves that it may become a member.
#[derive(Clone, Default)]
pub struct AuthSettings {
    /// The token with which a node that has neither a secret nor a certificate asks to join.
    pub join_token: Option<String>,
}

impl AuthSettings {
    /// Makes them those of the process. Only the first call has an effect.
    pub fn install(self) {
        SETTINGS.get_or_init(|| self);
    }

    #[cfg(feature = "join")]
    pub(crate) fn of_process() -> AuthSettings {
        SETTINGS.get().cloned().unwrap_or_default()
    }
}
