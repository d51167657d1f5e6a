//! Checked reads for a pass over a tree. Pages that follow each other in the file share one read,
//! which costs a third of a read for each.

use std::sync::Arc;

use crate::pages::file::{File, Source};
use crate::pages::format::{Block, Large, Page, Piece, Result};

/// The most that is read beyond a block. The allocator reuses buffers of this size.
const AHEAD_BYTES_MAX: usize = 64 << 10;
/// Copying this many unwanted pages takes about as long as another read.
const GAP_PAGES_MAX: u64 = 3;

/// The bytes of the last read. Only the blocks that are taken from them are checked.
#[derive(Default)]
struct Window {
    bytes: Block,
    first: u64,
    /// The page after the last block.
    next: u64,
    /// The size of the last blocks that followed each other. No more than this is read ahead, so
    /// scattered pages cost no more than they would alone.
    streak_bytes: usize,
}

impl Window {
    /// Return a block if the last read has covered it.
    fn find(&self, file: &File, number: u64, bytes: usize) -> Option<Piece> {
        let at = (number.checked_sub(self.first)? as usize).checked_mul(file.layout.page_bytes)?;
        let end = at.checked_add(bytes).filter(|&end| end <= self.bytes.len())?;
        Some(Piece(self.bytes.clone(), at..end))
    }

    fn take(&mut self, reading: Reading, number: u64, bytes: usize) -> Result<Piece> {
        let Reading { file, source, wanted_bytes } = reading;
        let follows = number.wrapping_sub(self.next) <= GAP_PAGES_MAX;
        self.streak_bytes = if follows { self.streak_bytes.saturating_add(bytes) } else { 0 };
        self.next = number.wrapping_add(bytes.div_ceil(file.layout.page_bytes) as u64);
        if let Some(piece) = self.find(file, number, bytes) {
            return Ok(piece);
        }
        let ahead = self.streak_bytes.min(wanted_bytes).min(AHEAD_BYTES_MAX);
        // The end of the file, or a bad sector beyond the block, must not fail the block.
        let read = match file.read(number, bytes + ahead, source) {
            Err(_) if ahead > 0 => file.read(number, bytes, source),
            read => read,
        };
        (self.bytes, self.first) = (Arc::new(read?), number);
        Ok(Piece(self.bytes.clone(), 0..bytes))
    }
}

#[derive(Clone, Copy)]
struct Reading<'a> {
    file: &'a File,
    source: Source,
    wanted_bytes: usize,
}

/// One pass over a tree whose pages stay as they are. It leaves the cache alone.
pub struct Scan<'a> {
    reading: Reading<'a>,
    // Commits move leaves but not large values, so the two are often in different places.
    leaves: Window,
    values: Window,
}

impl<'a> Scan<'a> {
    pub fn new(file: &'a File, source: Source) -> Self {
        let reading = Reading { file, source, wanted_bytes: usize::MAX };
        Scan { reading, leaves: Window::default(), values: Window::default() }
    }

    /// Read no further ahead than this, because the pass ends after about as many bytes.
    pub fn ends_after(&mut self, bytes: usize) {
        self.reading.wanted_bytes = bytes;
    }

    /// Like `File::page`.
    pub fn page(&mut self, number: u64, height: u16) -> Result<Page> {
        let Reading { file, source, .. } = self.reading;
        if height > 0 {
            return file.page(number, height, source);
        }
        let bytes = file.layout.page_bytes;
        let piece = match self.values.find(file, number, bytes) {
            Some(piece) => piece,
            None => self.leaves.take(self.reading, number, bytes)?,
        };
        let page = Page { block: Arc::new(piece.bytes().to_vec()), layout: file.layout };
        file.check(number, &page.block, source, || page.check(number, true))?;
        Ok(page)
    }

    /// Like `File::large`.
    pub fn large(&mut self, large: Large) -> Result<Piece> {
        let Reading { file, source, .. } = self.reading;
        let bytes = file.layout.head_bytes + large.bytes;
        let piece = self.values.take(self.reading, large.first, bytes)?;
        let check_form = || file.layout.pages_of(piece.bytes(), large.first).map(drop);
        file.check(large.first, piece.bytes(), source, check_form)?;
        Ok(piece)
    }
}
