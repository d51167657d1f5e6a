//! Matches hosts against a certificate's alternative names. As in Go, the CN is ignored.

use std::net::IpAddr;

use super::names::Names;

/// `host` is a name or an address, with or without brackets.
pub fn match_host(names: &Names, host: &str) -> bool {
    let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return names.ips.iter().any(|own| own.to_canonical() == ip.to_canonical());
    }
    let is_name = is_host_name(host, false);
    names.dns.iter().any(|pattern| match is_name && is_host_name(pattern, true) {
        true => is_match(pattern, host.strip_suffix('.').unwrap_or(host)),
        false => !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host),
    })
}

/// Match a pattern. A wildcard stands for exactly the first label, even in a short name ("*.lan").
fn is_match(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, of_host))) => domain.eq_ignore_ascii_case(of_host),
        (Some(_), None) => false,
        (None, _) => pattern.eq_ignore_ascii_case(host),
    }
}

/// Labels of letters, digits, "-" and, since people use it, "_". A pattern may begin with "*.".
pub fn is_host_name(text: &str, is_pattern: bool) -> bool {
    let labels = match is_pattern {
        true => text.strip_prefix("*.").unwrap_or(text),
        false => text.strip_suffix('.').unwrap_or(text),
    };
    labels.split('.').all(|label| {
        !label.is_empty()
            && !label.starts_with('-')
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_as_go_does() {
        for (pattern, host, expected) in [
            ("etcd.lan", "ETCD.lan", true),
            ("etcd.lan", "etcd.lan.", true),
            ("*.lan", "etcd.lan", true),
            ("*.lan", "a.etcd.lan", false),
            ("*.lan", "lan", false),
            ("*.lan", ".lan", false),
            ("*", "etcd", false),
            ("e*.lan", "etcd.lan", false),
            ("a.*.lan", "a.b.lan", false),
            ("*.example.com", "*.example.com", true),
            ("etcd_1", "etcd_1", true),
            ("etcd.lan.", "etcd.lan", false),
            ("127.0.0.1", "127.0.0.1", false),
            ("", "", false),
        ] {
            let names = Names { dns: vec![pattern.to_owned()], ..Names::default() };
            assert_eq!(match_host(&names, host), expected, "{pattern} for {host}");
        }
        let names = Names { ips: vec![IpAddr::from([127, 0, 0, 1])], ..Names::default() };
        assert!(match_host(&names, "127.0.0.1"));
        assert!(match_host(&names, "[::ffff:127.0.0.1]"));
        assert!(!match_host(&names, "127.0.0.2"));
    }
}
