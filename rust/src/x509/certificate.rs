//! A certificate, read (RFC 5280 §4). It refuses the same certificates as Go's crypto/x509.

use std::net::IpAddr;

use super::constraints::Constraints;
use super::der::{
    BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE, digits, element, expect, optional,
    small, time, whole, whole_bytes,
};

/// The names in a certificate.
#[derive(Default, Debug, PartialEq, Eq)]
pub struct Names {
    pub common_name: String,
    pub dns: Vec<String>,
    pub ips: Vec<IpAddr>,
    /// Kinds (tags) of its other alternative names: mail addresses, URIs.
    pub others: Vec<u8>,
}

/// A public key or a signature with the algorithm it is for: contents of an AlgorithmIdentifier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Keyed<'a> {
    pub algorithm: &'a [u8],
    pub bytes: &'a [u8],
}

/// The parts of a certificate, most of them as slices of its DER.
pub struct Certificate<'a> {
    pub der: &'a [u8],
    /// The signed bytes.
    pub signed: &'a [u8],
    pub signature: Keyed<'a>,
    pub version: u64,
    serial: &'a [u8],
    pub issuer: &'a [u8],
    pub not_before: i64,
    pub not_after: i64,
    pub subject: &'a [u8],
    /// The public key as a SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    pub key: Keyed<'a>,
    pub names: Names,
    /// Basic constraints: is it an authority's, and how many others may be between it and a leaf?
    pub authority: Option<(bool, Option<u64>)>,
    /// Its key usage, if it has one, allows to sign certificates.
    pub may_sign: bool,
    /// Object identifiers of the extended key usage; none: it is good for everything.
    pub purposes: Vec<&'a [u8]>,
    pub constraints: Option<Constraints<'a>>,
    /// It wants the certificates below it to follow policies.
    pub asks_for_policies: bool,
    /// A critical extension says something that is not understood here.
    pub has_unhandled_critical_extension: bool,
}

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const BMP_STRING: u8 = 0x1e;
const LATIN1_STRINGS: u8 = 0x14; // T61String, by custom Latin-1
const EXPLICIT: u8 = 0xa0; // [0], [3]: a wrapped element

impl<'a> Certificate<'a> {
    pub fn read(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut all = der;
        let mut outer = expect(&mut all, SEQUENCE)?;
        let (signed, mut inner) = whole(&mut outer, SEQUENCE)?;
        let algorithm = expect(&mut outer, SEQUENCE)?;
        let signature = whole_bytes(expect(&mut outer, BIT_STRING)?)?;
        let version = match optional(&mut inner, EXPLICIT)? {
            Some(mut wrapped) => small(expect(&mut wrapped, INTEGER)?)? + 1,
            None => 1,
        };
        let serial = expect(&mut inner, INTEGER)?;
        let is_negative = serial.first()? & 0x80 != 0;
        let same_algorithm = expect(&mut inner, SEQUENCE)? == algorithm;
        if !all.is_empty() || version > 3 || is_negative || !same_algorithm {
            return None;
        }
        let issuer = expect(&mut inner, SEQUENCE)?;
        let mut validity = expect(&mut inner, SEQUENCE)?;
        let (not_before, not_after) = (time(&mut validity)?, time(&mut validity)?);
        let subject = expect(&mut inner, SEQUENCE)?;
        let (key_info, mut key) = whole(&mut inner, SEQUENCE)?;
        let key_algorithm = expect(&mut key, SEQUENCE)?;
        let key = whole_bytes(expect(&mut key, BIT_STRING)?)?;
        let mut certificate = Certificate {
            der,
            signed,
            signature: Keyed { algorithm, bytes: signature },
            version,
            serial: digits(serial),
            issuer,
            not_before,
            not_after,
            subject,
            key_info,
            key: Keyed { algorithm: key_algorithm, bytes: key },
            names: Names { common_name: common_name(subject)?, ..Names::default() },
            authority: None,
            may_sign: true,
            purposes: Vec::new(),
            constraints: None,
            asks_for_policies: false,
            has_unhandled_critical_extension: false,
        };
        if version == 3 {
            while let Some((tag, mut wrapped)) = element(&mut inner) {
                if tag == EXPLICIT + 3 {
                    certificate.extensions(expect(&mut wrapped, SEQUENCE)?)?;
                }
            }
        }
        Some(certificate)
    }

