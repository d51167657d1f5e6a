//! CRC-32C and the frames of the log's records, for Python.

use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::log::records::{Frame, walk};

/// CRC-32C (Castagnoli) of `data`, continuing from the value `crc`.
#[pyfunction]
#[pyo3(signature = (data, crc = 0, /))]
pub fn crc32c(data: &[u8], crc: u32) -> u32 {
    ::crc32c::crc32c_append(crc, data)
}

type Record<'py> = (u8, Bound<'py, PyBytes>, Bound<'py, PyBytes>);

/// Frame records, each a kind and its data in two parts. Returns the bytes and the new checksum.
#[pyfunction]
#[pyo3(signature = (records, crc, /))]
pub fn log_frames<'py>(
    py: Python<'py>,
    records: Vec<Record<'py>>,
    mut crc: u32,
) -> PyResult<(Bound<'py, PyBytes>, u32)> {
    let (mut frames, mut size) = (Vec::with_capacity(records.len()), 0);
    for (kind, first, second) in &records {
        let parts = [first.as_bytes(), second.as_bytes()];
        let frame = Frame::new(*kind, parts, crc);
        crc = frame.crc;
        size += frame.head().len() + parts[0].len() + parts[1].len() + frame.padding;
        frames.push((frame, parts));
    }
    let bytes = PyBytes::new_with(py, size, |zeros| {
        let mut at = 0;
        for (frame, [first, second]) in &frames {
            for part in [frame.head(), first, second] {
                zeros[at..at + part.len()].copy_from_slice(part);
                at += part.len();
            }
            at += frame.padding;
        }
        Ok(())
    })?;
    Ok((bytes, crc))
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
