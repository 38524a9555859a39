//! Walks the trees of a file of bbolt, and trusts none of its numbers.

use std::io::{Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};

use crate::bolt::*;
use crate::{Error, Result};

const DEPTH_MAX: usize = 32;
/// A page has at least two values, and etcd can be set to allow large ones.
const PAGE_BYTES_MAX: u64 = 1 << 30;

pub(crate) struct Bolt<F> {
    file: F,
    meta: Meta,
}

#[derive(Clone, Copy)]
struct Meta {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

/// A walk through one bucket.
#[derive(Default)]
pub(crate) struct Cursor {
    /// The pages from the root down, each with the number of its next element.
    path: Vec<(Page, usize)>,
    pages_read: u64,
    last_key: Option<Bytes>,
}

struct Page {
    bytes: Bytes,
    is_leaf: bool,
    count: usize,
}

impl Meta {
    fn read(file: &mut (impl Read + Seek), offset: u64) -> Result<Meta> {
        let mut page = [0; PAGE_HEAD_BYTES + META_BYTES + 8];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(&mut page)?;
        let (mut fields, mut sum) = page[PAGE_HEAD_BYTES..].split_at(META_BYTES);
        if checksum(fields) != sum.get_u64_le() || fields.get_u32_le() != MAGIC {
            return Err(Error::Damaged("one of its first two pages is invalid"));
        }
        match fields.get_u32_le() {
            VERSION => {}
            version => return Err(Error::Unknown(format!("version {version} of bbolt's files"))),
        }
        let page_bytes = fields.get_u32_le().into();
        fields.advance(4);
        let [root, _, _, pages, transaction] = [(); 5].map(|()| fields.get_u64_le());
        Ok(Meta { page_bytes, root, pages, transaction })
    }
}

impl Page {
    fn parse(bytes: Bytes) -> Result<Page> {
        let mut head = bytes.get(8..PAGE_HEAD_BYTES).ok_or(Error::Damaged("a page is too short"))?;
        let (kind, count) = (head.get_u16_le(), usize::from(head.get_u16_le()));
        if !matches!(kind, LEAF | BRANCH) || PAGE_HEAD_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(Error::Damaged("a page of a tree is invalid"));
        }
        Ok(Page { bytes, is_leaf: kind == LEAF, count })
    }

    fn child(&self, number: usize) -> u64 {
        (&self.bytes[PAGE_HEAD_BYTES + number * ELEMENT_BYTES + 8..]).get_u64_le()
    }

    fn pair(&self, number: usize) -> Result<(Bytes, Bytes)> {
        let start = PAGE_HEAD_BYTES + number * ELEMENT_BYTES;
        let mut element = &self.bytes[start + 4..];
        let [offset, key_bytes, value_bytes] = [(); 3].map(|()| element.get_u32_le() as usize);
        let (key, value) = (start + offset, start + offset + key_bytes);
        if value + value_bytes > self.bytes.len() {
            return Err(Error::Damaged("a value is outside of its page"));
        }
        Ok((self.bytes.slice(key..value), self.bytes.slice(value..value + value_bytes)))
    }
}

impl<F: Read + Seek> Bolt<F> {
    /// Opens a database of this size.
    pub(crate) fn open(mut file: F, bytes: u64) -> Result<Bolt<F>> {
        let first = Meta::read(&mut file, 0)?;
        let second = Meta::read(&mut file, first.page_bytes)?;
        let meta = if second.transaction > first.transaction { second } else { first };
        if meta.page_bytes < 512 {
            return Err(Error::Damaged("its pages are too small"));
        }
        if meta.pages.saturating_mul(meta.page_bytes) > bytes {
            return Err(Error::Cut);
        }
        Ok(Bolt { file, meta })
    }

    /// Returns a walk through a bucket, if it exists.
    pub(crate) fn bucket(&mut self, name: &str) -> Result<Option<Cursor>> {
        let root = Cursor::at(self.page(self.meta.root)?);
        let Some(mut bucket) = self.find(root, name)? else { return Ok(None) };
        if bucket.len() < BUCKET_HEAD_BYTES {
            return Err(Error::Damaged("a bucket is invalid"));
        }
        let page = match bucket.split_to(BUCKET_HEAD_BYTES).get_u64_le() {
            0 => Page::parse(bucket)?,
            root => self.page(root)?,
        };
        Ok(Some(Cursor::at(page)))
    }

    /// Searches a small bucket.
    pub(crate) fn find(&mut self, mut cursor: Cursor, wanted: &str) -> Result<Option<Bytes>> {
        while let Some((key, value)) = self.next(&mut cursor)? {
            if key == wanted {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Returns the next key with its value.
    pub(crate) fn next(&mut self, cursor: &mut Cursor) -> Result<Option<(Bytes, Bytes)>> {
        while let Some((page, next)) = cursor.path.last_mut() {
            let number = std::mem::replace(next, *next + 1);
            if number >= page.count {
                cursor.path.pop();
            } else if page.is_leaf {
                let (key, value) = page.pair(number)?;
                if cursor.last_key.replace(key.clone()).is_some_and(|last| last >= key) {
                    return Err(Error::Damaged("its keys are out of order"));
                }
                return Ok(Some((key, value)));
            } else {
                let child = self.page(page.child(number))?;
                cursor.pages_read += child.bytes.len() as u64 / self.meta.page_bytes;
                if cursor.path.len() == DEPTH_MAX || cursor.pages_read > self.meta.pages {
                    return Err(Error::Damaged("a tree has a cycle"));
                }
                cursor.path.push((child, 0));
            }
        }
        Ok(None)
    }

    fn page(&mut self, id: u64) -> Result<Page> {
        let misplaced = || Error::Damaged("a page is not where its tree expects it");
        let pages_left = self.meta.pages.checked_sub(id).filter(|left| *left > 0).ok_or_else(misplaced)?;
        let mut bytes = vec![0; PAGE_HEAD_BYTES];
        self.file.seek(SeekFrom::Start(id * self.meta.page_bytes))?;
        self.file.read_exact(&mut bytes)?;
        let pages = 1 + u64::from((&bytes[12..]).get_u32_le());
        if (&bytes[..]).get_u64_le() != id || pages > pages_left || pages * self.meta.page_bytes > PAGE_BYTES_MAX {
            return Err(misplaced());
        }
        bytes.resize((pages * self.meta.page_bytes) as usize, 0);
        self.file.read_exact(&mut bytes[PAGE_HEAD_BYTES..])?;
        Page::parse(bytes.into())
    }
}

impl Cursor {
    fn at(root: Page) -> Cursor {
        Cursor { path: vec![(root, 0)], ..Cursor::default() }
    }
}
