//! Helpers at the Python boundary: exceptions, batches of tuples, forks and protobuf records.

pub mod batches;
pub mod errors;
pub mod forks;
pub mod records;
