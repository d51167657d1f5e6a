//! Incoming calls. `listener` accepts a connection, `accepted` detects its protocol, and `http1` or
//! `http2` serves it.

pub mod accepted;
pub mod http1;
pub mod http2;
pub mod listener;
