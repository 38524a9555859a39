//! The limits of etcd's API that etcd's own flags set: `--max-txn-ops` and `--max-request-bytes`.

use super::{Budgets, Client, USUAL_BYTES_MAX};

/// These limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdLimits {
    /// The longest list of a transaction, with those of the transactions around it.
    pub txn_ops: usize,
    /// The largest put or transaction, in bytes.
    pub request_bytes: usize,
}

impl EtcdLimits {
    /// The defaults of etcd.
    pub const DEFAULT: EtcdLimits = EtcdLimits { txn_ops: 128, request_bytes: 3 << 19 };

    /// Returns those of a client's node.
    pub fn of(client: &Client) -> EtcdLimits {
        client.budgets().etcd_limits.get().copied().unwrap_or(EtcdLimits::DEFAULT)
    }

    /// Returns the size of the largest message that can be within them, also in JSON.
    pub fn message_bytes(self) -> usize {
        USUAL_BYTES_MAX.max(2 * self.request_bytes)
    }

    /// Makes them those of a node that starts.
    pub fn apply_to(self, budgets: &Budgets) {
        budgets.etcd_limits.get_or_init(|| self);
    }
}
