//! The other end of a connection, as Python sees it.

use std::sync::OnceLock;

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyBytes;

use crate::runtime::sightings::Sighting;
use crate::x509::{Certificate, Names};

/// A connection's `Peer`, and its Python object once an event has needed it.
pub struct PeerInfo {
    pub peer: Peer,
    pub sighting: Option<Sighting>,
    object: PyOnceLock<Py<Peer>>,
}

impl PeerInfo {
    pub fn new(address: String) -> Self {
        let peer = Peer { address, ..Peer::default() };
        PeerInfo { peer, sighting: None, object: PyOnceLock::new() }
    }

    /// The object holds a copy: a reference to `self` would be a cycle that Python cannot collect.
    pub fn object<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, Peer>> {
        let new = || Py::new(py, self.peer.clone());
        Ok(self.object.get_or_try_init(py, new)?.bind(py).clone())
    }
}

#[pyclass(frozen, module = "corum._transport")]
#[derive(Clone, Default)]
pub struct Peer {
    pub address: String,
    pub tls: bool,
    pub server_name: Option<String>,
    pub certificate: Option<Vec<u8>>,
    names: OnceLock<Names>,
}

impl Peer {
    fn names(&self) -> &Names {
        self.names.get_or_init(|| {
            let certificate = self.certificate.as_deref().and_then(Certificate::read);
            certificate.map(|certificate| certificate.names).unwrap_or_default()
        })
    }
}

#[pymethods]
impl Peer {
    #[getter]
    fn address(&self) -> &str {
        &self.address
    }

    #[getter]
    fn tls(&self) -> bool {
        self.tls
    }

    #[getter]
    fn server_name(&self) -> Option<&str> {
        self.server_name.as_deref()
    }

    #[getter]
    fn common_name(&self) -> Option<&str> {
        self.certificate.as_ref().map(|_| self.names().common_name.as_str())
    }

    #[getter]
    fn dns_names(&self) -> Vec<String> {
        self.names().dns.clone()
    }

    #[getter]
    fn ip_addresses(&self) -> Vec<String> {
        self.names().ips.iter().map(ToString::to_string).collect()
    }

    #[getter]
    fn certificate<'py>(&self, py: Python<'py>) -> Option<Bound<'py, PyBytes>> {
        self.certificate.as_deref().map(|der| PyBytes::new(py, der))
    }

    fn __repr__(&self) -> String {
        format!("Peer({:?})", self.address)
    }
}
