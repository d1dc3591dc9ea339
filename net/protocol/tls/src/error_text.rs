//! TLS errors with the messages of Go's `crypto/tls`, which etcd operators know and search for.

use crate::x509::Rejection;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use std::fmt::Debug;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// Stores why a handshake rejected the other side's certificate. Clones share the stored value.
#[derive(Clone, Debug, Default)]
pub struct Reason(Arc<Mutex<Option<Rejection>>>);

impl Reason {
    pub(crate) fn set(&self, rejection: Rejection) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(rejection);
    }

    /// Like [`describe`], but reports the stored cause if the error is a rejected certificate.
    #[must_use]
    pub fn describe(&self, error: &Error) -> String {
        let rejection = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match (error, &*rejection) {
            (Error::InvalidCertificate(_), Some(rejection)) => describe_rejection(rejection),
            _ => describe(error),
        }
    }

    /// Like [`describe_io`], but reports the stored cause if the error is a rejected certificate.
    #[must_use]
    pub fn describe_io(&self, error: &io::Error) -> String {
        tls_error(error).map_or_else(|| error.to_string(), |error| self.describe(error))
    }
}

/// The message for a TLS error.
#[must_use]
pub fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            return match other.0.downcast_ref() {
                Some(rejection) => describe_rejection(rejection),
                None => format!("tls: failed to verify certificate: {other}"),
            };
        }
        Error::InvalidCertificate(other) => {
            format!("failed to verify certificate: {}", variant_words(other))
        }
        Error::AlertReceived(alert) => return describe_alert(*alert),
        Error::NoCertificatesPresented => "client didn't provide a certificate".to_owned(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "first record does not look like a TLS handshake; check that both sides use https"
                .to_owned()
        }
        Error::InvalidMessage(defect) => format!("malformed message: {}", variant_words(defect)),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "unexpected message".to_owned()
        }
        Error::PeerIncompatible(cause) => describe_incompatibility(cause),
        Error::PeerMisbehaved(cause) => format!("protocol violation: {}", variant_words(cause)),
        Error::NoApplicationProtocol => {
            "client requested unsupported application protocols".to_owned()
        }
        Error::DecryptError => "bad record MAC".to_owned(),
        Error::General(text) => text.clone(),
        other => variant_words(other),
    };
    format!("tls: {text}")
}

/// The message for an I/O error that may wrap a TLS error.
#[must_use]
pub fn describe_io(error: &io::Error) -> String {
    tls_error(error).map_or_else(|| error.to_string(), describe)
}

/// Replaces a wrapped TLS error by its message. Other errors pass unchanged.
#[must_use]
pub fn with_description(error: io::Error) -> io::Error {
    match tls_error(&error).map(describe) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn describe_rejection(rejection: &Rejection) -> String {
    match rejection {
        Rejection::Revoked(_) | Rejection::NotAllowed(_) => rejection.to_string(),
        _ => format!("tls: failed to verify certificate: {rejection}"),
    }
}

fn describe_incompatibility(cause: &PeerIncompatible) -> String {
    match cause {
        PeerIncompatible::NoCipherSuitesInCommon => {
            "no cipher suite supported by both client and server"
        }
        PeerIncompatible::NoKxGroupsInCommon => {
            "no key exchange supported by both client and server"
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "peer doesn't support any of the certificate's signature algorithms"
        }
        // rustls reports a TLS 1.0 or 1.1 client as one that lacks a required extension.
        PeerIncompatible::SignatureAlgorithmsExtensionRequired
        | PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => "client offered only unsupported versions",
        PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig => {
            "server selected unsupported protocol version"
        }
        other => return format!("incompatible peer: {}", variant_words(other)),
    }
    .to_owned()
}

fn describe_alert(alert: AlertDescription) -> String {
    const REJECTION_HINT: &str =
        "; the other side rejected our certificate, and its log has the cause";
    let (text, hint) = match alert {
        AlertDescription::BadCertificate => ("bad certificate", REJECTION_HINT),
        AlertDescription::UnsupportedCertificate => ("unsupported certificate", REJECTION_HINT),
        AlertDescription::CertificateRevoked => ("revoked certificate", REJECTION_HINT),
        AlertDescription::CertificateExpired => ("expired certificate", REJECTION_HINT),
        AlertDescription::CertificateUnknown => ("unknown certificate", REJECTION_HINT),
        AlertDescription::UnknownCA => ("unknown certificate authority", REJECTION_HINT),
        AlertDescription::AccessDenied => ("access denied", REJECTION_HINT),
        AlertDescription::CertificateRequired => (
            "certificate required",
            "; the other side requires a client certificate",
        ),
        AlertDescription::DecodeError => ("error decoding message", ""),
        AlertDescription::DecryptError => ("error decrypting message", ""),
        AlertDescription::ProtocolVersion => ("protocol version not supported", ""),
        other => return format!("remote error: tls: {}", variant_words(&other)),
    };
    format!("remote error: tls: {text}{hint}")
}

/// Converts the name of an enum variant to lower-case words. rustls has hundreds of rare errors without a message.
fn variant_words(variant: &impl Debug) -> String {
    let mut text = String::new();
    let mut follows_capital = true;
    for letter in format!("{variant:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
    {
        if letter.is_ascii_uppercase() && !follows_capital {
            text.push(' ');
        }
        follows_capital = letter.is_ascii_uppercase();
        text.push(letter.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::PeerMisbehaved;

    #[test]
    fn rare_errors_are_spelled_out() {
        for (error, text) in [
            (
                PeerMisbehaved::TooManyEmptyFragments.into(),
                "tls: protocol violation: too many empty fragments",
            ),
            (
                InvalidMessage::MissingData("Random").into(),
                "tls: malformed message: missing data",
            ),
            (
                Error::AlertReceived(AlertDescription::HandshakeFailure),
                "remote error: tls: handshake failure",
            ),
            (
                Error::PeerSentOversizedRecord,
                "tls: peer sent oversized record",
            ),
        ] {
            assert_eq!(describe(&error), text);
        }
    }
}
