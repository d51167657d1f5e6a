//! CRC-32C for the log's records.

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::PyBytes;

use crate::log::records::walk;

/// CRC-32C (Castagnoli) of `data`, continuing from the value `crc`.
#[pyfunction]
#[pyo3(signature = (data, crc = 0, /))]
pub fn crc32c(data: &[u8], crc: u32) -> u32 {
    ::crc32c::crc32c_append(crc, data)
}

/// Return the running checksum after each part.
#[pyfunction]
#[pyo3(signature = (parts, crc, /))]
pub fn crc32c_chain(parts: Vec<PyBackedBytes>, crc: u32) -> Vec<u32> {
    let mut running = crc;
    let step = |part: &PyBackedBytes| {
        running = ::crc32c::crc32c_append(running, part);
        running
    };
    parts.iter().map(step).collect()
}

type Records<'py> = (Bound<'py, PyBytes>, Bound<'py, PyBytes>, usize, u32);

/// Scan complete records from `at`. Returns the offsets of entries and of others as u64 arrays.
#[pyfunction]
#[pyo3(signature = (image, at, crc, /))]
pub fn log_records<'py>(py: Python<'py>, image: &[u8], at: usize, crc: u32) -> Records<'py> {
    let found = walk(image, at, crc);
    let packed = |offsets: Vec<u64>| {
        let bytes: Vec<u8> = offsets.into_iter().flat_map(u64::to_ne_bytes).collect();
        PyBytes::new(py, &bytes)
    };
    (packed(found.entries), packed(found.others), found.at, found.crc)
}
