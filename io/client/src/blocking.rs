//! A client for programs without an asynchronous runtime. Every call blocks the calling thread.
//!
//! ```no_run
//! # fn example() -> Result<(), drey_client::Error> {
//! let client = drey_client::blocking::Client::connect(["127.0.0.1:9000"])?;
//! let users = client.bucket("users");
//! users.put("alice", "blue")?;
//! for entry in users.scan(drey_client::Scan::all())? {
//!     println!("{}", entry?.key.escape_ascii());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Each method waits for the method with the same name in [`crate::Client`] or [`crate::Bucket`],
//! while a background thread serves the client's connections.

use crate::proto::{
    Bucket as BucketInfo, CreateBucketRequest, CreateTokenRequest, Entry, JoinRequest, JoinResponse, KeyRange,
    RemoveRequest, RemoveResponse, SettingChange, StatusResponse, Token, TransferLeaderRequest,
};
use crate::{Builder, Change, Code, Error, Scan, ScanStream, Snapshot, Watch, WatchStream};
use std::future::{Future, pending};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use std::vec;
use tokio::runtime::{self, Handle};
use tokio::task::AbortHandle;

/// The background thread that serves a client's connections. The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct BackgroundThread {
    runtime: Handle,
    thread: AbortHandle,
}

impl BackgroundThread {
    fn start() -> Result<Arc<BackgroundThread>, Error> {
        let failed = |error| Error::new(Code::Internal, format!("cannot start the client's thread: {error}"));
        let runtime = runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let stopped = runtime.spawn(pending::<()>());
        let background = BackgroundThread { runtime: runtime.handle().clone(), thread: stopped.abort_handle() };
        let run = move || drop(runtime.block_on(stopped));
        thread::Builder::new().name("drey-client".to_owned()).spawn(run).map_err(failed)?;
        Ok(Arc::new(background))
    }

    /// Blocks the calling thread until `call` is complete. The thread may belong to another
    /// runtime.
    pub(crate) fn wait<T>(&self, call: impl Future<Output = T>) -> T {
        // Timers and sockets need the context of a runtime.
        let _context = self.runtime.enter();
        futures_lite::future::block_on(call)
    }
}

impl Drop for BackgroundThread {
    fn drop(&mut self) {
        self.thread.abort();
    }
}

/// Defines blocking versions of asynchronous methods. Those of a bucket are defined in `bucket.rs`.
macro_rules! blocking_methods {
    ($inner:literal: $($name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        $(
            #[doc = concat!("Waits for [`", $inner, "::", stringify!($name), "`](crate::", $inner, "::", stringify!($name), ").")]
            ///
            /// # Errors
            /// The errors of that method.
            pub fn $name(&self, $($argument: $type),*) -> Result<$output, Error> {
                self.background.wait(self.inner.$name($($argument),*))
            }
        )*
    };
}

pub(crate) use blocking_methods;

/// A client whose calls block. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Client {
    inner: crate::Client,
    background: Arc<BackgroundThread>,
}

impl Client {
    /// Creates a client of the cluster to which the nodes at these addresses (`host:port`) belong.
    /// One reachable node is enough.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if there is no address, or if one is not `host:port`.
    pub fn connect<A: Into<String>>(endpoints: impl IntoIterator<Item = A>) -> Result<Client, Error> {
        crate::Client::builder(endpoints).connect_blocking()
    }

    /// Returns the same client with another time limit for its calls.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Client {
        Client { inner: self.inner.with_timeout(timeout), background: Arc::clone(&self.background) }
    }

    /// Returns the bucket with this name. This sends nothing.
    pub fn bucket(&self, name: impl Into<String>) -> Bucket {
        Bucket { inner: self.inner.bucket(name), background: Arc::clone(&self.background) }
    }

    blocking_methods! { "Client":
        create_bucket(name: &str) -> BucketInfo;
        create_bucket_with(request: CreateBucketRequest) -> (BucketInfo, bool);
        drop_bucket(name: &str) -> bool;
        list_buckets(prefix: &str) -> Vec<BucketInfo>;
        describe_bucket(name: &str) -> BucketInfo;
        status() -> StatusResponse;
        join(request: JoinRequest) -> JoinResponse;
        remove(request: RemoveRequest) -> RemoveResponse;
        transfer_leader(request: TransferLeaderRequest) -> ();
        create_token(request: CreateTokenRequest) -> Option<String>;
        list_tokens() -> Vec<Token>;
        revoke_token(name: &str) -> bool;
        reload_config() -> Vec<SettingChange>;
    }
}

