//! A node inside any program: how it starts and stops, and the state that its shards share.
//! [`NodeHandle`] has the calls on a running node.

mod founding;
pub(crate) mod handle;
pub mod instruments;
pub mod key_counts;
pub mod known_indexes;
pub(crate) mod maintenance;
pub(crate) mod program;
pub mod program_state;
pub mod promotion;
pub(crate) mod quorum_error;
pub mod readiness;
#[cfg(feature = "join")]
pub mod rehearsal;
pub(crate) mod roster;
pub(crate) mod sessions;
mod shard_count;
mod shards;
pub(crate) mod shared;
pub mod signed_fence;
pub mod standby;
pub mod start;

use std::net::SocketAddr;
use std::ops::Deref;
use std::thread::JoinHandle;
use std::{fmt, io};

use self::handle::NodeHandle;
use self::maintenance::Maintenance;
use crate::config::Config;
use crate::error::{EndError, StartError};
use crate::files::lock::DirectoryLock;
use crate::net::listener::Listener;
use crate::peers::founders::FoundingQuorum;
use crate::runtime::Executors;
use crate::threads;
use crate::threads::mailbox::reply;

/// A running node. It has all calls of its [`NodeHandle`], which other threads and tasks can clone.
///
/// Dropping the node stops it, and blocks until its data is on disk, like [`Node::close_blocking`].
/// In an asynchronous program, use [`Node::close`], which does not block other tasks.
pub struct Node {
    handle: NodeHandle,
    address: Option<SocketAddr>,
    /// `None` once it has stopped.
    running: Option<Running>,
}

/// The threads and resources of a running node.
struct Running {
    listener: Option<Listener>,
    executors: Executors<Option<EndError>>,
    storage_threads: Vec<JoinHandle<()>>,
    _maintenance: Maintenance,
    /// `None` if the node keeps everything in memory.
    lock: Option<DirectoryLock>,
}

impl Node {
    /// Starts a node, and returns when it can be called. The future can be awaited on any runtime,
    /// and outside of one with [`block_on`](crate::block_on). If it is dropped, the node stops
    /// again.
    ///
    /// # Errors
    /// See [`StartError`]. Each message says what to do.
    pub async fn start(config: Config) -> Result<Node, StartError> {
        on_thread("drey-start", || Node::start_blocking(config)).await?
    }

    /// Like [`Node::start`], but blocks the thread.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub fn start_blocking(config: Config) -> Result<Node, StartError> {
        #[cfg(feature = "join")]
        if !config.join.is_empty() {
            return crate::membership::join::join_and_start(config);
        }
        start::start(config, FoundingQuorum::Majority)
    }

    /// Returns the address on which the node listens, if it does.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Returns a handle for calls from other threads and tasks.
    pub fn handle(&self) -> NodeHandle {
        self.handle.clone()
    }

    /// Stops the node, and returns when its data is on disk and its files are closed. In a cluster,
    /// the node first transfers its leadership to other members. The future can be awaited on any
    /// runtime.
    ///
    /// # Errors
    /// If the node had already stopped by itself: the reason.
    pub async fn close(self) -> Result<(), EndError> {
        let closed = on_thread("drey-close", || self.close_blocking()).await;
        closed.unwrap_or_else(|error| Err(EndError::Failed(error.to_string())))
    }

    /// Like [`Node::close`], but blocks the thread.
    ///
    /// # Errors
    /// As [`Node::close`].
    pub fn close_blocking(mut self) -> Result<(), EndError> {
        self.stop()
    }

    /// Blocks the thread until the node stops, either after [`NodeHandle::begin_stop`] or by
    /// itself.
    ///
    /// # Errors
    /// If the node stopped by itself: the reason.
    pub fn wait(mut self) -> Result<(), EndError> {
        self.running.take().map_or(Ok(()), |running| running.wait(&self.handle))
    }

    fn stop(&mut self) -> Result<(), EndError> {
        let Some(mut running) = self.running.take() else { return Ok(()) };
        self.handle.begin_stop();
        if let Some(listener) = running.listener.take() {
            listener.stop();
        }
        running.wait(&self.handle)
    }
}

impl Deref for Node {
    type Target = NodeHandle;

    fn deref(&self) -> &NodeHandle {
        &self.handle
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(error) = self.stop() {
            tracing::warn!(%error, "the node had stopped by itself");
        }
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Running {
    fn wait(self, handle: &NodeHandle) -> Result<(), EndError> {
        let Running { listener, mut executors, storage_threads, _maintenance, lock } = self;
        // An executor that panicked cannot stop the others itself. The node must not run without
        // it.
        executors.wait_for_one();
        handle.begin_stop();
        let outcomes = executors.join();
        if let Some(listener) = listener {
            listener.stop();
        }
        handle.shared.save_departure();
        handle.shared.save_fence();
        if let Some(error) = outcomes.iter().find_map(|outcome| outcome.as_ref().err()) {
            // After a panic, leaked tasks keep the storage threads alive, and these keep their
            // files open. So the lock is never released: no other node of this process may use the
            // files.
            std::mem::forget(lock);
            return Err(EndError::Failed(error.to_string()));
        }
        // The storage threads end, because the executors have dropped the senders of their jobs.
        storage_threads.into_iter().for_each(|thread| drop(thread.join()));
        outcomes.into_iter().flatten().flatten().next().map_or(Ok(()), Err)
    }
}

/// Runs blocking work on a separate thread, so that any runtime can await it.
async fn on_thread<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> Result<T, StartError> {
    let (sender, done) = reply();
    // If the caller no longer waits, the result is dropped.
    let work = move || drop(sender.send(work()));
    let failed = |source| StartError::Io { operation: format!("run the thread {name}"), source };
    threads::spawn(name, work).map_err(failed)?;
    done.await.map_err(|_| failed(io::Error::other("it panicked")))
}
