//! Reports failed handshakes, with the peer and the error text of Go's crypto/tls.

use std::io;
use std::time::{Duration, Instant};

use rustls::{AlertDescription, CertificateError, Error};

use crate::runtime::rate::Rate;

/// Failures reported in a burst. After that one is reported per `REPORT_INTERVAL`, so that a retrying
/// client cannot fill the log.
const REPORT_BURST: u32 = 100;
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

pub struct Failures {
    rate: Rate,
    suppressed: u64,
}

impl Default for Failures {
    fn default() -> Self {
        Failures { rate: Rate::new(REPORT_INTERVAL), suppressed: 0 }
    }
}

impl Failures {
    /// Count a failure. If it is to be reported, returns how many were left out before it.
    pub fn add(&mut self) -> Option<u64> {
        if self.rate.add(Instant::now()) > REPORT_BURST {
            self.suppressed += 1;
            return None;
        }
        Some(std::mem::take(&mut self.suppressed))
    }
}

pub fn reason(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::AlertReceived(alert)) => format!("remote error: tls: {}", of_alert(*alert)),
        Some(Error::NoCertificatesPresented) => {
            "tls: client didn't provide a certificate".to_owned()
        }
        Some(Error::InvalidCertificate(why)) => {
            format!("tls: failed to verify certificate: x509: {}", of_certificate(why))
        }
        Some(other) => format!("tls: {other}"),
        None => error.to_string(),
    }
}

fn of_certificate(error: &CertificateError) -> String {
    use CertificateError::{
        ApplicationVerificationFailure, BadEncoding, BadSignature, InvalidPurpose, Revoked,
        UnhandledCriticalExtension, UnknownIssuer,
    };
    let text = match error {
        ApplicationVerificationFailure => "certificate has none of the allowed names",
        BadEncoding => "malformed certificate",
        BadSignature => "the client does not hold the certificate's key",
        InvalidPurpose => "certificate specifies an incompatible key usage",
        Revoked => "certificate is revoked",
        UnhandledCriticalExtension => "unhandled critical extension",
        UnknownIssuer => "certificate signed by unknown authority",
        other => return other.to_string(),
    };
    text.to_owned()
}

fn of_alert(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        other => {
            // "BadCertificate" is "bad certificate".
            let name = format!("{other:?}");
            let mut words = String::new();
            for letter in name.chars() {
                if letter.is_ascii_uppercase() && !words.is_empty() {
                    words.push(' ');
                }
                words.push(letter.to_ascii_lowercase());
            }
            return words;
        }
    };
    text.to_owned()
}
