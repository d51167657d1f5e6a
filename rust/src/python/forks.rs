//! Forked processes. A child has its parent's memory but none of its threads, so a transport works
//! only where it was made: elsewhere its locks may be held for ever, and its pipes are the parent's.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use pyo3::prelude::*;
use pyo3::types::PyDict;

/// Incremented in the child after each fork.
static FORKS: AtomicU32 = AtomicU32::new(0);

/// The process in which something was made.
pub struct OwnerProcess(u32);

impl OwnerProcess {
    pub fn current() -> OwnerProcess {
        OwnerProcess(FORKS.load(Relaxed))
    }

    /// Is this a child of that process?
    pub fn is_forked_child(&self) -> bool {
        self.0 != FORKS.load(Relaxed)
    }
}

#[pyfunction]
fn forked() {
    FORKS.fetch_add(1, Relaxed);
}

/// Register a fork handler with Python.
pub fn watch(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let hooks = PyDict::new(module.py());
    hooks.set_item("after_in_child", wrap_pyfunction!(forked, module)?)?;
    module.py().import("os")?.call_method("register_at_fork", (), Some(&hooks))?;
    Ok(())
}
