//! A shard on its executor: [`main_loop`] passes inputs to core's `Shard`, and [`effects`] performs
//! the outputs. Its storage jobs run inline, or on its [`storage_thread`]. Its [`reads`] use the
//! view that is [`published`] after each batch, and so do the [`read_batches`] of all shards. [`copies`] has its [`spool_file`].

pub(crate) mod copies;
mod current_members;
pub(crate) mod effects;
pub(crate) mod handle;
pub(crate) mod incoming;
pub(crate) mod mail;
pub(crate) mod main_loop;
pub(crate) mod published;
pub(crate) mod read_batches;
pub(crate) mod reads;
mod replies;
pub(crate) mod rounds;
mod spool_file;
pub(crate) mod storage_jobs;
pub(crate) mod storage_thread;
pub(crate) mod waiting;
