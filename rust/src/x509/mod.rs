//! X.509 certificates by the rules of Go's crypto/x509 (docs/decisions/0012-certificates.md).
//!
//! `certificate` and `revocation` take what the rules need from the x509-parser crate. `chain` looks
//! for a path to a trusted certificate and checks it with `constraints` and `policies`. `hosts`
//! compares host names. All of it is pure; the caller supplies the signature algorithms.

pub mod certificate;
pub mod chain;
mod constraints;
pub mod hosts;
mod names;
mod policies;
pub mod revocation;
mod summary;

pub use certificate::Certificate;
pub use names::Names;
pub use summary::Summary;
