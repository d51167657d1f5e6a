//! Large output buffers that the connections of a thread share. An idle connection holds none, and
//! a busy one does not grow a fresh buffer for every batch.

use std::cell::RefCell;

/// A connection keeps a buffer up to this size for itself.
const PRIVATE_BYTES_MAX: usize = 32 << 10;
const POOLED_BYTES_MAX: usize = 1 << 20;
const POOLED_MAX: usize = 8;

thread_local! {
    static POOL: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Give `buffer` pooled memory if it has none.
pub fn acquire(buffer: &mut Vec<u8>) {
    if buffer.capacity() == 0 {
        *buffer = POOL.with_borrow_mut(Vec::pop).unwrap_or_default();
    }
}

/// Empty `buffer`, and move its memory to the pool if it is large.
pub fn release(buffer: &mut Vec<u8>) {
    buffer.clear();
    if buffer.capacity() > PRIVATE_BYTES_MAX {
        let buffer = std::mem::take(buffer);
        POOL.with_borrow_mut(|pool| {
            if pool.len() < POOLED_MAX && buffer.capacity() <= POOLED_BYTES_MAX {
                pool.push(buffer);
            }
        });
    }
}
