//! Files with certificates, keys and revocation lists. An error names its file.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::x509::chain::Roots;
use crate::x509::{Certificate, revocation};

const UNREADABLE: &str = "a certificate in this file cannot be read";

fn read(file: &str) -> io::Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| bad_file(file, &error))
}

fn bad_file(file: &str, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{file}: {error}"))
}

pub fn certificates(file: &str) -> io::Result<Vec<CertificateDer<'static>>> {
    let pem = read(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let found = found.map_err(|error| bad_file(file, &error))?;
    if found.is_empty() {
        return Err(bad_file(file, &"no certificate in this file"));
    }
    Ok(found)
}

/// Revoked serial numbers, regardless of their issuer (as in etcd).
#[derive(Debug, Default)]
pub struct Revoked(HashSet<Vec<u8>>);

impl Revoked {
    /// The lists of a PEM file, or the one of a DER file, which is etcd's form.
    pub fn load(file: &str) -> io::Result<Revoked> {
        let data = read(file)?;
        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(&data).collect();
        let mut lists = lists.map_err(|error| bad_file(file, &error))?;
        if lists.is_empty() {
            lists.push(data.into());
        }
        let mut revoked = HashSet::new();
        for list in lists {
            revocation::read(&list, &mut revoked)
                .ok_or_else(|| bad_file(file, &"no revocation list in this file"))?;
        }
        Ok(Revoked(revoked))
    }

    pub fn contains(&self, serial: &[u8]) -> bool {
        self.0.contains(serial)
    }
}

pub fn private_key(file: &str) -> io::Result<PrivateKeyDer<'static>> {
    PrivateKeyDer::from_pem_slice(&read(file)?).map_err(|error| bad_file(file, &error))
}

/// A chain with the key of its first certificate. rustls would do it, but reads version 3 only.
pub fn certified(
    cert: &str,
    key: &str,
    provider: &CryptoProvider,
) -> io::Result<Arc<CertifiedKey>> {
    let chain = certificates(cert)?;
    let own = Certificate::read(&chain[0]).ok_or_else(|| bad_file(cert, &UNREADABLE))?;
    let secret = provider.key_provider.load_private_key(private_key(key)?);
    let secret = secret.map_err(|error| bad_file(key, &error))?;
    if secret.public_key().is_some_and(|public| *public != *own.key_info) {
        return Err(bad_file(key, &format!("this is not the key of the certificate in {cert}")));
    }
    Ok(Arc::new(CertifiedKey::new(chain, secret)))
}

/// The certificates of a file, which are trusted.
pub fn roots(file: &str) -> io::Result<Roots> {
    let mut roots = Roots::default();
    for certificate in certificates(file)? {
        if !roots.add(certificate) {
            return Err(bad_file(file, &UNREADABLE));
        }
    }
    Ok(roots)
}

/// The system's certificate authorities; unreadable ones are left out.
pub fn system_roots() -> Roots {
    const PLACES: [&str; 4] = [
        "/etc/ssl/certs/ca-certificates.crt",
        "/etc/pki/tls/certs/ca-bundle.crt",
        "/etc/ssl/ca-bundle.pem",
        "/etc/ssl/cert.pem",
    ];
    let chosen = std::env::var("SSL_CERT_FILE").ok();
    let places = chosen.iter().map(String::as_str).chain(PLACES);
    let mut roots = Roots::default();
    if let Some(found) = places.into_iter().find_map(|place| certificates(place).ok()) {
        for certificate in found {
            roots.add(certificate);
        }
    }
    roots
}
