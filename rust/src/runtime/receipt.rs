//! Notifies Python when the transport has released all data of a call; see `Transport.track`.

use std::sync::Arc;

use pyo3::prelude::*;

use crate::runtime::inbox::{Event, Inbox};

/// Kept with a call's answer. Dropping it posts the object, however the call ends.
pub struct Receipt {
    inbox: Arc<Inbox>,
    object: Option<Py<PyAny>>,
}

impl Receipt {
    pub fn new(inbox: Arc<Inbox>, object: Py<PyAny>) -> Self {
        Receipt { inbox, object: Some(object) }
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        if let Some(object) = self.object.take() {
            self.inbox.push(Event::Posted(object));
        }
    }
}
