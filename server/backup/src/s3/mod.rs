//! S3 and its look-alikes as a store, through object_store.
//!
//! What this relies on, as Amazon documents it: a put is atomic, and a list shows all puts that have succeeded. A
//! page of a list and a request to delete have 1,000 keys at most, and object_store asks for the next page until
//! none is left. A key has 1,024 bytes at most. Each request here can be repeated.
//!
//! - `settings` finds the credentials, the region and the server.
//! - `client` gives each request its timeout and its retries, and learns what the server needs.
//! - `errors` says what has failed, without the server's own words.
//! - `transfers` streams objects of any size.

mod client;
mod connector;
mod errors;
mod settings;
#[cfg(test)]
mod tests;
mod transfers;

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use drey_core::shipping::ObjectError;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutMode};

use crate::store::{OBJECT_BYTES_MAX, Store, Upload, too_large};
use client::{Client, Quirk, within};
use settings::Settings;

/// The most keys that one request deletes.
const DELETED_PER_REQUEST: usize = 1_000;
/// About the size of a page of a list, or of a request to delete.
const PAGE_BYTES: u64 = 1 << 20;

pub(crate) struct S3 {
    path: String,
    client: Arc<Client>,
}

impl S3 {
    pub(crate) fn new(bucket: &str, path: &str) -> S3 {
        let client = Client::new(bucket, || Settings::read(&|name| std::env::var(name).ok()));
        S3 { path: path.to_owned(), client }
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
        self.client.request(name, &[Quirk::Checksums], (self.key(name)?, content), |s3, (key, content)| async move {
            within(content.len() as u64, s3.put(&key, content.into())).await.map(drop)
        })
    }

    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError> {
        let quirks = [Quirk::Checksums, Quirk::NoConditions];
        self.client.request(name, &quirks, (self.key(name)?, content), |s3, (key, content)| async move {
            let put =
                |mode: PutMode| within(content.len() as u64, s3.put_opts(&key, content.clone().into(), mode.into()));
            match put(PutMode::Create).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                // The client says so without a request, once it has the quirk.
                Err(object_store::Error::NotImplemented { .. }) => put(PutMode::Overwrite).await.map(|_| true),
                created => created.map(|_| true),
            }
        })
    }

    fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let content = self.client.request(name, &[], self.key(name)?, |s3, key| async move {
            let object = within(0, s3.get(&key)).await?;
            match object.meta.size {
                bytes @ ..=OBJECT_BYTES_MAX => within(bytes, object.bytes()).await.map(Some),
                _ => Ok(None),
            }
        });
        content?.ok_or_else(|| too_large(name))
    }

    fn modified_ms(&self, name: &str) -> Result<u64, ObjectError> {
        let object = self.client.head(name, self.key(name)?)?;
        Ok(object.last_modified.timestamp_millis().try_into().unwrap_or_default())
    }

    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError> {
        let key = self.key(folder)?;
        let offset = (!first.is_empty()).then(|| self.key(&format!("{folder}/{first}"))).transpose()?;
        let keys = self.client.request(folder, &[], (key.clone(), offset), |s3, (key, offset)| async move {
            let mut objects =
                offset.map_or_else(|| s3.list(Some(&key)), |first| s3.list_with_offset(Some(&key), &first));
            let mut keys = Vec::new();
            while let Some(object) = within(PAGE_BYTES, objects.try_next()).await? {
                keys.push(object.location);
            }
            Ok(keys)
        })?;
        let name = |found: Path| Some(format!("{folder}{}", found.as_ref().strip_prefix(key.as_ref())?));
        Ok(keys.into_iter().filter_map(name).collect())
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError> {
        let found = self.client.request(folder, &[], self.key(folder)?, |s3, key| async move {
            within(PAGE_BYTES, s3.list_with_delimiter(Some(&key))).await
        })?;
        let keys = found.common_prefixes.iter().chain(found.objects.iter().map(|object| &object.location));
        Ok(keys.filter_map(|key| key.filename().map(str::to_owned)).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), ObjectError> {
        for names in names.chunks(DELETED_PER_REQUEST) {
            let keys = names.iter().map(|name| self.key(name)).collect::<Result<Vec<_>, _>>()?;
            self.client.request("", &[Quirk::SingleDeletes], keys, |s3, keys| async move {
                let mut deleted = s3.delete_stream(stream::iter(keys).map(Ok).boxed());
                loop {
                    match within(PAGE_BYTES, deleted.try_next()).await {
                        // Unlike Amazon's, some servers refuse to delete a key that does not exist.
                        Ok(Some(_)) | Err(object_store::Error::NotFound { .. }) => {}
                        last => return last.map(drop),
                    }
                }
            })?;
        }
        Ok(())
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, ObjectError> {
        Ok(Box::new(transfers::Multipart::new(Arc::clone(&self.client), self.key(name)?)))
    }

    fn download(&self, name: &str) -> Result<Box<dyn Read + Send>, ObjectError> {
        Ok(Box::new(transfers::Ranges::begin(Arc::clone(&self.client), self.key(name)?)?))
    }
}