impl Builder {
    /// Creates a client whose calls block.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    pub fn connect_blocking(self) -> Result<Client, Error> {
        Ok(Client { inner: self.connect()?, background: BackgroundThread::start()? })
    }
}

/// A bucket whose calls block. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Bucket {
    pub(crate) inner: crate::Bucket,
    pub(crate) background: Arc<BackgroundThread>,
}

impl Bucket {
    /// Iterates over entries in key order: see [`crate::Bucket::scan`].
    ///
    /// # Errors
    /// The errors of that method. Later errors are items of the iterator.
    pub fn scan(&self, scan: Scan) -> Result<Entries, Error> {
        let stream = self.background.wait(self.inner.scan(scan))?;
        let version = stream.version();
        let background = Arc::clone(&self.background);
        Ok(Entries { stream: Some(stream), chunk: Vec::new().into_iter(), version, background })
    }

    /// Iterates over changes as they happen: see [`crate::Bucket::watch`].
    ///
    /// # Errors
    /// The errors of that method. Later errors are items of the iterator.
    pub fn watch(&self, watch: Watch) -> Result<Changes, Error> {
        let stream = self.background.wait(self.inner.watch(watch))?;
        Ok(Changes { stream, background: Arc::clone(&self.background) })
    }

    /// Keeps a copy of a range of keys in memory: see [`crate::Bucket::mirror`].
    ///
    /// # Errors
    /// The errors of that method.
    pub fn mirror(&self, range: KeyRange) -> Result<Mirror, Error> {
        let inner = self.background.wait(self.inner.mirror(range))?;
        Ok(Mirror { inner, background: Arc::clone(&self.background) })
    }
}

/// An iterator over the changes of a watch, which waits for the next one. It ends after the first
/// error.
#[derive(Debug)]
pub struct Changes {
    stream: WatchStream,
    background: Arc<BackgroundThread>,
}

impl Changes {
    /// Returns the version up to which all changes were returned: see
    /// [`WatchStream::version`](crate::WatchStream::version).
    pub fn version(&self) -> u64 {
        self.stream.version()
    }
}

impl Iterator for Changes {
    type Item = Result<Change, Error>;

    fn next(&mut self) -> Option<Result<Change, Error>> {
        self.background.wait(self.stream.next_item())
    }
}

/// A copy of a range of keys in memory, whose calls block: see [`crate::Mirror`]. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Mirror {
    inner: crate::Mirror,
    background: Arc<BackgroundThread>,
}

impl Mirror {
    /// Returns the entry of a key: see [`crate::Mirror::get`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Entry> {
        self.inner.get(key)
    }

    /// Returns the current state: see [`crate::Mirror::snapshot`].
    pub fn snapshot(&self) -> Snapshot {
        self.inner.snapshot()
    }

    /// Returns the version of the current state.
    pub fn version(&self) -> u64 {
        self.inner.version()
    }

    blocking_methods! { "Mirror":
        wait_for(version: u64) -> Snapshot;
        changed_since(earlier: &Snapshot) -> Snapshot;
    }
}

/// An iterator over the entries of a scan. It ends after the first error.
#[derive(Debug)]
pub struct Entries {
    /// `None` once the scan has ended.
    stream: Option<ScanStream>,
    chunk: vec::IntoIter<Entry>,
    /// The version of the stream, which outlasts it.
    version: u64,
    background: Arc<BackgroundThread>,
}

impl Entries {
    /// Returns the version after which a watch continues: see [`ScanStream::version`]. To ask after
    /// the last entry, iterate with [`Iterator::by_ref`].
    pub fn version(&self) -> u64 {
        self.version
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, Error>;

    fn next(&mut self) -> Option<Result<Entry, Error>> {
        loop {
            if let Some(entry) = self.chunk.next() {
                return Some(Ok(entry));
            }
            let stream = self.stream.as_mut()?;
            let chunk = self.background.wait(stream.next_chunk());
            self.version = stream.version();
            match chunk {
                Ok(Some(chunk)) => self.chunk = chunk.entries.into_iter(),
                Ok(None) => self.stream = None,
                Err(error) => {
                    self.stream = None;
                    return Some(Err(error));
                }
            }
        }
    }
}
