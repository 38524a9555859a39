//! Logs who reads which keys, for the buckets of `--audit-reads`. A read is logged when it is allowed, before its reply.

use drey_core::name::{BucketName, KeyRange};
use drey_core::operation::Operation;
use drey_node::metrics::label_of;

use super::repeats::{self, Event};
use super::{account_of, key_lines};
use crate::Call;
use crate::access::AccessSettings;

impl Call {
    /// Returns whether the reads of a bucket are logged.
    pub fn audits_reads(&self, bucket: &BucketName) -> bool {
        AccessSettings::of(self.client())
            .is_some_and(|it| it.audited_reads.iter().any(|buckets| buckets.contains(bucket.as_str())))
    }

    /// Logs that the caller reads these keys of a bucket whose reads are logged.
    pub fn audit_reads(&self, bucket: &BucketName, action: &'static str, keys: &[KeyRange]) {
        let rules = self.backend().access();
        let caller = self.caller();
        for keys in key_lines(keys) {
            let event = Event::Read { bucket: bucket.to_string(), action, keys };
            repeats::log(caller.name(&rules), account_of(caller, &rules), caller.address(), event);
        }
    }

    pub(crate) fn audit_reads_of(&self, operation: &Operation) {
        if AccessSettings::of(self.client()).is_some_and(|settings| !settings.audited_reads.is_empty())
            && let Some((_, bucket)) = operation.permission()
            && self.audits_reads(bucket)
        {
            self.audit_reads(bucket, label_of(operation), &operation.read_ranges());
        }
    }
}
