//! Certificate policies (RFC 5280 §6.1).
//!
//! etcd asks for no particular policy, so it only matters whether the policy tree is empty. The
//! policies that its deepest level expects are enough to decide that.

use std::collections::HashSet;

use x509_parser::asn1_rs::Oid;
use x509_parser::extensions::PolicyMapping;

const ANY: &[u8] = &[0x55, 29, 32, 0];

/// A certificate's policy extensions. Each number counts the certificates until its rule applies.
#[derive(Default)]
pub struct Policies<'a> {
    pub asserted: Vec<Oid<'a>>,
    pub mappings: Vec<PolicyMapping<'a>>,
    pub require_explicit: Option<u32>,
    pub inhibit_mapping: Option<u32>,
    pub inhibit_any: Option<u32>,
}

/// `path` runs from the leaf up to, but without, the root. The flag marks self-issued certificates.
pub fn are_valid(path: &[(&Policies<'_>, bool)]) -> bool {
    let (mut until_explicit, mut mappings_left, mut any_left) = (u32::MAX, u32::MAX, u32::MAX);
    let mut expected = HashSet::from([ANY]);
    for (at, &(policies, is_self_issued)) in path.iter().enumerate().rev() {
        let is_counted = at == 0 || !is_self_issued;
        let mut valid: HashSet<&[u8]> = policies.asserted.iter().map(Oid::as_bytes).collect();
        let inherits = valid.remove(ANY) && (any_left > 0 || !is_counted);
        valid.retain(|policy| expected.contains(policy) || expected.contains(ANY));
        if inherits {
            valid.extend(&expected);
        }
        expected.clone_from(&valid);
        let mappings = if at == 0 { &[][..] } else { &policies.mappings };
        for mapping in mappings {
            expected.remove(mapping.issuer_domain_policy.as_bytes());
        }
        for mapping in mappings.iter().filter(|_| mappings_left > 0) {
            let from = mapping.issuer_domain_policy.as_bytes();
            let to = mapping.subject_domain_policy.as_bytes();
            if from == ANY || to == ANY {
                return false;
            }
            if valid.contains(from) || valid.contains(ANY) {
                expected.insert(to);
            }
        }
        let next = |left: u32, limit: Option<u32>| {
            left.saturating_sub(is_counted.into()).min(limit.unwrap_or(u32::MAX))
        };
        until_explicit = next(until_explicit, policies.require_explicit);
        mappings_left = next(mappings_left, policies.inhibit_mapping);
        any_left = next(any_left, policies.inhibit_any);
    }
    until_explicit > 0 || !expected.is_empty()
}