    /// The digits of the serial number, without leading zeros.
    pub fn serial(&self) -> &'a [u8] {
        self.serial
    }

    fn extensions(&mut self, mut list: &'a [u8]) -> Option<()> {
        let mut seen = Vec::new();
        while !list.is_empty() {
            let mut extension = expect(&mut list, SEQUENCE)?;
            let id = expect(&mut extension, OID)?;
            let is_critical = optional(&mut extension, BOOLEAN)?.is_some_and(|value| value != [0]);
            let mut value = expect(&mut extension, OCTET_STRING)?;
            if seen.contains(&id) {
                return None; // which of them counts?
            }
            seen.push(id);
            let is_known = match id {
                [0x55, 29, number] => self.extension(*number, &mut value)?,
                _ => false,
            };
            self.has_unhandled_critical_extension |= is_critical && !is_known;
        }
        Some(())
    }

    /// One of RFC 5280's own extensions, 2.5.29.`number`. False: it has to be obeyed, but is not.
    fn extension(&mut self, number: u8, value: &mut &'a [u8]) -> Option<bool> {
        match number {
            15 => {
                // Bit 5 is keyCertSign. Without any bit it restricts nothing, as in Go.
                let bits = expect(value, BIT_STRING)?.get(1..)?;
                let is_empty = bits.iter().all(|&byte| byte == 0);
                self.may_sign = is_empty || bits[0] & 0x04 != 0;
            }
            17 => {
                self.alternative_names(expect(value, SEQUENCE)?)?;
                let Names { dns, ips, others, .. } = &self.names;
                return Some(!(dns.is_empty() && ips.is_empty() && others.is_empty()));
            }
            19 => {
                let mut fields = expect(value, SEQUENCE)?;
                let is_authority = optional(&mut fields, BOOLEAN)?.is_some_and(|v| v != [0]);
                let below = optional(&mut fields, INTEGER)?;
                let below = below.map(|count| small(count).ok_or(())).transpose().ok()?;
                self.authority = Some((is_authority, below));
            }
            30 => {
                let found = Constraints::read(expect(value, SEQUENCE)?)?;
                let are_known = !found.have_unknown;
                self.constraints = Some(found);
                return Some(are_known);
            }
            37 => {
                let mut list = expect(value, SEQUENCE)?;
                while !list.is_empty() {
                    self.purposes.push(expect(&mut list, OID)?);
                }
            }
            // Locations of revocation lists, and policies: they restrict nothing unless a policy is
            // required.
            31 | 32 | 33 | 54 => {}
            36 => self.asks_for_policies = true,
            _ => return Some(false),
        }
        Some(true)
    }

    fn alternative_names(&mut self, mut list: &[u8]) -> Option<()> {
        let names = &mut self.names;
        while !list.is_empty() {
            match element(&mut list)? {
                (DNS_NAME, text) if text.is_ascii() => names.dns.push(text_of(text)),
                (DNS_NAME, _) => return None,
                (IP_ADDRESS, address) => names.ips.push(ip_address(address)?),
                (tag @ (MAIL_ADDRESS | URI), _) => names.others.push(tag),
                _ => {}
            }
        }
        Some(())
    }
}

// Kinds of names, as tags (GeneralName).
pub const MAIL_ADDRESS: u8 = 0x81;
pub const DNS_NAME: u8 = 0x82;
pub const URI: u8 = 0x86;
pub const IP_ADDRESS: u8 = 0x87;

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

