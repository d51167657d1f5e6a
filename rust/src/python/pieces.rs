//! A message that Python passes on without touching its bytes.

use std::sync::Mutex;

use pyo3::prelude::*;

use crate::wire::queue::Piece;

#[pyclass(frozen, module = "corum._transport")]
pub struct Pieces {
    pieces: Mutex<Vec<Piece>>,
    len: usize,
}

impl Pieces {
    pub fn new(pieces: Vec<Piece>) -> Pieces {
        let len = pieces.iter().map(Piece::size).sum();
        Pieces { pieces: Mutex::new(pieces), len }
    }

    /// Move the bytes out, to send them.
    pub fn take(&self) -> Vec<Piece> {
        std::mem::take(&mut self.pieces.lock().unwrap())
    }
}

#[pymethods]
impl Pieces {
    fn __len__(&self) -> usize {
        self.len
    }

    fn __bytes__(&self) -> Vec<u8> {
        let pieces = self.pieces.lock().unwrap();
        pieces.iter().map(Piece::bytes).collect::<Vec<_>>().concat()
    }
}
