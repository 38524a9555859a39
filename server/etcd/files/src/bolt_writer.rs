//! Writes a file of bbolt from front to back: one bucket after the other, children before their parents, and
//! the list of buckets last. It holds only one unfinished page of each level.

use bytes::BufMut;

use crate::bolt::*;

pub(crate) const PAGE_BYTES: usize = 4 << 10;
/// So many children fit into a page, with the keys that etcd has.
const CHILDREN_MAX: usize = 100;
const FREE_LIST_PAGE: u64 = 2;

/// A key with its value. In a branch, that is the number of a page.
type Pair = (Vec<u8>, Vec<u8>);

#[derive(Default)]
pub(crate) struct BoltWriter {
    /// The pages that the caller has not taken yet.
    pub out: Vec<u8>,
    pub pages: u64,
    leaf: Vec<Pair>,
    leaf_bytes: usize,
    /// The children of the open branches, lowest level first.
    levels: Vec<Vec<Pair>>,
    buckets: Vec<Pair>,
}

impl BoltWriter {
    /// Begins a file that will have so many pages.
    pub(crate) fn new(pages: u64) -> BoltWriter {
        let mut writer = BoltWriter::default();
        for transaction in [1, 2] {
            let mut meta = Vec::new();
            [MAGIC, VERSION, PAGE_BYTES as u32, 0].into_iter().for_each(|field| meta.put_u32_le(field));
            let root = pages.saturating_sub(1);
            [root, 0, FREE_LIST_PAGE, pages, transaction].into_iter().for_each(|field| meta.put_u64_le(field));
            meta.put_u64_le(checksum(&meta));
            writer.put_page(META, 0, &meta);
        }
        writer.put_page(FREE_LIST, 0, &[]);
        writer
    }

    /// Adds a key to the current bucket. It must be above all before.
    pub(crate) fn add(&mut self, key: Vec<u8>, value: Vec<u8>) {
        let bytes = ELEMENT_BYTES + key.len() + value.len();
        // Each page ends at a multiple of the page size, so a leaf with large values takes several.
        let room = (PAGE_HEAD_BYTES + self.leaf_bytes).next_multiple_of(PAGE_BYTES) - PAGE_HEAD_BYTES;
        if self.leaf.len() >= 2 && self.leaf_bytes + bytes > room {
            self.end_leaf();
        }
        self.leaf.push((key, value));
        self.leaf_bytes += bytes;
    }

    /// Gives the current bucket its name, and begins the next one.
    pub(crate) fn end_bucket(&mut self, name: &str) {
        self.end_leaf();
        let mut level = 0;
        while level + 1 < self.levels.len() || self.levels[level].len() > 1 {
            self.end_branch(level, self.levels[level].len());
            level += 1;
        }
        let (_, mut bucket) = self.levels[level].pop().expect("each tree has a root");
        bucket.resize(BUCKET_HEAD_BYTES, 0);
        self.levels.clear();
        self.buckets.push((name.into(), bucket));
    }

    /// Writes the list of buckets, which fits into one page.
    pub(crate) fn finish(&mut self) {
        let mut buckets = std::mem::take(&mut self.buckets);
        buckets.sort();
        self.put_tree_page(LEAF, IS_BUCKET, &buckets);
    }

    fn end_leaf(&mut self) {
        let leaf = std::mem::take(&mut self.leaf);
        self.leaf_bytes = 0;
        let page = self.put_tree_page(LEAF, 0, &leaf);
        self.add_child(0, page);
    }

    fn add_child(&mut self, level: usize, child: Pair) {
        self.levels.resize_with(self.levels.len().max(level + 1), Vec::new);
        self.levels[level].push(child);
        // bbolt panics when it deletes below a branch with a single child, so two remain for the last branch.
        if self.levels[level].len() == CHILDREN_MAX + 2 {
            self.end_branch(level, CHILDREN_MAX);
        }
    }

    fn end_branch(&mut self, level: usize, count: usize) {
        let children: Vec<Pair> = self.levels[level].drain(..count).collect();
        let page = self.put_tree_page(BRANCH, 0, &children);
        self.add_child(level + 1, page);
    }

    /// Returns the element for the page's parent.
    fn put_tree_page(&mut self, kind: u16, flags: u32, pairs: &[Pair]) -> Pair {
        let (mut elements, mut data) = (Vec::new(), Vec::new());
        for (number, (key, value)) in pairs.iter().enumerate() {
            let offset = ((pairs.len() - number) * ELEMENT_BYTES + data.len()) as u32;
            data.put_slice(key);
            if kind == LEAF {
                [flags, offset, key.len() as u32, value.len() as u32]
                    .into_iter()
                    .for_each(|it| elements.put_u32_le(it));
                data.put_slice(value);
            } else {
                [offset, key.len() as u32].into_iter().for_each(|it| elements.put_u32_le(it));
                elements.put_slice(value);
            }
        }
        elements.put_slice(&data);
        let id = self.put_page(kind, pairs.len(), &elements);
        (pairs.first().map(|(key, _)| key.clone()).unwrap_or_default(), id.to_le_bytes().into())
    }

    fn put_page(&mut self, kind: u16, count: usize, content: &[u8]) -> u64 {
        let (id, pages) = (self.pages, (PAGE_HEAD_BYTES + content.len()).div_ceil(PAGE_BYTES));
        let end = self.out.len() + pages * PAGE_BYTES;
        self.out.put_u64_le(id);
        self.out.put_u16_le(kind);
        self.out.put_u16_le(count as u16);
        self.out.put_u32_le(pages as u32 - 1);
        self.out.put_slice(content);
        self.out.resize(end, 0);
        self.pages += pages as u64;
        id
    }
}
