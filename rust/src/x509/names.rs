//! The names in a certificate.

use std::net::IpAddr;

#[derive(Clone, Default, Debug, PartialEq, Eq)]
pub struct Names {
    pub common_name: String,
    pub dns: Vec<String>,
    pub ips: Vec<IpAddr>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
}
