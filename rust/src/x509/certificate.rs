//! The fields of a certificate (RFC 5280 §4) that verification needs.

use std::borrow::Cow;
use std::net::IpAddr;

use x509_parser::asn1_rs::{Any, FromDer, Oid, Tag};
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::x509::AlgorithmIdentifier;

use super::constraints::Constraints;
use super::names::Names;
use super::policies::Policies;

/// A public key or a signature, with its algorithm.
pub struct Keyed<'a> {
    algorithm: AlgorithmIdentifier<'a>,
    pub bytes: Cow<'a, [u8]>,
}

impl Keyed<'_> {
    /// `id` is the content of an AlgorithmIdentifier, as rustls names algorithms.
    pub fn has_algorithm(&self, id: &[u8]) -> bool {
        let Ok((rest, oid)) = Oid::from_der(id) else { return false };
        let parameters = Any::from_der(rest).ok().map(|(_, any)| (any.tag(), any.data));
        oid == self.algorithm.algorithm
            && parameters == self.algorithm.parameters.as_ref().map(|any| (any.tag(), any.data))
    }
}

pub struct Certificate<'a> {
    pub der: &'a [u8],
    /// The signed bytes.
    pub signed: Vec<u8>,
    pub signature: Keyed<'a>,
    pub version: u32,
    pub serial: Vec<u8>,
    pub issuer: &'a [u8],
    pub not_before: i64,
    pub not_after: i64,
    pub subject: &'a [u8],
    /// The public key as a SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    pub key: Keyed<'a>,
    pub names: Names,
    /// Basic constraints: whether this is a CA, and its maximum path length.
    pub authority: Option<(bool, Option<u64>)>,
    /// The key usage, if present, allows signing certificates.
    pub may_sign: bool,
    /// The extended key usage, if present, includes this purpose.
    pub is_for_servers: bool,
    pub is_for_clients: bool,
    pub constraints: Option<Constraints<'a>>,
    pub policies: Policies<'a>,
    pub has_unhandled_critical_extension: bool,
}

/// The extensions 2.5.29.N that restrict a certificate. A malformed one invalidates it.
const RESTRICTING: [u8; 9] = [15, 17, 19, 30, 32, 33, 36, 37, 54];

impl<'a> Certificate<'a> {
    /// None if the certificate is malformed.
    pub fn read(der: &'a [u8]) -> Option<Certificate<'a>> {
        let ([], parsed) = x509_parser::parse_x509_certificate(der).ok()? else { return None };
        let tbs = parsed.tbs_certificate;
        let is_negative = tbs.raw_serial().first()? & 0x80 != 0;
        let has_whole_bytes = parsed.signature_value.unused_bits == 0;
        if tbs.version.0 > 2
            || is_negative
            || !has_whole_bytes
            || tbs.signature != parsed.signature_algorithm
        {
            return None;
        }
        let common_name = tbs.subject.iter_common_name().last().map(|name| text(name.attr_value()));
        let key = tbs.subject_pki.clone();
        let mut certificate = Certificate {
            der,
            signed: tbs.as_ref().to_vec(),
            signature: Keyed {
                algorithm: parsed.signature_algorithm,
                bytes: parsed.signature_value.data,
            },
            version: tbs.version.0 + 1,
            serial: tbs.serial.to_bytes_be(),
            issuer: tbs.issuer.as_raw(),
            not_before: tbs.validity.not_before.timestamp(),
            not_after: tbs.validity.not_after.timestamp(),
            subject: tbs.subject.as_raw(),
            key_info: key.raw,
            key: Keyed { algorithm: key.algorithm, bytes: key.subject_public_key.data },
            names: Names { common_name: common_name.unwrap_or_default(), ..Names::default() },
            authority: None,
            may_sign: true,
            is_for_servers: true,
            is_for_clients: true,
            constraints: None,
            policies: Policies::default(),
            has_unhandled_critical_extension: false,
        };
        if certificate.version == 3 {
            // The map refuses duplicates.
            for extension in tbs.extensions_map().ok()?.into_values() {
                let is_handled = certificate.add_extension(extension)?;
                certificate.has_unhandled_critical_extension |= extension.critical && !is_handled;
            }
        }
        Some(certificate)
    }

    /// Returns whether the extension is fully understood; None if it is malformed.
    fn add_extension(&mut self, extension: &X509Extension<'a>) -> Option<bool> {
        match extension.parsed_extension() {
            ParsedExtension::KeyUsage(usage) => {
                self.may_sign = usage.flags == 0 || usage.key_cert_sign();
            }
            ParsedExtension::SubjectAlternativeName(names) => {
                return self.add_names(&names.general_names);
            }
            ParsedExtension::BasicConstraints(basic) => {
                self.authority = Some((basic.ca, basic.path_len_constraint.map(u64::from)));
            }
            ParsedExtension::NameConstraints(parsed) => {
                let constraints = Constraints::new(parsed, extension.value)?;
                return Some(!self.constraints.insert(constraints).have_unknown);
            }
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let is_unrestricted =
                    usage.any || Any::from_der(extension.value).ok()?.1.data.is_empty();
                self.is_for_servers = is_unrestricted || usage.server_auth;
                self.is_for_clients = is_unrestricted || usage.client_auth;
            }
            ParsedExtension::CertificatePolicies(list) => {
                self.policies.asserted = list.iter().map(|one| one.policy_id.clone()).collect();
            }
            ParsedExtension::PolicyMappings(list) => self.policies.mappings = list.mappings.clone(),
            ParsedExtension::PolicyConstraints(limits) => {
                self.policies.require_explicit = limits.require_explicit_policy;
                self.policies.inhibit_mapping = limits.inhibit_policy_mapping;
            }
            ParsedExtension::InhibitAnyPolicy(limit) => {
                self.policies.inhibit_any = Some(limit.skip_certs)
            }
            ParsedExtension::CRLDistributionPoints(_) => {}
            _ => {
                return match extension.oid.as_bytes() {
                    [0x55, 29, number] if RESTRICTING.contains(number) => None,
                    _ => Some(false),
                };
            }
        }
        Some(true)
    }

    /// Returns whether any alternative name is of a known kind; None if one is malformed.
    fn add_names(&mut self, list: &[GeneralName<'_>]) -> Option<bool> {
        let Names { dns, ips, emails, uris, .. } = &mut self.names;
        let ascii = |text: &str| text.is_ascii().then(|| text.to_owned());
        for name in list {
            match *name {
                GeneralName::DNSName(text) => dns.push(ascii(text)?),
                GeneralName::RFC822Name(text) => emails.push(ascii(text)?),
                GeneralName::URI(text) => uris.push(ascii(text)?),
                GeneralName::IPAddress(bytes) => ips.push(ip_address(bytes)?),
                // A malformed mail address, DNS name or URI.
                GeneralName::Invalid(Tag(1 | 2 | 6), _) => return None,
                _ => {}
            }
        }
        Some(dns.len() + ips.len() + emails.len() + uris.len() > 0)
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

pub(super) fn text(value: &Any<'_>) -> String {
    match value.tag() {
        Tag::BmpString => {
            let units = value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            String::from_utf16_lossy(&units.collect::<Vec<_>>())
        }
        Tag::T61String => value.data.iter().map(|&byte| byte as char).collect(), // as Latin-1
        _ => String::from_utf8_lossy(value.data).into_owned(),
    }
}
