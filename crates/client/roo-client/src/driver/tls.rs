//! Performs the client's TLS handshake, and turns rustls's errors into messages for users.

use std::io;

use jiff::Timestamp;
use roo_tls::ClientTls;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, Error};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::dial::DialError;

/// Performs the TLS handshake. The server's certificate must contain `name`.
pub(super) async fn handshake(
    tls: &ClientTls,
    stream: TcpStream,
    name: &str,
) -> Result<TlsStream<TcpStream>, DialError> {
    let server = ServerName::try_from(name.to_owned());
    let server = server
        .map_err(|_| DialError::Rejected(format!("{name:?} isn't a valid TLS server name")))?;
    let connected = TlsConnector::from(tls.config())
        .connect(server, stream)
        .await;
    connected.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => DialError::Failed(
            "the server closed the connection during the TLS handshake; is this its TLS port?"
                .into(),
        ),
        _ => DialError::from_io(&error),
    })
}

/// Describes a TLS error and its remedy; `None` if TLS didn't cause the error.
pub(super) fn explain(error: &io::Error) -> Option<DialError> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    let text = match error {
        Error::InvalidCertificate(problem) => describe_certificate_error(problem),
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::InvalidMessage(_) => {
            "the server doesn't speak TLS on this port; connect to its TLS port \
             (secureClientPort), or without TLS"
                .into()
        }
        Error::PeerIncompatible(why) => {
            format!("client and server have no TLS version or cipher suite in common ({why:?})")
        }
        other => return Some(DialError::Failed(format!("TLS: {other}"))),
    };
    Some(DialError::Rejected(text))
}

/// What is wrong with the server's certificate.
fn describe_certificate_error(problem: &CertificateError) -> String {
    let renew = "renew it, or check this machine's clock";
    match problem {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!(
                "the server's certificate expired on {}; {renew}",
                format_date(*not_after)
            )
        }
        CertificateError::Expired => format!("the server's certificate has expired; {renew}"),
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "the server's certificate is valid only from {}; check this machine's clock",
            format_date(*not_before)
        ),
        CertificateError::NotValidYet => {
            "the server's certificate isn't valid yet; check this machine's clock".into()
        }
        CertificateError::UnknownIssuer => {
            "the server's certificate is signed by an unknown CA; trust the CA's certificate \
             (with roo: --ca FILE)"
                .into()
        }
        CertificateError::BadSignature => {
            "the server's certificate is signed by an unknown CA that has the name of a trusted \
             one; was that CA recreated?"
                .into()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "the server's certificate is for {}, not for {}; connect by one of these names, or \
             issue a certificate with this one",
            format_certificate_names(presented),
            expected.to_str()
        ),
        CertificateError::NotValidForName => "the server's certificate is for another name".into(),
        CertificateError::Revoked => "the server's certificate has been revoked".into(),
        other => format!(
            "the server's certificate can't be accepted: {}",
            roo_tls::explain(other)
        ),
    }
}

/// Joins a certificate's host names with commas. rustls supplies each as `DnsName("a")`.
fn format_certificate_names(presented: &[String]) -> String {
    let name = |text: &String| text.split('"').nth(1).unwrap_or(text).to_owned();
    match presented {
        [] => "no name".into(),
        names => names.iter().map(name).collect::<Vec<_>>().join(", "),
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => {
            "the server requires a certificate from its clients (with roo: --cert FILE)".into()
        }
        AlertDescription::UnknownCA => {
            "the server rejects this client's certificate: it doesn't trust the CA, or the CA's \
             revocation list in its ssl.crl.files has expired; its log says why"
                .into()
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError
        | AlertDescription::AccessDenied => {
            "the server rejects this client's certificate, or requires one; its log says why".into()
        }
        AlertDescription::CertificateExpired => {
            "the server rejects this client's certificate: by the server's clock, it has expired or \
             isn't valid yet; renew it, or correct the clock"
                .into()
        }
        AlertDescription::CertificateRevoked => {
            "the server rejects this client's certificate because it has been revoked".into()
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "client and server have no TLS version or cipher suite in common".into()
        }
        other => format!("the server ended the TLS connection ({other:?})"),
    }
}

/// A date in UTC, as YYYY-MM-DD.
fn format_date(time: UnixTime) -> String {
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds)
        .unwrap_or(Timestamp::MAX)
        .strftime("%F")
        .to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (seconds, expected) in [
            (0, "1970-01-01"),
            (951_782_399, "2000-02-28"),
            (951_782_400, "2000-02-29"),
            (1_767_225_599, "2025-12-31"),
            (1_767_225_600, "2026-01-01"),
            (4_107_542_400, "2100-03-01"),
        ] {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            assert_eq!(format_date(time), expected);
        }
    }
}
