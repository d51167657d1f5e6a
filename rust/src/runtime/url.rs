//! Addresses to listen on and to connect to.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

/// Where to listen or connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    Tcp { host: String, port: u16 },
    Unix(String),
}

/// A parsed "http(s)://host:port" or "unix(s)://path"; `tls` by the scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub address: Address,
    pub tls: bool,
}

impl Url {
    /// Parse a URL. Without a scheme, the text is "host:port" and TLS is off.
    pub fn parse(text: &str) -> PyResult<Url> {
        let bad = || PyValueError::new_err(format!("not an address: {text:?}"));
        let (scheme, rest) = match text.split_once(':') {
            Some((scheme, rest)) if scheme.starts_with("unix") => {
                (scheme, rest.strip_prefix("//").unwrap_or(rest))
            }
            _ => text.split_once("://").unwrap_or(("http", text)),
        };
        let tls = match scheme {
            "http" | "unix" => false,
            "https" | "unixs" => true,
            _ => return Err(bad()),
        };
        if scheme.starts_with("unix") {
            let path = rest.to_owned();
            return if path.is_empty() {
                Err(bad())
            } else {
                Ok(Url { address: Address::Unix(path), tls })
            };
        }
        let (host, port) = rest.trim_end_matches('/').rsplit_once(':').ok_or_else(bad)?;
        let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        let port = port.parse().map_err(|_| bad())?;
        Ok(Url { address: Address::Tcp { host: host.to_owned(), port }, tls })
    }
}
