//! TLS on rustls. `config` holds the settings, `files` reads certificates and keys, and `verifiers`
//! applies the rules of `x509`.

pub mod config;
pub mod files;
mod pem;
pub mod verifiers;
