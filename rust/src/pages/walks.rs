//! Computes and checks the checksums of whole trees, and of the pages that a commit has changed.
//!
//! A *fingerprint* stands for a set of pages: it is the sum of a hash of their numbers. The
//! fingerprints of all trees and of the free pages must add up to that of the whole file.

use std::cmp::Ordering;
use std::num::Wrapping;

use crc32fast::Hasher;

use crate::pages::file::{File, Source, checksum};
use crate::pages::format::{Error, Large, Page, Result, Tree, Value, damage, u64_at};
use crate::pages::scan::Scan;

/// The flags of a tree that change the order or the form of its rows.
const ORDER_FLAGS: u16 = 0x7e;
const INTEGER_KEYS: u16 = 0x08;

pub fn fingerprint(first: u64, pages: u64) -> Wrapping<u64> {
    let hash = |number: u64| {
        let mixed = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mixed = (mixed ^ mixed >> 31).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        Wrapping(mixed ^ mixed >> 29)
    };
    (first..first.saturating_add(pages)).map(hash).sum()
}

/// One pass over a tree, in key order.
pub struct Walk<'a> {
    file: &'a File,
    scan: Scan<'a>,
    tree: Tree,
    source: Source,
    is_free_list: bool,
    is_catalog: bool,
    bytes_max: u64,
    sums: Vec<(u64, u32)>,
    entries: u64,
    pub pages: u64,
    pub fingerprint: Wrapping<u64>,
    /// A checksum of the keys and values, wherever they are stored.
    pub digest: Hasher,
    /// The key to continue at, if the walk has stopped early.
    pub rest: Option<Vec<u8>>,
}

/// The keys that a page may hold, according to the branches above it: [low, high).
type Bounds<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

impl<'a> Walk<'a> {
    fn new(file: &'a File, tree: Tree, source: Source) -> Self {
        Walk {
            file,
            scan: Scan::new(file, source),
            tree,
            source,
            is_free_list: false,
            is_catalog: false,
            bytes_max: u64::MAX,
            sums: Vec::new(),
            entries: 0,
            pages: 0,
            fingerprint: Wrapping(0),
            digest: Hasher::new(),
            rest: None,
        }
    }

    /// Check the pages from the key `start` on against their checksums, for about `bytes_max`.
    pub fn check(
        file: &'a File,
        tree: Tree,
        source: Source,
        start: &[u8],
        bytes_max: u64,
    ) -> Result<Self> {
        Walk { bytes_max, ..Walk::new(file, tree, source) }.run(start)
    }

    /// Check the structure of a tree that has no checksums, and compute them.
    ///
    /// The fingerprint of the free list includes the pages that it lists.
    pub fn adopt(file: &'a File, tree: Tree, is_free_list: bool, is_catalog: bool) -> Result<Self> {
        let unchecked = Walk::new(file, tree, Source::Unchecked);
        let walk = Walk { is_free_list, is_catalog, ..unchecked }.run(b"")?;
        let flags = if is_free_list { INTEGER_KEYS } else { 0 };
        let found = (walk.pages, walk.entries, flags);
        if found != (tree.pages, tree.entries, tree.flags & ORDER_FLAGS) {
            return Err(Error::Damage("the tree does not match its record".into()));
        }
        file.set_sums(&walk.sums);
        Ok(walk)
    }

    fn run(mut self, start: &[u8]) -> Result<Self> {
        if self.tree.depth > 0 {
            self.visit(self.tree.root, self.tree.depth - 1, start, (None, None))?;
        }
        Ok(self)
    }

    fn visit(&mut self, number: u64, height: u16, start: &[u8], bounds: Bounds) -> Result<()> {
        let page = self.scan.page(number, height)?;
        self.count(number, 1, &page.block);
        if self.source == Source::Unchecked && !self.is_in_order(&page, height, bounds) {
            return damage(number, "has keys that are out of order");
        }
        if self.source == Source::Unchecked && height == 0 && !page.is_writable(self.is_catalog) {
            return damage(number, "has a malformed row");
        }
        let first = match height {
            _ if start.is_empty() => 0,
            0 => page.row_from(start),
            _ => page.child_for(start),
        };
        for index in first..page.len() {
            if height == 0 {
                self.row(number, &page, index)?;
            } else {
                let low = if index == 0 { bounds.0 } else { Some(page.key(index)) };
                let high =
                    if index + 1 == page.len() { bounds.1 } else { Some(page.key(index + 1)) };
                self.visit(page.child(index), height - 1, start, (low, high))?;
            }
            if self.rest.is_some() {
                break;
            }
        }
        Ok(())
    }

