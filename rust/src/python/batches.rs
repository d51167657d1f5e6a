//! Reads the batches of tuples that Python hands over.

use pyo3::prelude::*;
use pyo3::types::{PyList, PySequence, PyTuple};

/// Visit each item of a batch. Lists are read without a Python call per item.
pub fn each(
    batch: &Bound<'_, PyAny>,
    mut act: impl FnMut(&Bound<'_, PyTuple>) -> PyResult<()>,
) -> PyResult<()> {
    if let Ok(list) = batch.cast::<PyList>() {
        for item in list {
            act(item.cast::<PyTuple>()?)?;
        }
        return Ok(());
    }
    for item in batch.cast::<PySequence>()?.try_iter()? {
        act(item?.cast::<PyTuple>()?)?;
    }
    Ok(())
}
