//! Revocation lists (RFC 5280 §5): which serial numbers are believed no more.

use std::collections::HashSet;

use super::der::{INTEGER, SEQUENCE, digits, expect, optional, time};

const VERSION_2: &[u8] = &[1];
const TIMES: std::ops::RangeInclusive<u8> = super::der::UTC_TIME..=super::der::GENERALIZED_TIME;

/// Add the serial numbers of a list to `revoked`. None: this is no revocation list.
///
/// Like etcd, this checks neither the list's signature nor its expiry. `openssl ca -gencrl` makes
/// lists without extensions by default.
pub fn read(der: &[u8], revoked: &mut HashSet<Vec<u8>>) -> Option<()> {
    let mut all = der;
    let mut outer = expect(&mut all, SEQUENCE)?;
    let mut inner = expect(&mut outer, SEQUENCE)?;
    let version = optional(&mut inner, INTEGER)?;
    if !all.is_empty() || version.is_some_and(|version| version != VERSION_2) {
        return None;
    }
    expect(&mut inner, SEQUENCE)?; // how it is signed
    expect(&mut inner, SEQUENCE)?; // who did
    time(&mut inner)?;
    if inner.first().is_some_and(|tag| TIMES.contains(tag)) {
        time(&mut inner)?;
    }
    let mut entries = optional(&mut inner, SEQUENCE)?.unwrap_or_default();
    while !entries.is_empty() {
        let mut entry = expect(&mut entries, SEQUENCE)?;
        revoked.insert(digits(expect(&mut entry, INTEGER)?).to_vec());
    }
    Some(())
}
