//! Notifies Python when the transport has released all data of a call; see `Transport.track`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::runtime::inbox::{Event, Inbox};

/// A client that reads less than this within the timeout has stalled.
const PROGRESS_BYTES_MIN: usize = 64 << 10;

/// Kept with a call's answer. Dropping it posts the object, however the call ends.
pub struct Receipt {
    inbox: Arc<dyn AsRef<Inbox>>,
    object: Option<Py<PyAny>>,
    /// The unsent bytes at the last progress, and its time.
    progress: Option<(usize, Instant)>,
}

impl Receipt {
    pub fn new(inbox: Arc<dyn AsRef<Inbox>>, object: Py<PyAny>) -> Self {
        Receipt { inbox, object: Some(object), progress: None }
    }

    /// Note the unsent bytes, and return whether they have hardly changed for `timeout`.
    pub fn has_stalled(&mut self, unsent: usize, timeout: Duration) -> bool {
        match self.progress {
            Some((before, at)) if unsent > 0 && before.abs_diff(unsent) < PROGRESS_BYTES_MIN => {
                at.elapsed() >= timeout
            }
            _ => {
                self.progress = (unsent > 0).then(|| (unsent, Instant::now()));
                false
            }
        }
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if let Some(object) = self.object.take() {
            (*self.inbox).as_ref().push(Event::Posted(object));
        }
    }
}
