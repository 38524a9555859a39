//! Streams objects of any size, part by part. A part that fails is repeated alone.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use drey_core::internal::shipping::ObjectError;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, MultipartId, ObjectMeta, ObjectStore, ObjectStoreExt};

use super::Client;
use crate::store::Upload;

/// The size of each uploaded part but the last. S3 needs at least 5 MiB, and some look-alikes equal sizes.
const PART_BYTES: usize = 32 << 20;
/// The most parts that S3 takes.
const PARTS_MAX: usize = 10_000;
const RANGE_BYTES: u64 = 8 << 20;

pub(super) struct Multipart {
    client: Client,
    key: Path,
    /// None when the object is complete.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
    next: Vec<u8>,
}

impl Multipart {
    pub(super) fn begin(client: Client, key: Path) -> Result<Multipart, ObjectError> {
        let own = key.clone();
        let id = client.request(key.as_ref(), |s3| async move { s3.create_multipart(&own).await })?;
        Ok(Multipart { client, key, id: Some(id), parts: Vec::new(), next: Vec::new() })
    }

    fn send(&mut self) -> Result<(), ObjectError> {
        let (key, id, number) = (self.key.clone(), self.id.clone().unwrap_or_default(), self.parts.len());
        if number >= PARTS_MAX {
            let limit = (PARTS_MAX * PART_BYTES) >> 30;
            let why = format!("an archive in S3 has {limit} GiB at most: save fewer buckets, or use `drey backup to`");
            return Err(ObjectError::Failed(why));
        }
        let part = std::mem::take(&mut self.next).into();
        let sent =
            self.client.request(self.key.as_ref(), |s3| async move { s3.put_part(&key, &id, number, part).await });
        sent.map(|part| self.parts.push(part))
    }
}

impl Write for Multipart {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.next.len() == PART_BYTES {
            self.send().map_err(io::Error::other)?;
        }
        let taken = bytes.len().min(PART_BYTES - self.next.len());
        self.next.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for Multipart {
    fn complete(mut self: Box<Self>) -> Result<(), ObjectError> {
        self.send()?;
        let (key, id, parts) = (self.key.clone(), self.id.clone().unwrap_or_default(), self.parts.clone());
        self.client.request(self.key.as_ref(), |s3| async move { s3.complete_multipart(&key, &id, parts).await })?;
        self.id = None;
        Ok(())
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            let key = self.key.clone();
            // The store keeps the parts otherwise. The caller reports why the upload has ended.
            drop(self.client.request("", |s3| async move { s3.abort_multipart(&key, &id).await }));
        }
    }
}

pub(super) struct Ranges {
    client: Client,
    object: ObjectMeta,
    /// Where the next range begins.
    position: u64,
    unread: Bytes,
}

impl Ranges {
    pub(super) fn begin(client: Client, key: Path) -> Result<Ranges, ObjectError> {
        let object = client.request(key.clone().as_ref(), |s3| async move { s3.head(&key).await })?;
        Ok(Ranges { client, object, position: 0, unread: Bytes::new() })
    }
}

impl Read for Ranges {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.position < self.object.size {
            let range = self.position..self.object.size.min(self.position + RANGE_BYTES);
            let options = GetOptions::new().with_range(Some(range)).with_if_match(self.object.e_tag.clone());
            let key = self.object.location.clone();
            let get = |s3: object_store::aws::AmazonS3| async move { s3.get_opts(&key, options).await?.bytes().await };
            self.unread = self.client.request(self.object.location.as_ref(), get).map_err(io::Error::other)?;
            self.position += self.unread.len() as u64;
        }
        let length = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
