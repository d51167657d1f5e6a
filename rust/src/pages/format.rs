//! The layout of LMDB 0.9 and 1.0 files on 64-bit machines. Numbers are in the machine's order.

use std::io;
use std::ops::Range;
use std::sync::Arc;

const MAGIC: u32 = 0xBEEF_C0DE;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const OVERFLOW: u16 = 4;
const META: u16 = 8;
const NODE_HEAD_BYTES: usize = 8;
const NODE_IS_LARGE: u16 = 1;
const NODE_IS_TREE: u16 = 2;
const DEPTH_MAX: u16 = 32;
const TREE_BYTES: usize = 48;
/// The size of a meta page's content, after the page's head.
pub const META_BYTES: usize = 136;

pub enum Error {
    /// The file is damaged; the text says where and how.
    Damage(String),
    Io(io::Error),
    /// A read that may not wait for the disk needs a page that is not in the cache.
    NotCached,
    /// The key of a row that the caller expected to exist.
    NoRow(Vec<u8>),
}

pub type Result<T> = std::result::Result<T, Error>;

pub fn damage<T>(page: u64, what: &str) -> Result<T> {
    Err(Error::Damage(format!("page {page} {what}")))
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([bytes[at], bytes[at + 1]])
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_ne_bytes(bytes[at..at + 4].try_into().unwrap())
}

pub fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_ne_bytes(bytes[at..at + 8].try_into().unwrap())
}

/// The sizes that differ between files.
#[derive(Clone, Copy, PartialEq)]
pub struct Layout {
    pub page_bytes: usize,
    /// The size of a page's head: 16 in LMDB 0.9, 24 in LMDB 1.0.
    pub head_bytes: usize,
}

impl Layout {
    /// Read the layout from the first 64 bytes of a meta page.
    pub fn of(meta: &[u8]) -> Option<Layout> {
        let (head_bytes, _) = [(16, 1), (24, 3)]
            .into_iter()
            .find(|&(at, version)| u32_at(meta, at) == MAGIC && u32_at(meta, at + 4) == version)?;
        let page_bytes = u32_at(meta, head_bytes + 24) as usize;
        let fits = page_bytes.is_power_of_two() && (512..=1 << 16).contains(&page_bytes);
        (fits && u16_at(meta, head_bytes - 6) == META).then_some(Layout { page_bytes, head_bytes })
    }

    fn is_1_0(self) -> bool {
        self.head_bytes == 24
    }

    /// The place in a page from which the offsets of its nodes count.
    fn origin(self) -> usize {
        if self.is_1_0() { self.head_bytes } else { 0 }
    }

    fn check_head(self, bytes: &[u8], number: u64, kind: u16) -> Result<()> {
        if u64_at(bytes, 0) != number || u16_at(bytes, self.head_bytes - 6) != kind {
            return damage(number, "does not belong in this place");
        }
        Ok(())
    }

    /// Return the number of pages that a large value occupies, given its head and its bytes.
    pub fn pages_of(self, bytes: &[u8], first: u64) -> Result<u64> {
        self.check_head(bytes, first, OVERFLOW)?;
        let pages = u32_at(bytes, self.head_bytes - 4) as usize;
        // Overwriting a value within one transaction can leave spare pages, but never gigabytes.
        if pages < bytes.len().div_ceil(self.page_bytes) || pages > 1 << 20 {
            return damage(first, "has a wrong length");
        }
        Ok(pages as u64)
    }
}

/// LMDB's record of a tree.
#[derive(Clone, Copy, Default)]
pub struct Tree {
    pub flags: u16,
    /// The number of levels; 0 for an empty tree.
    pub depth: u16,
    pub pages: u64,
    pub entries: u64,
    pub root: u64,
}

impl Tree {
    /// Parse a record. An empty one stands for a tree that does not exist yet.
    pub fn of(record: &[u8]) -> Result<Tree> {
        if record.is_empty() {
            return Ok(Tree::default());
        }
        if record.len() == TREE_BYTES {
            let (flags, depth, root) = (u16_at(record, 4), u16_at(record, 6), u64_at(record, 40));
            let pages = [8, 16, 24].iter().fold(0u64, |n, &at| n.wrapping_add(u64_at(record, at)));
            if depth <= DEPTH_MAX && (depth == 0) == (root == u64::MAX) {
                return Ok(Tree { flags, depth, pages, entries: u64_at(record, 32), root });
            }
        }
        Err(Error::Damage("the record of the tree is malformed".into()))
    }
}

/// Bytes that were read from the file: one page, or the head and the bytes of a large value.
pub type Block = Arc<Vec<u8>>;

/// A part of a block.
pub struct Piece(pub Block, pub Range<usize>);

impl Piece {
    pub fn bytes(&self) -> &[u8] {
        &self.0[self.1.clone()]
    }
}

