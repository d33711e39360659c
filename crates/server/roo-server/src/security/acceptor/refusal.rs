//! Explains failed handshakes to the operator: what is wrong, and what to do.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

/// Describes a handshake error for the log. `trust_store` is the name of the setting for the CAs
/// that clients' certificates are checked against.
pub(super) fn explain(error: &Error, trust_store: &str) -> String {
    let text = match error {
        Error::NoCertificatesPresented => {
            "it presented no certificate; give the client one that `roo cert check` accepts (an \
             RSA-PSS key also needs TLS 1.3), or set ssl.clientAuth=want"
        }
        Error::InvalidCertificate(problem) => {
            return explain_certificate_error(problem, trust_store);
        }
        Error::PeerIncompatible(
            PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::ServerDoesNotSupportTls12Or13,
        ) => {
            "it supports no TLS version that this server allows; for clients with TLS 1.2, set \
             ssl.enabledProtocols=TLSv1.2,TLSv1.3"
        }
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "it supports none of this server's cipher suites; check ssl.ciphersuites"
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it doesn't speak TLS; configure TLS for the client, or let it use clientPort"
        }
        Error::AlertReceived(alert) => return explain_alert(*alert),
        _ => return error.to_string(),
    };
    text.into()
}

fn explain_certificate_error(problem: &CertificateError, trust_store: &str) -> String {
    let text = match problem {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired; renew it"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate isn't valid yet; check the clocks of both machines"
        }
        CertificateError::Revoked => "its certificate is revoked",
        CertificateError::UnknownIssuer => {
            return format!(
                "the CA of its certificate isn't in {trust_store}; add it there, or let the \
                 client send the intermediate certificates as well"
            );
        }
        CertificateError::BadSignature => {
            return format!(
                "the CA of its certificate has the name of one in {trust_store}, but a different \
                 key; was it recreated?"
            );
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate isn't for clients; issue one with the extended key usage clientAuth"
        }
        CertificateError::UnknownRevocationStatus
        | CertificateError::ExpiredRevocationList
        | CertificateError::ExpiredRevocationListContext { .. } => {
            "there is no current revocation list for its certificate, and ssl.crl=true needs one"
        }
        _ => {
            return format!(
                "its certificate can't be accepted: {}",
                roo_tls::explain(problem)
            );
        }
    };
    text.into()
}

/// Describes the alert with which a client has aborted the handshake.
fn explain_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateExpired => {
            "according to the client's clock, this server's certificate has expired or isn't valid \
             yet; renew it, or correct the clock that is wrong"
                .into()
        }
        AlertDescription::UnsupportedCertificate => {
            "the client doesn't accept this server's certificate; issue one with the extended key \
             usage serverAuth"
                .into()
        }
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => format!(
            "the client doesn't accept this server's certificate ({alert:?}); add its CA to the \
             client's trust store, and check that the certificate names the address that the \
             client uses"
        ),
        _ => format!("the client ended the handshake ({alert:?})"),
    }
}
