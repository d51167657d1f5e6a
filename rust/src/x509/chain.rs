//! Finds a chain of signatures from a certificate to a trusted one.
//!
//! The rules are those of Go's crypto/x509, because etcd's users made their certificates for it.
//! They differ from RFC 5280 in three ways: a leaf may have any version and may be a CA; a trusted
//! certificate is accepted as a leaf; and trusted certificates are checked like others, including
//! their dates.

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};

use super::certificate::{Certificate, Keyed};
use super::policies;

/// The extended key usage that a chain must allow.
#[derive(Clone, Copy)]
pub enum Purpose {
    Server,
    Client,
}

/// Why a certificate is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    NotYetValid(i64),
    Expired(i64),
    CriticalExtension,
    UnknownAuthority,
    Purpose,
    NameConstraint,
    Policy,
}

/// Certificates that are trusted, by subject.
#[derive(Debug, Default)]
pub struct Roots(Vec<(Vec<u8>, CertificateDer<'static>)>);

impl Roots {
    /// Add a trusted certificate. Returns false, and skips it, if it cannot be parsed.
    pub fn add(&mut self, der: CertificateDer<'static>) -> bool {
        let subject = Certificate::read(&der).map(|certificate| certificate.subject.to_vec());
        let is_readable = subject.is_some();
        self.0.extend(subject.map(|subject| (subject, der)));
        is_readable
    }

    /// Each subject as DER.
    pub fn subjects(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|(subject, _)| subject.as_slice())
    }

    fn named(&self, subject: &[u8]) -> impl Iterator<Item = Certificate<'_>> {
        let same = self.0.iter().filter(move |(own, _)| own == subject);
        same.filter_map(|(_, der)| Certificate::read(der))
    }
}

/// The most signatures checked for one chain, however many certificates the peer sends.
const SIGNATURES_MAX: usize = 100;

/// The requirements for a chain.
pub struct Check<'a> {
    pub roots: &'a Roots,
    pub purpose: Purpose,
    /// Seconds since 1970.
    pub now: i64,
    pub algorithms: &'a [&'static dyn SignatureVerificationAlgorithm],
}

impl Check<'_> {
    /// Find a chain from `leaf` to a trusted certificate; `above` holds the intermediates that the
    /// peer sent.
    pub fn verify(&self, leaf: &Certificate<'_>, above: &[Certificate<'_>]) -> Result<(), Refusal> {
        self.is_usable(leaf, 0)?;
        if self.roots.named(leaf.subject).any(|root| root.der == leaf.der) {
            return self.accept(&[leaf]);
        }
        self.climb(&mut vec![leaf], above, &mut 0)
    }

    /// Extend `chain` towards a root. On failure, returns the error for the first CA tried.
    fn climb<'c>(
        &self,
        chain: &mut Vec<&'c Certificate<'c>>,
        above: &'c [Certificate<'c>],
        signatures: &mut usize,
    ) -> Result<(), Refusal> {
        let child = chain[chain.len() - 1];
        let mut refusal = None;
        for root in self.roots.named(child.issuer) {
            let tried = self.step(chain, &root, signatures).and_then(|()| {
                let mut whole: Vec<&Certificate<'_>> = chain.clone();
                whole.push(&root);
                self.accept(&whole)
            });
            match tried {
                Ok(()) => return Ok(()),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        for candidate in above.iter().filter(|candidate| candidate.subject == child.issuer) {
            if candidate.authority.is_none_or(|(is_authority, _)| !is_authority) {
                continue;
            }
            let tried = self.step(chain, candidate, signatures).and_then(|()| {
                chain.push(candidate);
                let found = self.climb(chain, above, signatures);
                chain.pop();
                found
            });
            match tried {
                Ok(()) => return Ok(()),
                Err(why) => refusal = refusal.or(Some(why)),
            }
        }
        Err(refusal.unwrap_or(Refusal::UnknownAuthority))
    }

    /// Check that `parent` signed the last certificate of `chain` and was allowed to.
    fn step(
        &self,
        chain: &[&Certificate<'_>],
        parent: &Certificate<'_>,
        signatures: &mut usize,
    ) -> Result<(), Refusal> {
        let is_same = |one: &&Certificate<'_>| {
            one.subject == parent.subject
                && one.key_info == parent.key_info
                && one.names.dns == parent.names.dns
                && one.names.ips == parent.names.ips
        };
        *signatures += 1;
        if *signatures > SIGNATURES_MAX || chain.iter().any(is_same) {
            return Err(Refusal::UnknownAuthority);
        }
        // Certificates before version 3 have no field that marks a CA.
        let may_sign = match parent.authority {
            Some((is_authority, _)) => is_authority && parent.may_sign,
            None => parent.version < 3,
        };
        let child = chain[chain.len() - 1];
        if !may_sign || !self.is_signed(&parent.key, &child.signed, &child.signature) {
            return Err(Refusal::UnknownAuthority);
        }
        self.is_usable(parent, chain.len() - 1)
    }

    /// Whether the certificate is valid now, with this many CAs between it and the leaf.
    fn is_usable(&self, certificate: &Certificate<'_>, between: usize) -> Result<(), Refusal> {
        if certificate.has_unhandled_critical_extension {
            return Err(Refusal::CriticalExtension);
        }
        if self.now < certificate.not_before {
            return Err(Refusal::NotYetValid(certificate.not_before));
        }
        if self.now > certificate.not_after {
            return Err(Refusal::Expired(certificate.not_after));
        }
        match certificate.authority {
            Some((_, Some(most))) if between as u64 > most => Err(Refusal::UnknownAuthority),
            _ => Ok(()),
        }
    }

    /// Check that a complete chain permits the required usage and the certified names.
    fn accept(&self, chain: &[&Certificate<'_>]) -> Result<(), Refusal> {
        let is_fit = |one: &&Certificate<'_>| match self.purpose {
            Purpose::Server => one.is_for_servers,
            Purpose::Client => one.is_for_clients,
        };
        if !chain.iter().all(is_fit) {
            return Err(Refusal::Purpose);
        }
        let path =
            chain[..chain.len() - 1].iter().map(|one| (&one.policies, one.issuer == one.subject));
        if !policies::are_valid(&path.collect::<Vec<_>>()) {
            return Err(Refusal::Policy);
        }
        for (at, authority) in chain.iter().enumerate() {
            let Some(constraints) = &authority.constraints else { continue };
            if !chain[..at].iter().all(|below| constraints.allow(&below.names)) {
                return Err(Refusal::NameConstraint);
            }
        }
        Ok(())
    }

    fn is_signed(&self, key: &Keyed<'_>, message: &[u8], signature: &Keyed<'_>) -> bool {
        self.algorithms.iter().any(|algorithm| {
            key.has_algorithm(&algorithm.public_key_alg_id())
                && signature.has_algorithm(&algorithm.signature_alg_id())
                && algorithm.verify_signature(&key.bytes, message, &signature.bytes).is_ok()
        })
    }
}
