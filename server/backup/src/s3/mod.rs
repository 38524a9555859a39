//! S3 and its look-alikes as a store, through object_store.
//!
//! What this relies on, as Amazon documents it: a put is atomic, and a list shows all puts that have succeeded. A
//! page of a list and a request to delete have 1,000 keys at most, and object_store asks for the next page until
//! none is left. A key has 1,024 bytes at most. Each request here can be repeated.
//!
//! - `settings` finds the credentials, the region and the server.
//! - `errors` says what has failed, without the server's own words.
//! - `transfers` streams objects of any size.

mod errors;
mod settings;
#[cfg(test)]
mod tests;
mod transfers;

use std::io::Read;
use std::sync::{Mutex, OnceLock, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drey_core::internal::shipping::ObjectError;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::runtime::{Builder, Handle};

use crate::store::{OBJECT_BYTES_MAX, Store, Upload, too_large};
use settings::Settings;

/// How often the files with the credentials are read again.
const READ_AGAIN: Duration = Duration::from_secs(1);
/// The most keys that one request deletes.
const DELETED_PER_REQUEST: usize = 1_000;

pub(crate) struct S3 {
    bucket: String,
    path: String,
    read_settings: Box<dyn Fn() -> Result<Settings, String> + Send + Sync>,
    client: Mutex<Option<(Client, Settings, Instant)>>,
}

/// Makes requests for threads that wait.
#[derive(Clone)]
struct Client {
    s3: AmazonS3,
    bucket: String,
}

impl Client {
    /// Waits for a request about an object or a folder of this name.
    fn request<T: Send + 'static, F>(&self, name: &str, request: impl FnOnce(AmazonS3) -> F) -> Result<T, ObjectError>
    where
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let (sender, answer) = mpsc::channel();
        let request = request(self.s3.clone());
        runtime()?.spawn(async move { drop(sender.send(request.await)) });
        let answer = answer.recv().map_err(|_| ObjectError::Failed("the client of S3 has panicked".to_owned()))?;
        answer.map_err(|error| errors::explain(&error, &self.bucket, name))
    }
}

/// Returns the runtime of all requests. Its thread begins with the first one.
fn runtime() -> Result<&'static Handle, ObjectError> {
    static RUNTIME: OnceLock<Handle> = OnceLock::new();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    let start = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        thread::Builder::new()
            .name("drey-s3".to_owned())
            .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
        std::io::Result::Ok(handle)
    };
    let started = start().map_err(|error| ObjectError::Failed(format!("cannot start a thread: {error}")))?;
    Ok(RUNTIME.get_or_init(|| started))
}

impl S3 {
    pub(crate) fn new(bucket: &str, path: &str) -> S3 {
        let read_settings = Box::new(|| Settings::read(&|name| std::env::var(name).ok()));
        S3 { bucket: bucket.to_owned(), path: path.to_owned(), read_settings, client: Mutex::default() }
    }

    /// Returns a client with the present credentials.
    fn client(&self) -> Result<Client, ObjectError> {
        let mut known = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((client, ..)) = known.as_ref().filter(|(.., read_at)| read_at.elapsed() < READ_AGAIN) {
            return Ok(client.clone());
        }
        let settings = (self.read_settings)().map_err(ObjectError::Failed)?;
        let client = match known.take() {
            Some((client, before, _)) if before == settings => client,
            _ => {
                Client { s3: settings.connect(&self.bucket).map_err(ObjectError::Failed)?, bucket: self.bucket.clone() }
            }
        };
        *known = Some((client.clone(), settings, Instant::now()));
        Ok(client)
    }

    fn key(&self, name: &str) -> Result<Path, ObjectError> {
        let key = Path::parse(format!("{}/{name}", self.path).trim_matches('/'));
        key.map_err(|_| ObjectError::Failed(format!("S3 has no object of the name {name:?}")))
    }
}

impl Store for S3 {
    fn create(&self) -> Result<(), ObjectError> {
        Ok(())
    }

    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let key = self.key(name)?;
        self.client()?.request(name, |s3| async move { s3.put(&key, content.into()).await.map(drop) })
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let key = self.key(name)?;
        let content = self.client()?.request(name, |s3| async move {
            let object = s3.get(&key).await?;
            if object.meta.size > OBJECT_BYTES_MAX { Ok(None) } else { object.bytes().await.map(Some) }
        });
        content?.ok_or_else(|| too_large(name))
    }

    fn modified_ms(&self, name: &str) -> Result<u64, ObjectError> {
        let key = self.key(name)?;
        let object = self.client()?.request(name, |s3| async move { s3.head(&key).await })?;
        Ok(object.last_modified.timestamp_millis().try_into().unwrap_or_default())
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        let key = self.key(folder)?;
        let keys: Vec<Path> =
            self.client()?.request(folder, |s3| s3.list(Some(&key)).map_ok(|object| object.location).try_collect())?;
        let name = |found: Path| Some(format!("{folder}{}", found.as_ref().strip_prefix(key.as_ref())?));
        Ok(keys.into_iter().filter_map(name).collect())
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        let key = self.key(folder)?;
        let found = self.client()?.request(folder, |s3| async move { s3.list_with_delimiter(Some(&key)).await })?;
        let keys = found.common_prefixes.iter().chain(found.objects.iter().map(|object| &object.location));
        Ok(keys.filter_map(|key| key.filename().map(str::to_owned)).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        for names in names.chunks(DELETED_PER_REQUEST) {
            let keys = names.iter().map(|name| self.key(name)).collect::<Result<Vec<_>, _>>()?;
            let keys = stream::iter(keys).map(Ok).boxed();
            self.client()?.request("", |s3| s3.delete_stream(keys).try_collect::<Vec<_>>())?;
        }
        Ok(())
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, ObjectError> {
        Ok(Box::new(transfers::Multipart::begin(self.client()?, self.key(name)?)?))
    }

    fn download(&self, name: &str) -> Result<Box<dyn Read + Send>, ObjectError> {
        Ok(Box::new(transfers::Ranges::begin(self.client()?, self.key(name)?)?))
    }
}