fn text_of(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The last CN of a subject; "" without one.
fn common_name(mut subject: &[u8]) -> Option<String> {
    let mut found = String::new();
    while !subject.is_empty() {
        let (_, mut set) = element(&mut subject)?;
        while !set.is_empty() {
            let (_, mut attribute) = element(&mut set)?;
            let id = expect(&mut attribute, OID)?;
            let (tag, text) = element(&mut attribute)?;
            if id != COMMON_NAME {
                continue;
            }
            found = match tag {
                BMP_STRING => {
                    let units = text.chunks_exact(2).map(|u| u16::from_be_bytes([u[0], u[1]]));
                    char::decode_utf16(units).map(|c| c.unwrap_or('\u{fffd}')).collect()
                }
                LATIN1_STRINGS => text.iter().map(|&byte| byte as char).collect(),
                _ => text_of(text),
            };
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrap(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let contents = parts.concat();
        let mut out = vec![tag];
        match contents.len() {
            length @ 0..0x80 => out.push(length as u8),
            length @ 0x80..0x100 => out.extend([0x81, length as u8]),
            length => out.extend([0x82, (length >> 8) as u8, length as u8]),
        }
        out.extend(contents);
        out
    }

    fn extension(number: u8, value: Vec<u8>) -> Vec<u8> {
        let id = wrap(OID, &[&[0x55, 29, number]]);
        wrap(SEQUENCE, &[&id, &wrap(BOOLEAN, &[&[0xff]]), &wrap(OCTET_STRING, &[&value])])
    }

    /// With each extension that is read, and a signature that is none.
    fn certificate() -> Vec<u8> {
        let algorithm = wrap(SEQUENCE, &[&wrap(OID, &[&[0x2a, 3]])]);
        let nothing = wrap(BIT_STRING, &[&[0, 7]]);
        let cn = wrap(SEQUENCE, &[&wrap(OID, &[COMMON_NAME]), &wrap(0x0c, &[b"alice"])]);
        let subject = wrap(SEQUENCE, &[&wrap(0x31, &[&cn])]);
        let date = wrap(super::super::der::UTC_TIME, &[b"240101000000Z"]);
        let (name, address) =
            (wrap(DNS_NAME, &[b"a.example"]), wrap(IP_ADDRESS, &[&[127, 0, 0, 1]]));
        let net = wrap(IP_ADDRESS, &[&[127, 0, 0, 0, 255, 0, 0, 0]]);
        let trees = [wrap(SEQUENCE, &[&name]), wrap(SEQUENCE, &[&net])].concat();
        let extensions = [
            extension(15, wrap(BIT_STRING, &[&[2, 4]])),
            extension(17, wrap(SEQUENCE, &[&name, &address])),
            extension(19, wrap(SEQUENCE, &[&[BOOLEAN, 1, 0xff, INTEGER, 1, 3]])),
            extension(30, wrap(SEQUENCE, &[&wrap(0xa0, &[&trees]), &wrap(0xa1, &[&trees])])),
            extension(37, wrap(SEQUENCE, &[&wrap(OID, &[&[0x55, 29, 37, 0]])])),
        ];
        let inner = wrap(
            SEQUENCE,
            &[
                &wrap(EXPLICIT, &[&[INTEGER, 1, 2]]),
                &[INTEGER, 2, 0, 0x80],
                &algorithm,
                &subject,
                &wrap(SEQUENCE, &[&date, &date]),
                &subject,
                &wrap(SEQUENCE, &[&algorithm, &nothing]),
                &wrap(EXPLICIT + 3, &[&wrap(SEQUENCE, &[&extensions.concat()])]),
            ],
        );
        wrap(SEQUENCE, &[&inner, &algorithm, &nothing])
    }

    #[test]
    fn reads_what_openssl_writes() {
        let der = certificate();
        let found = Certificate::read(&der).unwrap();
        assert_eq!(found.names.common_name, "alice");
        assert_eq!(found.names.dns, ["a.example"]);
        assert_eq!(found.names.ips, [IpAddr::from([127, 0, 0, 1])]);
        assert_eq!((found.version, found.serial()), (3, &[0x80][..]));
        assert_eq!(found.authority, Some((true, Some(3))));
        assert!(found.may_sign && !found.has_unhandled_critical_extension);
        assert!(found.constraints.unwrap().allow(&Names::default()));
    }

    /// Cut or changed certificates give something or nothing, but never a panic.
    #[test]
    fn survives_damage() {
        let der = certificate();
        for at in 0..der.len() {
            assert!(Certificate::read(&der[..at]).is_none());
            for value in [0, 1, 0x7f, 0x80, 0x84, 0xff] {
                let mut damaged = der.clone();
                damaged[at] = value;
                if let Some(found) = Certificate::read(&damaged)
                    && let Some(constraints) = found.constraints
                {
                    constraints.allow(&found.names);
                }
            }
        }
    }
}
