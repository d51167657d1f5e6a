//! Reads consecutive rows for a long job, and leaves their bytes where they were read.

use crate::pages::file::{File, Source};
use crate::pages::format::{Piece, Result, Tree, Value};
use crate::pages::rows::key;
use crate::pages::scan::Scan;

/// The rows in [start, end), up to the one that reaches `rows_max` rows or `bytes_max` of values.
pub struct Span<'a> {
    pub start: &'a [u8],
    pub end: Option<&'a [u8]>,
    pub rows_max: usize,
    pub bytes_max: usize,
}

#[derive(Default)]
pub struct Chunk {
    pub rows: Vec<(Piece, Piece)>,
    /// Whether a limit has ended the chunk, so that more rows may follow.
    pub is_full: bool,
    bytes: usize,
}

impl Chunk {
    pub fn read(file: &File, tree: Tree, span: &Span) -> Result<Chunk> {
        let mut chunk = Chunk::default();
        if tree.depth > 0 {
            chunk.add(&mut Scan::new(file, Source::File), tree.root, tree.depth - 1, span)?;
        }
        Ok(chunk)
    }

    /// Add the rows below a page, and return whether to go on.
    fn add(&mut self, scan: &mut Scan, number: u64, height: u16, span: &Span) -> Result<bool> {
        let page = scan.page(number, height)?;
        if height > 0 {
            for index in page.child_for(span.start)..page.len() {
                if !self.add(scan, page.child(index), height - 1, span)? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        for index in page.row_from(span.start)..page.len() {
            if span.end.is_some_and(|end| page.key(index) >= end) {
                return Ok(false);
            }
            let value = match page.value(index) {
                Value::Inline(range) => Piece(page.block.clone(), range),
                Value::Large(large) => {
                    let Piece(block, range) = scan.large(large)?;
                    Piece(block, range.end - large.bytes..range.end)
                }
            };
            self.bytes += value.1.len();
            self.rows.push((key(&page, index), value));
            self.is_full = self.rows.len() >= span.rows_max || self.bytes >= span.bytes_max;
            if self.is_full {
                return Ok(false);
            }
            scan.ends_after(span.bytes_max - self.bytes);
        }
        Ok(true)
    }
}
