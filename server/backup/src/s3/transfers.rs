//! Streams objects of any size, part by part. A part that fails is repeated alone.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use drey_core::shipping::ObjectError;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, MultipartId, ObjectMeta, ObjectStore};

use super::client::{Client, Quirk, within};
use crate::store::Upload;

/// The size of each uploaded part but the last. S3 needs at least 5 MiB, and some look-alikes equal sizes.
const PART_BYTES: usize = 32 << 20;
/// The most parts that S3 takes.
const PARTS_MAX: usize = 10_000;
const RANGE_BYTES: u64 = 8 << 20;

pub(super) struct Multipart {
    client: Arc<Client>,
    key: Path,
    /// None before the first part, and when the object is complete.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
    next: Vec<u8>,
}

impl Multipart {
    pub(super) fn new(client: Arc<Client>, key: Path) -> Multipart {
        Multipart { client, key, id: None, parts: Vec::new(), next: Vec::new() }
    }

    fn send(&mut self) -> Result<(), ObjectError> {
        let number = self.parts.len();
        if number >= PARTS_MAX {
            let limit = (PARTS_MAX * PART_BYTES) >> 30;
            let why = format!("an archive in S3 has {limit} GiB at most: save fewer buckets, or use `drey backup to`");
            return Err(ObjectError::Failed(why));
        }
        let input = (self.key.clone(), self.id.clone(), Bytes::from(std::mem::take(&mut self.next)));
        // An upload declares its checksums when it begins, and only its first part shows whether it needs them.
        let quirks: &[Quirk] = if number == 0 { &[Quirk::Checksums] } else { &[] };
        let (id, part) = self.client.request(self.key.as_ref(), quirks, input, |s3, (key, id, part)| async move {
            let id = match id {
                Some(id) => id,
                None => within(0, s3.create_multipart(&key)).await?,
            };
            let sent = within(part.len() as u64, s3.put_part(&key, &id, number, part.into())).await;
            if sent.is_err() && number == 0 {
                drop(within(0, s3.abort_multipart(&key, &id)).await);
            }
            Ok((id, sent?))
        })?;
        self.id = Some(id);
        self.parts.push(part);
        Ok(())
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
        let input = (self.key.clone(), self.id.clone().unwrap_or_default(), self.parts.clone());
        self.client.request(self.key.as_ref(), &[], input, |s3, (key, id, parts)| async move {
            // The server can need minutes to join the parts.
            within(PART_BYTES as u64, s3.complete_multipart(&key, &id, parts)).await
        })?;
        self.id = None;
        Ok(())
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let Some(id) = self.id.take() {
            // The store keeps the parts otherwise. The caller reports why the upload has ended.
            drop(self.client.request("", &[], (self.key.clone(), id), |s3, (key, id)| async move {
                Ok(within(0, s3.abort_multipart(&key, &id)).await.is_ok())
            }));
        }
    }
}

pub(super) struct Ranges {
    client: Arc<Client>,
    object: ObjectMeta,
    /// Where the next range begins.
    position: u64,
    unread: Bytes,
}

impl Ranges {
    pub(super) fn begin(client: Arc<Client>, key: Path) -> Result<Ranges, ObjectError> {
        let object = client.head(key.clone().as_ref(), key)?;
        Ok(Ranges { client, object, position: 0, unread: Bytes::new() })
    }
}

impl Read for Ranges {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.position < self.object.size {
            let range = self.position..self.object.size.min(self.position + RANGE_BYTES);
            let options = GetOptions::new().with_range(Some(range)).with_if_match(self.object.e_tag.clone());
            let key = &self.object.location;
            let read =
                self.client.request(key.as_ref(), &[], (key.clone(), options), |s3, (key, options)| async move {
                    within(RANGE_BYTES, within(0, s3.get_opts(&key, options)).await?.bytes()).await
                });
            self.unread = read.map_err(io::Error::other)?;
            self.position += self.unread.len() as u64;
        }
        let length = buffer.len().min(self.unread.len());
        self.unread.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
