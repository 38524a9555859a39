//! The calls of any protocol that read, compute and then write: see [`drey_core::executor`].

use bytes::Bytes;
use drey_core::executor::{Task, Waiter};
use drey_core::limits::{REPLY_BYTES_MAX, TASK_REPLY_BYTES_MAX};
use drey_core::name::{BucketName, Key};
use drey_core::system::Permission;
use drey_core::{Error, small_limits};
use drey_node::metrics::Started;
use prost::Message;

use crate::audit::AuditedWrite;
use crate::budgets::Resource;
use crate::budgets::client::SMALL_REPLY_BYTES_MAX;
use crate::live::Subject;
use crate::programs::{Program, Report};
use crate::{Call, TIMEOUT_DEFAULT_MS, audit};

/// A task up to this size needs no reservation, because each connection has one at a time.
const SMALL_TASK_BYTES_MAX: usize = 8 << 10;

impl Call {
    /// Runs a program of the node's extension, which must check the caller's permission to write.
    /// Metrics and the list of calls show it as a transaction on `first_key`.
    pub async fn execute(
        &self,
        bucket: &BucketName,
        first_key: Option<Key>,
        program: Bytes,
        waiter: Option<Waiter>,
    ) -> Result<Bytes, Error> {
        self.require(Permission::Read, bucket, "txn")?;
        let send = |task, timeout_ms| self.backend().execute(task, timeout_ms);
        self.execute_with(bucket, first_key, program, waiter, send).await
    }

    /// Like [`Call::execute`], with `send` in place of [`Backend::execute`]. The program must also keep to the caller's
    /// [restrictions](Call::restrictions).
    pub async fn execute_with<F: Future<Output = Result<Bytes, Error>>>(
        &self,
        bucket: &BucketName,
        first_key: Option<Key>,
        program: Bytes,
        waiter: Option<Waiter>,
        send: impl FnOnce(Task, u64) -> F,
    ) -> Result<Bytes, Error> {
        self.require_or(Permission::Read, bucket, "txn", |rights| rights.has_keys())?;
        let started = Started::of_task(self.protocol);
        let subject = Subject::of_task(bucket, first_key, waiter.is_some());
        if self.client().is_behind() {
            Box::pin(self.catch_up()).await?;
        }
        let mut left_ms = self.left_ms() + self.extra_ms(program.len() > small_limits::BATCH_BYTES_MAX);
        let place = self.oversized_place(program.len(), &mut left_ms).await?;
        let _queued = match program.len() {
            0..=SMALL_TASK_BYTES_MAX => None,
            _ if place.is_some() => None,
            bytes => {
                // The program exists already, and can be much larger than its request.
                let _waiting = self.client().hold(Resource::BufferBytes, bytes)?;
                Some(Box::pin(self.client().queue_task(bytes, &mut left_ms)).await?)
            }
        };
        self.has_changed.set(true);
        self.note_sending();
        let mut task = Task::new(bucket.clone(), self.owner(), program);
        (task.waiter, task.extra_ms) = (waiter, left_ms.saturating_sub(TIMEOUT_DEFAULT_MS));
        task.client = self.client().number;
        let reply = send(task, left_ms).await;
        let took = self.backend().metrics().requests.ended(started, reply.as_ref().err());
        self.end_operation(subject, took, reply.as_ref().err());
        reply
    }

    /// Withdraws the tasks of this call's connection that still wait for a bucket's executor. They then fail.
    pub fn withdraw_tasks(&self, bucket: &BucketName) {
        self.backend().node().withdraw_tasks(bucket, self.client().number);
    }

    /// Runs a program of Redis's commands, and writes the keys that it has changed to the audit log. `declared` are
    /// logged instead if its outcome is unknown.
    pub(crate) async fn run_program(
        &self,
        bucket: &BucketName,
        declared: &[Bytes],
        program: Program,
    ) -> Result<Report, Error> {
        let audited = AuditedWrite::of_task(self, bucket, declared.iter());
        let program = Program { lists_writes: audited.is_some(), ..program }.encode_to_vec().into();
        let first_key = declared.first().and_then(|key| Key::new(key.clone()).ok());
        let send = |task, timeout_ms| self.backend().execute(task, timeout_ms);
        let report = self.execute_with(bucket, first_key, program, None, send).await.and_then(|report| {
            Report::decode(report)
                .map_err(|_| Error::DataLoss("the reply of the bucket's leader cannot be read".into()))
        });
        if let Some(audited) = audited {
            audited.end_task(report.as_ref().map(|report| &report.written_keys[..]));
        }
        report
    }

    /// Reserves memory for the reply to a task, and returns how much that may have. A task whose
    /// reply is larger must have no effects, and runs again with the size that it `needed`.
    pub async fn reserve_task_reply(&self, needed: usize) -> Result<u64, Error> {
        self.check_reply_size(needed)?;
        let bytes = self.client().expect_reply(needed).max(self.client().reply_bytes());
        if bytes > SMALL_REPLY_BYTES_MAX {
            self.reply.take();
            Box::pin(self.reserve_reply(bytes, &mut self.left_ms())).await?;
        }
        Ok(self.client().limits().call_reply_bytes.max().min(bytes as u64))
    }

    /// Returns whether the client's latest replies have needed reservations.
    pub fn expects_large_replies(&self) -> bool {
        self.client().reply_bytes() > SMALL_REPLY_BYTES_MAX
    }

    /// Lets the client's next tasks reserve memory for their replies.
    pub fn expect_large_replies(&self) {
        self.client().expect_reply(2 * SMALL_REPLY_BYTES_MAX);
    }

    /// Like [`Call::reserve_task_reply`], for a task that uses collections. Its reply may be larger
    /// than that of another call.
    pub async fn reserve_collection_reply(&self, needed: usize) -> Result<u64, Error> {
        let limit = &self.client().limits().call_reply_bytes;
        let max = (limit.max() * TASK_REPLY_BYTES_MAX as u64 / REPLY_BYTES_MAX as u64)
            .max((5 * limit.max()).min(small_limits::TASK_REPLY_BYTES_MAX as u64));
        if needed as u64 <= limit.max() {
            return self.reserve_task_reply(needed).await;
        }
        if needed as u64 > max {
            limit.refuse();
            return Err(Error::invalid(format!(
                "the reply has {needed} bytes; the maximum is {max}: use HSCAN, SSCAN, ZSCAN or a smaller range"
            )));
        }
        self.reply.take();
        self.reply.set(Some(Box::pin(self.client().reserve_assembled(max as usize, &mut self.left_ms())).await?));
        Ok(max)
    }

    /// Fails if the caller lacks a permission for a bucket.
    pub fn may(&self, permission: Permission, bucket: &BucketName) -> Result<(), Error> {
        let rules = self.backend().access();
        if rules.is_open() { Ok(()) } else { self.caller().check(&rules, Some((permission, bucket.as_str())), None) }
    }

    /// Like [`Call::may`], and writes a denied `action` to the audit log.
    pub fn require(&self, permission: Permission, bucket: &BucketName, action: &str) -> Result<(), Error> {
        self.may(permission, bucket)
            .inspect_err(|error| audit::denied(self.caller(), &self.backend().access(), action, error))
    }
}
