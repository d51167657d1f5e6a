//! Name constraints (RFC 5280 §4.2.1.10): the names that an authority may certify.

use std::net::IpAddr;

use super::certificate::{DNS_NAME, IP_ADDRESS, MAIL_ADDRESS, Names, URI};
use super::der::{SEQUENCE, element, expect, optional};
use super::hosts::is_host_name;

#[derive(Default)]
struct Subtrees<'a> {
    dns: Vec<&'a str>,
    /// Addresses with their masks.
    ips: Vec<(&'a [u8], &'a [u8])>,
    /// Kinds of names that are constrained, and that are not compared here.
    others: Vec<u8>,
}

pub struct Constraints<'a> {
    permitted: Subtrees<'a>,
    excluded: Subtrees<'a>,
    /// Names of a kind that Go does not know, either.
    pub have_unknown: bool,
}

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

impl<'a> Constraints<'a> {
    pub fn read(mut fields: &'a [u8]) -> Option<Constraints<'a>> {
        let permitted = optional(&mut fields, PERMITTED)?.unwrap_or_default();
        let excluded = optional(&mut fields, EXCLUDED)?.unwrap_or_default();
        if !fields.is_empty() || permitted.is_empty() && excluded.is_empty() {
            return None;
        }
        let mut have_unknown = false;
        Some(Constraints {
            permitted: Subtrees::read(permitted, &mut have_unknown)?,
            excluded: Subtrees::read(excluded, &mut have_unknown)?,
            have_unknown,
        })
    }

    /// May a certificate below this one have these names?
    pub fn allow(&self, names: &Names) -> bool {
        let (permitted, excluded) = (&self.permitted, &self.excluded);
        let dns_is_fine = |name: &String| {
            (permitted.dns.is_empty() || permitted.dns.iter().any(|tree| is_below(name, tree)))
                && !excluded.dns.iter().any(|tree| is_below(name, tree) || covers(name, tree))
        };
        let is_constrained = !(permitted.dns.is_empty() && excluded.dns.is_empty());
        let ip_is_fine = |ip: &IpAddr| {
            (permitted.ips.is_empty() || permitted.ips.iter().any(|net| is_in(*ip, net)))
                && !excluded.ips.iter().any(|net| is_in(*ip, net))
        };
        names.dns.iter().all(|name| !is_constrained || is_host_name(name, true) && dns_is_fine(name))
            && names.ips.iter().all(ip_is_fine)
            // Mail addresses and URIs name nobody here: where they are constrained, none may come.
            && !names.others.iter().any(|k| permitted.others.contains(k) || excluded.others.contains(k))
    }
}

impl<'a> Subtrees<'a> {
    fn read(mut list: &'a [u8], have_unknown: &mut bool) -> Option<Self> {
        let mut found = Subtrees::default();
        while !list.is_empty() {
            let mut subtree = expect(&mut list, SEQUENCE)?;
            match element(&mut subtree)? {
                (DNS_NAME, text) if text.is_ascii() => found.dns.push(str::from_utf8(text).ok()?),
                (IP_ADDRESS, net) if matches!(net.len(), 8 | 32) => {
                    found.ips.push(net.split_at(net.len() / 2));
                }
                (DNS_NAME | IP_ADDRESS, _) => return None,
                (tag @ (MAIL_ADDRESS | URI), _) => found.others.push(tag),
                _ => *have_unknown = true,
            }
        }
        Some(found)
    }
}

/// Is `name` this tree's root or below it? A tree that begins with a dot is without its root.
fn is_below(name: &str, tree: &str) -> bool {
    let Some(start) = name.len().checked_sub(tree.len()) else { return false };
    let (before, end) = name.as_bytes().split_at(start);
    end.eq_ignore_ascii_case(tree.as_bytes())
        && (tree.is_empty() || tree.starts_with('.') || before.is_empty() || before.ends_with(b"."))
}

/// Does the wildcard `name` stand for this tree's root, too?
fn covers(name: &str, tree: &str) -> bool {
    let (Some(above), Some((_, parent))) = (name.strip_prefix("*."), tree.split_once('.')) else {
        return false;
    };
    above.eq_ignore_ascii_case(parent)
}

fn is_in(ip: IpAddr, (net, mask): &(&[u8], &[u8])) -> bool {
    let is_same = |ip: &[u8]| {
        ip.len() == net.len() && (0..ip.len()).all(|at| (ip[at] ^ net[at]) & mask[at] == 0)
    };
    match ip {
        IpAddr::V4(ip) => is_same(&ip.octets()),
        IpAddr::V6(ip) => is_same(&ip.octets()),
    }
}
