//! Finds rows in a tree. Every page on the way is checked, so an absent row is really absent.

use crate::pages::file::{File, Source};
use crate::pages::format::{Page, Piece, Result, Tree, Value};

/// Receives a leaf and a row's index in it, and returns whether to go on.
type Visit<'a> = dyn FnMut(&Page, usize) -> Result<bool> + 'a;

pub struct Rows<'a> {
    pub file: &'a File,
    pub tree: Tree,
    pub source: Source,
}

impl Rows<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<Piece>> {
        let Some(leaf) = self.leaf_for(key)? else { return Ok(None) };
        leaf.row_of(key).map(|index| self.value(&leaf, index)).transpose()
    }

    /// Return the leaf that covers `key`, unless the tree is empty.
    pub fn leaf_for(&self, key: &[u8]) -> Result<Option<Page>> {
        self.descend(|branch| branch.child_for(key))
    }

    pub fn last(&self) -> Result<Option<(Piece, Piece)>> {
        let leaf = self.descend(|branch| branch.len() - 1)?;
        leaf.map(|leaf| self.row(&leaf, leaf.len() - 1)).transpose()
    }

    /// Return what `take` makes of the first `limit` rows in [start, end).
    pub fn range<T>(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
        mut take: impl FnMut(&Page, usize) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut found = Vec::new();
        if self.tree.depth > 0 && limit > 0 {
            self.scan(self.tree.root, self.tree.depth - 1, start, &mut |leaf, index| {
                if end.is_some_and(|end| leaf.key(index) >= end) {
                    return Ok(false);
                }
                found.push(take(leaf, index)?);
                Ok(found.len() < limit)
            })?;
        }
        Ok(found)
    }

    pub fn row(&self, leaf: &Page, index: usize) -> Result<(Piece, Piece)> {
        Ok((key(leaf, index), self.value(leaf, index)?))
    }

    pub fn value(&self, leaf: &Page, index: usize) -> Result<Piece> {
        match leaf.value(index) {
            Value::Inline(range) => Ok(Piece(leaf.block.clone(), range)),
            Value::Large(large) => {
                let start = self.file.layout.head_bytes;
                Ok(Piece(self.file.large(large, self.source)?, start..start + large.bytes))
            }
        }
    }

    /// Have the disk read the leaves of these keys at once, and then their large values.
    pub fn prefetch(&self, keys: &[&[u8]], mut bytes_max: usize) -> Result<()> {
        let (file, mut leaves) = (self.file, Vec::new());
        for &key in keys {
            leaves.extend(self.leaf_number(|branch| branch.child_for(key))?.map(|n| (n, key)));
        }
        leaves.sort_unstable();
        let by_leaf = || leaves.chunk_by(|one, other| one.0 == other.0);
        by_leaf().for_each(|rows| file.prefetch(rows[0].0, file.layout.page_bytes));
        for rows in by_leaf() {
            let leaf = file.page(rows[0].0, 0, self.source)?;
            for index in rows.iter().filter_map(|(_, key)| leaf.row_of(key)) {
                if let Value::Large(large) = leaf.value(index) {
                    let Some(left) = bytes_max.checked_sub(large.bytes) else { return Ok(()) };
                    bytes_max = left;
                    file.prefetch(large.first, file.layout.head_bytes + large.bytes);
                }
            }
        }
        Ok(())
    }

    fn descend(&self, choose: impl Fn(&Page) -> usize) -> Result<Option<Page>> {
        self.leaf_number(choose)?.map(|number| self.file.page(number, 0, self.source)).transpose()
    }

    fn leaf_number(&self, choose: impl Fn(&Page) -> usize) -> Result<Option<u64>> {
        if self.tree.depth == 0 {
            return Ok(None);
        }
        let mut number = self.tree.root;
        for height in (1..self.tree.depth).rev() {
            let branch = self.file.page(number, height, self.source)?;
            number = branch.child(choose(&branch));
        }
        Ok(Some(number))
    }

    fn scan(&self, number: u64, height: u16, start: &[u8], visit: &mut Visit) -> Result<bool> {
        let page = self.file.page(number, height, self.source)?;
        let first = if height == 0 { page.row_from(start) } else { page.child_for(start) };
        for index in first..page.len() {
            let goes_on = match height {
                0 => visit(&page, index)?,
                _ => self.scan(page.child(index), height - 1, start, visit)?,
            };
            if !goes_on {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

pub fn key(leaf: &Page, index: usize) -> Piece {
    Piece(leaf.block.clone(), leaf.key_range(index))
}
