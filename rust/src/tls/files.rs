//! Files with certificates, keys and revocation lists. An error names its file.

use std::collections::HashSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};

use crate::runtime::mutex::lock;
use crate::system;
use crate::tls::pem::{self, Block};
use crate::x509::chain::Roots;
use crate::x509::{Certificate, revocation};

const UNREADABLE: &str = "a certificate in this file cannot be read";

fn read(file: &str) -> io::Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| bad_file(file, &error))
}

fn bad_file(file: &str, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{file}: {error}"))
}

fn is_key(block: &Block) -> bool {
    block.label.ends_with("PRIVATE KEY")
}

fn is_certificate(block: &Block) -> bool {
    block.label == "CERTIFICATE" || Certificate::read(&block.der).is_some()
}

fn certificates(
    file: &str,
    data: &[u8],
    blocks: Vec<Block>,
) -> io::Result<Vec<CertificateDer<'static>>> {
    let otherwise = match blocks.iter().any(is_key) {
        true => "only a private key; the certificate and key files may be swapped",
        false => "expected PEM with a complete CERTIFICATE block",
    };
    let found: Vec<_> =
        blocks.into_iter().filter(is_certificate).map(|block| block.der.into()).collect();
    if found.is_empty() {
        let hint = pem::flaw(data).unwrap_or(otherwise);
        return Err(bad_file(file, &format!("no certificate in this file, {hint}")));
    }
    Ok(found)
}

/// Revoked serial numbers, regardless of their issuer (as in etcd).
#[derive(Debug, Default)]
pub struct Revoked(HashSet<Vec<u8>>);

impl Revoked {
    /// Load the lists in a PEM file, or the single list in a DER file (the format that etcd reads).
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

/// The first key of a file. Its content decides its format, whatever the label says.
fn private_key(file: &str, provider: &CryptoProvider) -> io::Result<Arc<dyn SigningKey>> {
    let data = read(file)?;
    let blocks = pem::parse(&data).blocks;
    if let Some(flaw) = pem::flaw(&data).filter(|_| !blocks.iter().any(is_key)) {
        return Err(bad_file(file, &format!("no private key in this file, {flaw}")));
    }
    let cause = match blocks.iter().find(|block| is_key(block)) {
        Some(block) if block.is_encrypted => {
            "the key is encrypted; remove its passphrase with `openssl pkey`"
        }
        Some(Block { der, .. }) => {
            let formats = [
                PrivateKeyDer::Pkcs8(der.clone().into()),
                PrivateKeyDer::Pkcs1(der.clone().into()),
                PrivateKeyDer::Sec1(der.clone().into()),
            ];
            let load = |key| provider.key_provider.load_private_key(key).ok();
            if let Some(key) = formats.into_iter().find_map(load) {
                return Ok(key);
            }
            "the key is damaged, or not RSA (2048 to 8192 bits), P-256, P-384, P-521 or Ed25519"
        }
        None if blocks.iter().any(is_certificate) => {
            "no private key in this file, only a certificate; the files may be swapped"
        }
        None => "no private key in this file, expected PEM with a complete PRIVATE KEY block",
    };
    Err(bad_file(file, &cause))
}

/// Load a chain and its leaf's key. The loader in rustls accepts only X.509 version 3.
pub fn certified(
    cert: &str,
    key: &str,
    provider: &CryptoProvider,
) -> io::Result<Arc<CertifiedKey>> {
    let data = read(cert)?;
    let chain = certificates(cert, &data, pem::parse(&data).blocks)?;
    let own = Certificate::read(&chain[0]).ok_or_else(|| bad_file(cert, &UNREADABLE))?;
    let secret = private_key(key, provider)?;
    if let Some(public) = secret.public_key().filter(|public| **public != *own.key_info) {
        let fits = |der: &[u8]| Certificate::read(der).is_some_and(|one| *public == *one.key_info);
        let cause = match pem::flaw(&data) {
            _ if chain.iter().any(|der| fits(der)) => {
                ": put the key's certificate first".to_owned()
            }
            // A flaw can hide the first certificate of a chain, and leave the others readable.
            Some(flaw) => format!(": {flaw}"),
            None => String::new(),
        };
        let text = format!("private key does not match the certificate in {cert}{cause}");
        return Err(bad_file(key, &text));
    }
    Ok(Arc::new(CertifiedKey::new(chain, secret)))
}

/// The source of trusted CAs.
pub enum Trust {
    /// Read at each use. While the file is unreadable, its last valid content is used.
    File { path: String, last_good: Mutex<Option<Arc<Roots>>> },
    /// Like `File`, but falls back to its first content. It has no lock, so it survives a fork.
    Kept { path: String, first: Arc<Roots> },
    /// Read at the first use.
    System { files: Vec<PathBuf>, directories: Vec<PathBuf>, roots: OnceLock<Arc<Roots>> },
}

impl Trust {
    /// Without a file: the system's CAs, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    pub fn new(file: Option<String>) -> Trust {
        if let Some(path) = file {
            let last_good = Mutex::new(read_roots(&path).ok().map(|(roots, _)| roots));
            return Trust::File { path, last_good };
        }
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let files = match variable("SSL_CERT_FILE") {
            Some(file) => vec![file.into()],
            None => system::CA_FILES.map(PathBuf::from).into(),
        };
        let list = variable("SSL_CERT_DIR").unwrap_or_else(|| system::CA_DIRECTORIES.into());
        Trust::System {
            files,
            directories: std::env::split_paths(&list).collect(),
            roots: OnceLock::new(),
        }
    }

