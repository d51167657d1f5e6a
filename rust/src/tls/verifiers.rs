//! Verifiers of certificates for rustls, by the rules of `x509`.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use crate::tls::files::Revoked;
use crate::x509::chain::{Check, Purpose, Refusal, Roots};
use crate::x509::{Certificate, hosts};

/// The allowed names, one of which a certificate must have. Empty lists allow every certificate.
#[derive(Clone, Debug)]
pub struct AllowedNames {
    pub common_names: Vec<String>,
    pub host_names: Vec<String>,
}

impl AllowedNames {
    fn allow(&self, certificate: &Certificate<'_>) -> bool {
        let names = &certificate.names;
        self.common_names.is_empty() && self.host_names.is_empty()
            || self.common_names.contains(&names.common_name)
            || self.host_names.iter().any(|host| hosts::match_host(names, host))
    }
}

/// Accepts client certificates that lead to `roots`, are not revoked and have an allowed name.
#[derive(Debug)]
pub struct Clients {
    pub roots: Arc<Roots>,
    pub are_required: bool,
    pub revoked: Revoked,
    pub names: AllowedNames,
    pub hints: Vec<DistinguishedName>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for Clients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn client_auth_mandatory(&self) -> bool {
        self.are_required
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let leaf = read(shown)?;
        let above = above.iter().map(|one| read(one)).collect::<Result<Vec<_>, _>>()?;
        check(&self.roots, Purpose::Client, now, &self.algorithms, &leaf, &above)?;
        if !self.names.allow(&leaf) {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        if std::iter::once(&leaf).chain(&above).any(|one| self.revoked.contains(&one.serial)) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Accepts server certificates that chain to `roots` and name the server. Without roots, any
/// certificate is accepted, but the server must still prove that it holds the key.
#[derive(Debug)]
pub struct Servers {
    pub roots: Option<Arc<Roots>>,
    pub names: AllowedNames,
    /// A certificate for this name is accepted too.
    pub other_name: Option<String>,
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let leaf = read(shown)?;
        let above = above.iter().map(|one| read(one)).collect::<Result<Vec<_>, _>>()?;
        check(roots, Purpose::Server, now, &self.algorithms, &leaf, &above)?;
        if !self.names.allow(&leaf) {
            return Err(other("certificate has none of the allowed names").into());
        }
        let is_for = |host: &str| hosts::match_host(&leaf.names, host);
        if !is_for(&name.to_str()) && !self.other_name.as_deref().is_some_and(is_for) {
            let ips = leaf.names.ips.iter().map(ToString::to_string);
            let presented = leaf.names.dns.iter().cloned().chain(ips).collect();
            let expected = name.to_owned();
            return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn read<'a>(der: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::read(der).ok_or_else(|| CertificateError::BadEncoding.into())
}

fn check(
    roots: &Roots,
    purpose: Purpose,
    time: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
    leaf: &Certificate<'_>,
    above: &[Certificate<'_>],
) -> Result<(), Error> {
    let now = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    let check = Check { roots, purpose, now, algorithms: algorithms.all };
    let refusal = match check.verify(leaf, above) {
        Ok(()) => return Ok(()),
        Err(refusal) => refusal,
    };
    let since = |seconds: i64| {
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds.max(0) as u64))
    };
    Err(Error::InvalidCertificate(match refusal {
        Refusal::NotYetValid(at) => {
            CertificateError::NotValidYetContext { time, not_before: since(at) }
        }
        Refusal::Expired(at) => CertificateError::ExpiredContext { time, not_after: since(at) },
        Refusal::CriticalExtension => CertificateError::UnhandledCriticalExtension,
        Refusal::UnknownAuthority => CertificateError::UnknownIssuer,
        Refusal::Purpose => CertificateError::InvalidPurpose,
        Refusal::NameConstraint => other("an authority above it may not sign for its names"),
        Refusal::Policy => other("it lacks a policy that an authority above it requires"),
    }))
}

fn other(text: &str) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(io::Error::other(text))))
}

/// In TLS 1.2 a signature scheme fixes the hash but allows any curve.
fn tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = read(certificate)?.key;
    let named = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let is_valid = named.flat_map(|(_, algorithms)| *algorithms).any(|algorithm| {
        key.has_algorithm(&algorithm.public_key_alg_id())
            && algorithm.verify_signature(&key.bytes, message, signed.signature()).is_ok()
    });
    match is_valid {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

fn tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = SubjectPublicKeyInfoDer::from(read(certificate)?.key_info);
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}