    fn row(&mut self, number: u64, leaf: &Page, index: usize) -> Result<()> {
        let (layout, key) = (self.file.layout, leaf.key(index));
        if self.entries > 0 && self.pages * layout.page_bytes as u64 >= self.bytes_max {
            self.rest = Some(key.to_vec());
            return Ok(());
        }
        let piece;
        let value = match leaf.value(index) {
            Value::Inline(range) => &leaf.block[range],
            Value::Large(large) => {
                piece = self.scan.large(large)?;
                let block = piece.bytes();
                self.count(large.first, layout.pages_of(block, large.first)?, block);
                &block[layout.head_bytes..]
            }
        };
        self.entries += 1;
        self.digest.update(key);
        self.digest.update(value);
        if self.is_free_list {
            // A count, then that many page numbers, then perhaps unused space.
            let listed = if value.len() < 8 { u64::MAX } else { u64_at(value, 0) };
            if key.len() != 8 || listed >= value.len() as u64 / 8 {
                return damage(number, "has a malformed row");
            }
            let numbers = (1..=listed as usize).map(|place| u64_at(value, 8 * place));
            self.fingerprint += numbers.map(|free| fingerprint(free, 1)).sum::<Wrapping<u64>>();
        }
        Ok(())
    }

    fn count(&mut self, first: u64, pages: u64, bytes: &[u8]) {
        self.pages += pages;
        self.fingerprint += fingerprint(first, pages);
        if self.source == Source::Unchecked {
            self.sums.push((first, checksum(bytes)));
        }
    }

    fn is_in_order(&self, page: &Page, height: u16, (low, high): Bounds) -> bool {
        let order = |a: &[u8], b: &[u8]| -> Ordering {
            let are_numbers = self.is_free_list && a.len() == 8 && b.len() == 8;
            if are_numbers { u64_at(a, 0).cmp(&u64_at(b, 0)) } else { a.cmp(b) }
        };
        let keys = || (usize::from(height > 0)..page.len()).map(|index| page.key(index));
        low.zip(keys().next()).is_none_or(|(low, first)| order(low, first).is_le())
            && keys().chain(high).is_sorted_by(|a, b| order(a, b).is_lt())
    }
}

/// Compute the checksums of the pages that a commit has added to a tree, and check the pages that
/// they replace, because LMDB has copied from those. Returns the change of the fingerprint.
///
/// A commit never changes a page in place, so a page that both trees share is skipped with
/// everything below it. No checksum is recorded if any replaced page is damaged.
pub fn follow(file: &File, old: Tree, new: Tree) -> Result<Wrapping<u64>> {
    let (mut before, mut after) = (Side::new(Source::File), Side::new(Source::Unchecked));
    for height in (0..old.depth.max(new.depth)).rev() {
        for (side, tree) in [(&mut before, old), (&mut after, new)] {
            if height + 1 == tree.depth {
                side.pages.push(tree.root);
            }
        }
        drop_shared(&mut before.pages, &mut after.pages, |&number| number);
        before.descend(file, height)?;
        after.descend(file, height)?;
    }
    drop_shared(&mut before.large, &mut after.large, |large| large.first);
    before.read_large(file)?;
    after.read_large(file)?;
    file.set_sums(&after.sums);
    Ok(after.fingerprint - before.fingerprint)
}

/// The pages of one level that may be in only one of two versions of a tree.
struct Side {
    source: Source,
    pages: Vec<u64>,
    large: Vec<Large>,
    sums: Vec<(u64, u32)>,
    fingerprint: Wrapping<u64>,
}

impl Side {
    fn new(source: Source) -> Self {
        Side { source, pages: vec![], large: vec![], sums: vec![], fingerprint: Wrapping(0) }
    }

    /// Read the pages, and replace them with those that they point to.
    fn descend(&mut self, file: &File, height: u16) -> Result<()> {
        let mut scan = Scan::new(file, self.source);
        for number in std::mem::take(&mut self.pages) {
            let page = scan.page(number, height)?;
            self.count(number, 1, &page.block);
            for index in 0..page.len() {
                if height > 0 {
                    self.pages.push(page.child(index));
                } else if let Value::Large(large) = page.value(index) {
                    self.large.push(large);
                }
            }
        }
        Ok(())
    }

    fn read_large(&mut self, file: &File) -> Result<()> {
        let mut scan = Scan::new(file, self.source);
        for large in std::mem::take(&mut self.large) {
            let piece = scan.large(large)?;
            let block = piece.bytes();
            self.count(large.first, file.layout.pages_of(block, large.first)?, block);
        }
        Ok(())
    }

    fn count(&mut self, first: u64, pages: u64, bytes: &[u8]) {
        self.fingerprint += fingerprint(first, pages);
        if self.source == Source::Unchecked {
            self.sums.push((first, checksum(bytes)));
        }
    }
}

/// Sort both lists, and remove what they have in common.
fn drop_shared<T>(one: &mut Vec<T>, other: &mut Vec<T>, number: impl Fn(&T) -> u64) {
    one.sort_unstable_by_key(&number);
    other.sort_unstable_by_key(&number);
    let [ones, others] = [&*one, &*other].map(|list| list.iter().map(&number).collect::<Vec<_>>());
    for (list, numbers) in [(one, others), (other, ones)] {
        let mut at = 0;
        list.retain(|item| {
            while numbers.get(at).is_some_and(|&found| found < number(item)) {
                at += 1;
            }
            numbers.get(at) != Some(&number(item))
        });
    }
}
