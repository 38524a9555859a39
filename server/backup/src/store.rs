//! What drey needs of a directory, or of S3.

use std::io::{Read, Write};
use std::sync::OnceLock;

use bytes::Bytes;
use drey_core::shipping::ObjectError;

/// The largest object of a continuous backup that is read, also after its decompression. Writers make far
/// smaller ones.
pub(crate) const OBJECT_BYTES_MAX: u64 = 512 << 20;

/// Reports that a request waits for the store. A node has none: it shows the problem, and takes its step again.
pub(crate) static ON_OUTAGE: OnceLock<fn(&ObjectError)> = OnceLock::new();

/// Lets each request of this process wait for minutes if a store stops to answer.
pub fn wait_out_outages(report: fn(&ObjectError)) {
    ON_OUTAGE.get_or_init(|| report);
}

/// The objects below a place. A name is a path with slashes. No error has a secret.
pub trait Store: Send + Sync {
    /// Creates the place itself. [`Store::put`] does not, because a missing directory may be a missing mount.
    fn create(&self) -> Result<(), ObjectError>;

    /// Writes an object durably. It appears whole or not at all.
    fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError>;

    /// Like [`Store::put`], but returns false if the object exists. A store without conditional puts overwrites it.
    fn put_new(&self, name: &str, content: Bytes) -> Result<bool, ObjectError>;

    /// Reads an object of a continuous backup.
    fn get(&self, name: &str) -> Result<Bytes, ObjectError>;

    /// Returns when an object was written, by the store's own clock.
    fn modified_ms(&self, name: &str) -> Result<u64, ObjectError>;

    /// Returns the names of all objects below a folder. It may omit those that sort before `first` there.
    fn list(&self, folder: &str, first: &str) -> Result<Vec<String>, ObjectError>;

    /// Returns the names of the objects and folders directly in a folder, without their paths.
    fn children(&self, folder: &str) -> Result<Vec<String>, ObjectError>;

    /// Deletes objects in this order, as far as they exist.
    fn delete(&self, names: &[String]) -> Result<(), ObjectError>;

    /// Begins an object of any size.
    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, ObjectError>;

    /// Opens an object of any size.
    fn download(&self, name: &str) -> Result<Box<dyn Read + Send>, ObjectError>;
}

/// An object that is being written. If this is dropped, an earlier object of its name stays.
pub trait Upload: Write {
    /// Makes the object appear.
    fn complete(self: Box<Self>) -> Result<(), ObjectError>;
}

pub(crate) fn too_large(name: &str) -> ObjectError {
    ObjectError::Damaged { name: name.to_owned(), why: "it is larger than any that drey writes".to_owned() }
}