    /// Turn a file that was readable into `Kept`.
    pub fn kept(self) -> Trust {
        let Trust::File { path, last_good } = &self else { return self };
        let first = lock(last_good).clone();
        match first {
            Some(first) => Trust::Kept { path: path.clone(), first },
            None => self,
        }
    }

    /// The CAs, and whether they are current rather than the last good ones.
    pub fn roots(&self) -> io::Result<(Arc<Roots>, bool)> {
        match self {
            Trust::File { path, last_good } => {
                let mut last_good = lock(last_good);
                match (read_roots(path), last_good.clone()) {
                    (Err(_) | Ok((_, false)), Some(roots)) => Ok((roots, false)),
                    (found, _) => Ok((Arc::clone(last_good.insert(found?.0)), true)),
                }
            }
            Trust::Kept { path, first } => match read_roots(path) {
                Ok((roots, true)) => Ok((roots, true)),
                _ => Ok((Arc::clone(first), false)),
            },
            Trust::System { files, directories, roots } => {
                Ok((Arc::clone(roots.get_or_init(|| system_roots(files, directories))), true))
            }
        }
    }
}

/// The CAs of a file, and whether its last block is complete.
fn read_roots(file: &str) -> io::Result<(Arc<Roots>, bool)> {
    let data = read(file)?;
    let pem = pem::parse(&data);
    let mut roots = Roots::default();
    for certificate in certificates(file, &data, pem.blocks)? {
        if !roots.add(certificate) {
            return Err(bad_file(file, &UNREADABLE));
        }
    }
    Ok((Arc::new(roots), !pem.is_truncated))
}

/// The CAs of the first readable file and of all directories; unreadable ones are left out.
/// Windows has no such files, unless `SSL_CERT_FILE` names one.
fn system_roots(files: &[PathBuf], directories: &[PathBuf]) -> Arc<Roots> {
    let bundle = files.iter().find_map(|file| std::fs::read(file).ok());
    let entries = directories.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let paths = entries.map(|entry| entry.path()).filter(|path| path.is_file());
    let contents = bundle.into_iter().chain(paths.flat_map(std::fs::read));
    let blocks = contents.flat_map(|data| pem::parse(&data).blocks);
    let mut unique: HashSet<_> =
        blocks.filter(|block| block.label == "CERTIFICATE").map(|block| block.der).collect();
    if files.is_empty() {
        unique.extend(system::stored_cas());
    }
    let mut roots = Roots::default();
    for der in unique {
        roots.add(der.into());
    }
    Arc::new(roots)
}
