//! Revocation lists (RFC 5280 §5): the serial numbers of revoked certificates.

use std::collections::HashSet;

/// Add the serial numbers of a list to `revoked`. Returns None for invalid input.
///
/// Like etcd, this checks neither the list's signature nor its expiry. `openssl ca -gencrl` makes
/// lists without extensions by default.
pub fn read(der: &[u8], revoked: &mut HashSet<Vec<u8>>) -> Option<()> {
    let ([], list) = x509_parser::parse_x509_crl(der).ok()? else { return None };
    revoked.extend(list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be()));
    Some(())
}