/// A value that has pages of its own.
#[derive(Clone, Copy)]
pub struct Large {
    pub first: u64,
    pub bytes: usize,
}

pub enum Value {
    Inline(Range<usize>),
    Large(Large),
}

/// A branch or a leaf. Its accessors are only for a page that has passed `check`.
pub struct Page {
    pub block: Block,
    pub layout: Layout,
}

impl Page {
    /// Check that the page is of the expected kind, and that all its nodes lie inside it.
    pub fn check(&self, number: u64, is_leaf: bool) -> Result<()> {
        let (layout, size) = (self.layout, self.block.len());
        layout.check_head(&self.block, number, if is_leaf { LEAF } else { BRANCH })?;
        let lower = layout.origin() + u16_at(&self.block, layout.head_bytes - 4) as usize;
        let upper = layout.origin() + u16_at(&self.block, layout.head_bytes - 2) as usize;
        let fits = |index| {
            let at = self.node(index);
            at >= upper
                && at + NODE_HEAD_BYTES <= size
                && self.key_range(index).end <= size
                && (!is_leaf || self.value_fits(index))
        };
        if lower < layout.head_bytes + 2 || lower > upper || upper > size {
            return damage(number, "has a malformed head");
        }
        if !(0..self.len()).all(fits) {
            return damage(number, "has a malformed row");
        }
        Ok(())
    }

    /// Whether LMDB can change this leaf: its rows fill their space exactly, and either all or
    /// none are records of trees. Reads depend on neither, so they would not notice such damage.
    pub fn is_writable(&self, holds_trees: bool) -> bool {
        let mut used = 0;
        for index in 0..self.len() {
            let at = self.node(index);
            if (u16_at(&self.block, at + 4) == NODE_IS_TREE) != holds_trees {
                return false;
            }
            let end = match self.value(index) {
                Value::Inline(range) => range.end,
                Value::Large(_) => self.value_start(index) + size_of::<u64>(),
            };
            used += (end - at).next_multiple_of(2);
        }
        let upper = self.layout.origin() + u16_at(&self.block, self.layout.head_bytes - 2) as usize;
        // LMDB 1.0 stores more than the page number of a large value.
        upper + used == self.block.len() || self.layout.is_1_0() && upper + used < self.block.len()
    }

    fn value_fits(&self, index: usize) -> bool {
        let at = self.node(index);
        let bytes = match u16_at(&self.block, at + 4) {
            0 | NODE_IS_TREE => u32_at(&self.block, at) as usize,
            NODE_IS_LARGE => size_of::<u64>(),
            _ => return false,
        };
        self.value_start(index) + bytes <= self.block.len()
    }

    pub fn len(&self) -> usize {
        let lower = self.layout.origin() + u16_at(&self.block, self.layout.head_bytes - 4) as usize;
        (lower - self.layout.head_bytes) / 2
    }

    fn node(&self, index: usize) -> usize {
        self.layout.origin() + u16_at(&self.block, self.layout.head_bytes + 2 * index) as usize
    }

    pub fn key_range(&self, index: usize) -> Range<usize> {
        let start = self.node(index) + NODE_HEAD_BYTES;
        start..start + u16_at(&self.block, start - 2) as usize
    }

    pub fn key(&self, index: usize) -> &[u8] {
        &self.block[self.key_range(index)]
    }

    pub fn child(&self, index: usize) -> u64 {
        let at = self.node(index);
        u64::from(u32_at(&self.block, at)) | u64::from(u16_at(&self.block, at + 4)) << 32
    }

    fn value_start(&self, index: usize) -> usize {
        let key = self.key_range(index);
        key.end + usize::from(self.layout.is_1_0()) * (key.len() % 2)
    }

    pub fn value(&self, index: usize) -> Value {
        let (at, start) = (self.node(index), self.value_start(index));
        let bytes = u32_at(&self.block, at) as usize;
        if u16_at(&self.block, at + 4) == NODE_IS_LARGE {
            Value::Large(Large { first: u64_at(&self.block, start), bytes })
        } else {
            Value::Inline(start..start + bytes)
        }
    }

    /// Return the first index from `low` on whose key is not `is_before`.
    fn search(&self, mut low: usize, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let mut high = self.len();
        while low < high {
            let middle = (low + high) / 2;
            if is_before(self.key(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// Return the index of the branch's child that covers `key`. The first child has no key.
    pub fn child_for(&self, key: &[u8]) -> usize {
        self.search(1, |found| found <= key) - 1
    }

    /// Return the index of the leaf's first row at or after `key`.
    pub fn row_from(&self, key: &[u8]) -> usize {
        self.search(0, |found| found < key)
    }

    /// Return the index of the leaf's row with this key.
    pub fn row_of(&self, key: &[u8]) -> Option<usize> {
        Some(self.row_from(key)).filter(|&index| index < self.len() && self.key(index) == key)
    }
}
