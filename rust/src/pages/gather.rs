//! Puts many values of a tree into one message, each after a tag and its length.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::pages::format::{Error, Page, Piece, Result};
use crate::pages::rows::Rows;
use crate::wire::queue;

/// Values of at least this size stay in the block that they were read into.
const UNCOPIED_BYTES_MIN: usize = 2_048;
/// Smaller values are copied into buffers of about this size, which the allocator reuses.
const BUFFER_BYTES: usize = 32 << 10;
/// After this many slow rows, the rest is prefetched. For cached rows that would only cost time.
const SLOW_ROWS: usize = 4;
/// A row takes a few microseconds unless it comes from the disk.
const SLOW_ROW: Duration = Duration::from_micros(40);

/// The bytes before the first value, before each value's length, and after the last value.
pub struct Frame<'a> {
    pub head: &'a [u8],
    pub tag: &'a [u8],
    pub tail: &'a [u8],
}

/// A row's key, or its value if the caller has that.
pub enum Wanted<'a> {
    Key(&'a [u8]),
    Value(&'a [u8]),
}

impl<'a> Wanted<'a> {
    fn key(&self) -> Option<&'a [u8]> {
        if let Wanted::Key(key) = self { Some(key) } else { None }
    }
}

/// Return the message, or None as soon as its values exceed `bytes_max`.
pub fn gather(
    rows: &Rows,
    wanted: Vec<Wanted>,
    frame: &Frame,
    mut bytes_max: usize,
) -> Result<Option<Vec<queue::Piece>>> {
    let mut message = Message::default();
    message.copy(frame.head);
    let (mut leaf, mut slow_rows, mut began) = (None, 0, Instant::now());
    for (at, row) in wanted.iter().enumerate() {
        let before = std::mem::replace(&mut began, Instant::now());
        if began - before >= SLOW_ROW {
            slow_rows += 1;
            if slow_rows == SLOW_ROWS {
                let keys: Vec<_> = wanted[at..].iter().filter_map(Wanted::key).collect();
                rows.prefetch(&keys, bytes_max)?;
            }
        }
        let stored;
        let (value, piece) = match *row {
            Wanted::Value(value) => (value, None),
            Wanted::Key(key) => {
                stored = find(rows, key, &mut leaf)?;
                (stored.bytes(), Some(&stored))
            }
        };
        let Some(left) = bytes_max.checked_sub(value.len()) else { return Ok(None) };
        bytes_max = left;
        message.begin_value(frame.tag, value.len());
        match piece {
            Some(piece) if value.len() >= UNCOPIED_BYTES_MIN => message.keep(piece),
            _ => message.copy(value),
        }
    }
    message.copy(frame.tail);
    message.end_buffer();
    Ok(Some(message.pieces))
}

/// Return the value of `key`. Rows that were written together share a `leaf`, so try that first.
fn find(rows: &Rows, key: &[u8], leaf: &mut Option<Page>) -> Result<Piece> {
    if !leaf.as_ref().is_some_and(|leaf| leaf.key(0) <= key && key <= leaf.key(leaf.len() - 1)) {
        *leaf = rows.leaf_for(key)?;
    }
    match leaf.as_ref().and_then(|leaf| Some((leaf, leaf.row_of(key)?))) {
        Some((leaf, index)) => rows.value(leaf, index),
        None => Err(Error::NoRow(key.to_vec())),
    }
}

#[derive(Default)]
struct Message {
    pieces: Vec<queue::Piece>,
    buffer: Vec<u8>,
    /// The uncopied values, each with its place in `buffer`.
    kept: Vec<(usize, queue::Piece)>,
}

impl Message {
    /// Append the tag, and the length as a varint.
    fn begin_value(&mut self, tag: &[u8], mut len: usize) {
        self.copy(tag);
        while len >= 0x80 {
            self.buffer.push(len as u8 | 0x80);
            len >>= 7;
        }
        self.buffer.push(len as u8);
    }

    fn copy(&mut self, bytes: &[u8]) {
        if self.buffer.len() >= BUFFER_BYTES {
            self.end_buffer();
        }
        self.buffer.extend_from_slice(bytes);
    }

    fn keep(&mut self, piece: &Piece) {
        let value = queue::Piece::part(Arc::clone(&piece.0), piece.1.clone());
        self.kept.push((self.buffer.len(), value));
    }

    fn end_buffer(&mut self) {
        // A copy has no spare capacity, which the limits on unsent answers would not count.
        let buffer = Arc::new(self.buffer.clone());
        let mut start = 0;
        for (end, value) in self.kept.drain(..) {
            self.pieces.extend([queue::Piece::part(Arc::clone(&buffer), start..end), value]);
            start = end;
        }
        self.pieces.push(queue::Piece::part(buffer, start..self.buffer.len()));
        self.buffer.clear();
    }
}
