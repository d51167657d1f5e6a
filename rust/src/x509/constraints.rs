//! Name constraints (RFC 5280 §4.2.1.10): the names that an authority may certify.

use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, FromDer, Tag};
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

use super::names::Names;

#[derive(Default)]
struct Subtrees<'a> {
    dns: Vec<&'a str>,
    /// Addresses with their masks.
    ips: Vec<(&'a [u8], &'a [u8])>,
    emails: Vec<&'a str>,
    uris: Vec<&'a str>,
}

pub struct Constraints<'a> {
    permitted: Subtrees<'a>,
    excluded: Subtrees<'a>,
    /// Whether a constraint uses a kind of name that Go does not support either.
    pub have_unknown: bool,
}

impl<'a> Constraints<'a> {
    /// None if the extension, whose value is `der`, is malformed.
    pub fn new(parsed: &NameConstraints<'a>, der: &[u8]) -> Option<Constraints<'a>> {
        let lists = [&parsed.permitted_subtrees, &parsed.excluded_subtrees];
        // The parser skips a list that it cannot read, which would lift the constraint.
        let (_, fields) = Vec::<Any<'_>>::from_der(der).ok()?;
        let count = fields.iter().filter(|field| !field.data.is_empty()).count();
        if count == 0 || count != lists.into_iter().flatten().count() {
            return None;
        }
        let mut have_unknown = false;
        let [permitted, excluded] =
            lists.map(|list| Subtrees::new(list.as_deref().unwrap_or_default(), &mut have_unknown));
        Some(Constraints { permitted: permitted?, excluded: excluded?, have_unknown })
    }

    /// Whether a certificate issued below this CA may have these names.
    pub fn allow(&self, names: &Names) -> bool {
        let (permitted, excluded) = (&self.permitted, &self.excluded);
        let allows_domain = |name: &str, permitted: &[&str], excluded: &[&str]| {
            is_domain(name)
                && passes(permitted, excluded, |tree| is_below(name, tree))
                && !excluded.iter().any(|tree| covers(name, tree))
        };
        let allows_email = |(user, domain): (String, &str)| {
            let matches = |tree: &&str| match mailbox(tree) {
                Some(exact) => exact.0 == user && exact.1.eq_ignore_ascii_case(domain),
                None => is_below(domain, tree),
            };
            passes(&permitted.emails, &excluded.emails, matches)
        };
        let allows_host = |host| allows_domain(host, &permitted.uris, &excluded.uris);
        names.dns.iter().all(|name| allows_domain(name, &permitted.dns, &excluded.dns))
            && names
                .ips
                .iter()
                .all(|ip| passes(&permitted.ips, &excluded.ips, |net| is_in(*ip, net)))
            && names.emails.iter().all(|email| mailbox(email).is_some_and(allows_email))
            && names.uris.iter().all(|uri| uri_host(uri).is_some_and(allows_host))
    }
}

fn passes<T>(permitted: &[T], excluded: &[T], matches: impl Fn(&T) -> bool) -> bool {
    (permitted.is_empty() || permitted.iter().any(&matches)) && !excluded.iter().any(matches)
}

impl<'a> Subtrees<'a> {
    fn new(list: &[GeneralSubtree<'a>], have_unknown: &mut bool) -> Option<Self> {
        use GeneralName::{DNSName, IPAddress, Invalid, RFC822Name, URI};
        let is_tree = |text: &str| text != "." && is_domain(text.strip_prefix('.').unwrap_or(text));
        let mut found = Subtrees::default();
        for subtree in list {
            match subtree.base {
                DNSName(text) if is_tree(text) => found.dns.push(text),
                IPAddress(net) if matches!(net.len(), 8 | 32) => {
                    found.ips.push(net.split_at(net.len() / 2))
                }
                RFC822Name(text)
                    if mailbox(text).is_some() || !text.contains('@') && is_tree(text) =>
                {
                    found.emails.push(text)
                }
                URI(text) if is_tree(text) && text.parse::<IpAddr>().is_err() => {
                    found.uris.push(text)
                }
                DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_) | Invalid(Tag(1 | 2 | 6), _) => {
                    return None;
                }
                _ => *have_unknown = true,
            }
        }
        Some(found)
    }
}

fn is_domain(text: &str) -> bool {
    text.is_empty()
        || text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.split('.').any(str::is_empty)
}

/// The unquoted local part and the domain of a mail address (RFC 5321 §4.1.2).
fn mailbox(text: &str) -> Option<(String, &str)> {
    let (local, domain) = text.rsplit_once('@')?;
    let quoted = local.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let (mut letters, mut user) = (quoted.unwrap_or(local).chars(), String::new());
    while let Some(letter) = letters.next() {
        let needs_quotes = !letter.is_ascii_graphic() || "(),:;<>@[]".contains(letter);
        match letter {
            '\\' => user.push(letters.next()?),
            '"' => return None,
            _ if needs_quotes && quoted.is_none() => return None,
            _ => user.push(letter),
        }
    }
    let is_valid = quoted.is_some() || !user.split('.').any(str::is_empty);
    (is_valid && is_domain(domain)).then_some((user, domain))
}

/// The host name of a URI. A constrained CA rejects URIs without one or with an IP address.
fn uri_host(uri: &str) -> Option<&str> {
    let (scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?.rsplit('@').next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let is_valid = !scheme.contains([':', '/', '?', '#'])
        && !host.is_empty()
        && !host.contains(['[', '%', '\\'])
        && host.parse::<IpAddr>().is_err()
        && port.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some(host)
}

/// Whether `name` is in the domain `tree`. A leading dot matches subdomains only.
fn is_below(name: &str, tree: &str) -> bool {
    let Some(start) = name.len().checked_sub(tree.len()) else { return false };
    let (before, end) = name.as_bytes().split_at(start);
    end.eq_ignore_ascii_case(tree.as_bytes())
        && (tree.is_empty() || tree.starts_with('.') || before.is_empty() || before.ends_with(b"."))
}

/// Whether the wildcard `name` matches the domain `tree` itself.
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
