//! Counters that any thread may add to.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

macro_rules! stats {
    ($($name:ident),+ $(,)?) => {
        /// Counters since the start.
        #[derive(Default)]
        pub struct Stats { $(pub $name: AtomicU64),+ }

        impl Stats {
            pub fn all(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Relaxed))),+]
            }
        }
    };
}

stats!(
    grpc_received_bytes,
    grpc_sent_bytes,
    http_received_bytes,
    http_sent_bytes,
    accepted,
    accept_errors,
    accept_waits,
    tls_errors,
    protocol_errors,
    keepalive_goaways,
    stale_replies,
    calls_started,
    calls_refused,
    connections,
    calls,
    partial_bytes,
);

pub fn count(counter: &AtomicU64, by: u64) {
    counter.fetch_add(by, Relaxed);
}
