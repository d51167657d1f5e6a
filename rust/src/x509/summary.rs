//! The fields by which people recognise a certificate.

use data_encoding::HEXLOWER;
use x509_parser::extensions::ParsedExtension;

use super::certificate::text;

const CHARACTERS_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Summary {
    pub common_name: String,
    /// In hex, without leading zeros.
    pub serial: String,
    pub issuer: String,
    /// The authority key identifier in hex, or empty.
    pub issuer_key: String,
    pub not_before: i64,
    pub not_after: i64,
}

impl Summary {
    /// None if the certificate is malformed. Long texts are cut.
    pub fn read(der: &[u8]) -> Option<Summary> {
        let tbs = x509_parser::parse_x509_certificate(der).ok()?.1.tbs_certificate;
        let common_name = tbs.subject.iter_common_name().last().map(|name| text(name.attr_value()));
        let key = tbs.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(found) => found.key_identifier.as_ref(),
            _ => None,
        });
        Some(Summary {
            common_name: cut(&common_name.unwrap_or_default()),
            serial: cut(&tbs.serial.to_str_radix(16)),
            issuer: cut(&tbs.issuer.to_string()),
            issuer_key: cut(&key.map(|key| HEXLOWER.encode(key.0)).unwrap_or_default()),
            not_before: tbs.validity.not_before.timestamp(),
            not_after: tbs.validity.not_after.timestamp(),
        })
    }
}

fn cut(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).collect()
}
