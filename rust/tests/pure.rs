//! Runs the unit tests of the modules that need neither Python nor a socket.
#![allow(dead_code, unused_imports)]

#[path = "../src/wire/mod.rs"]
mod wire;

#[path = "../src/x509/mod.rs"]
mod x509;

#[path = "../src/log/records.rs"]
mod log_records;

#[path = "../src/pages/cache.rs"]
mod cache;

#[path = "../src/runtime/rate.rs"]
mod rate;

#[path = "../src/system/mod.rs"]
mod system;

#[path = "../src/client/proxy.rs"]
mod proxy;
