//! The write-ahead log: writing and syncing, checksums, and scanning records.

pub mod crc;
pub mod records;
pub mod writer;
