//! The one way to lock a mutex.

use std::sync::{Mutex, MutexGuard};

/// Lock `mutex`, ignoring poisoning: it guards plain data.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
