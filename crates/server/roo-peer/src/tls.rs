//! TLS between servers: which connections are encrypted, and which certificate a member must have.
//!
//! TLS itself checks that an authority which this server trusts has issued the certificate. That
//! isn't enough: the authority may have issued others for other services. So the certificate must
//! also name a host of the member that the other side claims to be. A server that isn't a member
//! yet has no such host, and needs the shared secret or a login instead.
//!
//! In an ensemble of `roo init`, neither the authority nor the names count, but only the recorded keys.

use std::error::Error;
use std::fmt;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;

use parking_lot::RwLock;
use roo_credentials::peer_tls::{CheckedNames, Credentials, Encryption, describe_name_mismatch};
use roo_credentials::trust_store::TrustStore;
use roo_proto::ensemble::{Ensemble, Member};
use roo_proto::ids::ServerId;
use roo_tls::pki::endorsed_keys;
use roo_tls::{Names, explain, server_names};
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::events::RefusalReason;
use crate::limits::{FLUSH_TIMEOUT, UNIDENTIFIED_BYTES};
use crate::refusal::Refusal;
use crate::stream::{PeerStream, Socket};

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// The first byte of every TLS connection: a record with a handshake message (RFC 8446, 5.1).
const HANDSHAKE: u8 = 22;
/// The first byte of a TLS alert. A server that requires TLS answers plaintext with an alert.
pub(crate) const ALERT: u8 = 21;
/// A fatal alert: the protocol version isn't supported.
const REQUIRES_TLS: [u8; 7] = [ALERT, 3, 3, 0, 2, 2, 70];
/// The TLS exporter label for deriving a connection's [`Binding`].
const BINDING_LABEL: &[u8] = b"EXPORTER-RooKeeper-peer";

/// How this server uses TLS with other servers (Java: `ssl.quorum.*`, `sslQuorum`).
#[derive(Clone, Debug)]
pub struct PeerTls {
    encryption: Encryption,
    checked_names: CheckedNames,
    credentials: Arc<RwLock<Credentials>>,
    pub(crate) trust: Option<Arc<TrustStore>>,
}

/// A failed incoming handshake: the error (a [`Refusal`] unless the connection broke), and the
/// socket, if available, which should stay open until the peer has read the alert.
pub(crate) type Rejection = (BoxError, Option<TcpStream>);

/// A connection after its handshake, with what TLS knows about the other side.
pub(crate) type SecuredStream = (PeerStream, Option<TlsPeer>);

/// A TLS channel binding: a value that only the two ends of one connection know. It ties a proof of
/// the shared secret to that connection.
pub(crate) type Binding = [u8; 32];

/// What TLS knows about the server at the other end of a connection.
#[derive(Debug)]
pub(crate) struct TlsPeer {
    /// The names in its certificate; `None` if it didn't need one.
    pub(crate) names: Option<Names>,
    pub(crate) binding: Binding,
    /// See [`endorsed_keys`].
    pub(crate) keys: Vec<String>,
}

impl PeerTls {
    /// The caller may replace `credentials` at any time. That only affects new connections.
    #[must_use]
    pub const fn new(
        encryption: Encryption,
        checked_names: CheckedNames,
        credentials: Arc<RwLock<Credentials>>,
    ) -> Self {
        Self {
            encryption,
            checked_names,
            credentials,
            trust: None,
        }
    }

    /// Accepts only the keys in `trust`. The credentials of `pki.dir` check nothing, so they need this.
    #[must_use]
    pub fn with_trust_store(self, trust: Option<Arc<TrustStore>>) -> Self {
        Self { trust, ..self }
    }

    /// Checks the key of server `id` at `endpoint`, if keys are recorded. `peer` is `None` without TLS.
    pub(crate) fn check_key(
        &self,
        id: ServerId,
        peer: Option<&TlsPeer>,
        endpoint: &dyn fmt::Display,
    ) -> Result<(), Refusal> {
        let keys = peer.map_or(&[][..], |it| &it.keys);
        let checked = self
            .trust
            .as_ref()
            .map_or(Ok(()), |it| it.admit_peer(id, keys));
        checked.map_err(|why| Refusal {
            reason: RefusalReason::WrongCertificate,
            text: format!("server {} at {endpoint} is refused: {why}", id.0),
        })
    }

    /// Whether one of the selected members has no TLS yet, because `roo join --adopt` hasn't run there.
    fn awaits_adoption(&self, select: impl Fn(i64) -> bool) -> bool {
        let registry = self.trust.as_ref().map(|it| it.registry());
        registry.is_some_and(|it| it.keyless_members().any(select))
    }

    /// Encrypts a connection to a member, unless this server dials without TLS.
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        (to, member): (ServerId, &Member),
        endpoint: &str,
    ) -> Result<SecuredStream, BoxError> {
        if self.encryption == Encryption::Accepted || self.awaits_adoption(|id| id == to.0) {
            return Ok((PeerStream::Left(Socket::new(stream)), None));
        }
        let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
        // The name is only used for SNI. Host names are verified below.
        let name = match ServerName::try_from(host.to_owned()) {
            Ok(name) => name,
            Err(_) => ServerName::from(stream.peer_addr()?.ip()),
        };
        let client = Arc::clone(&self.credentials.read().client);
        let connected = TlsConnector::from(client)
            .connect(name, Socket::new(stream))
            .await;
        let stream = connected.map_err(|error| match as_tls_error(&error) {
            Some(tls) => BoxError::from(outbound_refusal(to, endpoint, tls)),
            None => error.into(),
        })?;
        let stream = stream.into();
        let peer = peer_of(&stream)?;
        self.check_key(to, Some(&peer), &endpoint)?;
        let names = peer.names.as_ref();
        let name_matches = names.is_some_and(|names| matches_member(names, member));
        if !name_matches && self.checked_names != CheckedNames::None {
            return Err(outbound_name_mismatch(to, member, endpoint, names).into());
        }
        Ok((PeerStream::Right(Box::new(stream)), Some(peer)))
    }

    /// Performs the handshake with a server that has connected.
    ///
    /// Anyone can open connections, and each handshake takes a millisecond of computing. `thread`
    /// runs nothing else, so a flood of them can't hold up the messages of other servers.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        from: SocketAddr,
        thread: &Handle,
    ) -> Result<SecuredStream, Rejection> {
        let mut first = [0];
        match stream.peek(&mut first).await {
            Ok(0) => return Err(("it has ended".into(), Some(stream))),
            Ok(_) => {}
            Err(error) => return Err((error.into(), Some(stream))),
        }
        if first != [HANDSHAKE] {
            if self.encryption != Encryption::Required || self.awaits_adoption(|_| true) {
                return Ok((PeerStream::Left(Socket::new(stream)), None));
            }
            // The socket is new, so its buffer has room; a broken one needs no answer.
            let _ = stream.try_write(&REQUIRES_TLS);
            return Err((plaintext_refusal(from).into(), Some(stream)));
        }
        let server = Arc::clone(&self.credentials.read().server);
        let accept = TlsAcceptor::from(server)
            .accept(Socket::new(stream))
            .into_fallible();
        // Dropping the `JoinSet` aborts the handshake if this future is cancelled.
        let mut handshake = JoinSet::new();
        let identify = async {
            accept
                .await
                .map(TlsStream::from)
                .map(|stream| (peer_of(&stream), stream))
        };
        handshake.spawn_on(identify, thread);
        match handshake.join_next().await {
            Some(Ok(Ok((peer, stream)))) => {
                let peer = peer.map_err(|error| (error, None))?;
                Ok((PeerStream::Right(Box::new(stream)), Some(peer)))
            }
            Some(Ok(Err((error, Socket { stream, .. })))) => match as_tls_error(&error) {
                Some(tls) => Err((inbound_refusal(from, tls).into(), Some(stream))),
                None => Err((error.into(), Some(stream))),
            },
            Some(Err(_)) | None => Err(("the server is shutting down".into(), None)),
        }
    }

    /// Whether a connecting server's certificate is valid for `from`, the id that it claims.
    /// `is_authenticated` is true if the server has proved the shared secret or logged in.
    pub(crate) fn admits(
        &self,
        peer: &TlsPeer,
        from: ServerId,
        ensemble: &Ensemble,
        is_authenticated: bool,
    ) -> bool {
        let Some(names) = peer
            .names
            .as_ref()
            .filter(|_| self.checked_names == CheckedNames::All)
        else {
            return true;
        };
        match ensemble.members.get(&from) {
            Some(member) => matches_member(names, member),
            // A non-member has no host to check, but may use the same certificate as a member.
            None => {
                is_authenticated
                    || ensemble
                        .members
                        .values()
                        .any(|it| matches_member(names, it))
            }
        }
    }
}

/// What TLS knows about the other side.
fn peer_of(stream: &TlsStream<Socket>) -> Result<TlsPeer, BoxError> {
    let binding = Binding::default();
    let binding = match stream {
        TlsStream::Client(stream) => {
            let connection = stream.get_ref().1;
            connection.export_keying_material(binding, BINDING_LABEL, None)?
        }
        TlsStream::Server(stream) => {
            let connection = stream.get_ref().1;
            connection.export_keying_material(binding, BINDING_LABEL, None)?
        }
    };
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(<[_]>::first);
    let names = certificate.map(server_names).transpose()?;
    let keys = endorsed_keys(certificates.unwrap_or_default());
    Ok(TlsPeer {
        names,
        binding,
        keys,
    })
}

/// Waits until the other side has closed a refused connection. Closing it first could cause a TCP
/// reset, which may discard the alert before the other side has read it.
pub(crate) async fn linger(stream: TcpStream) {
    let end = async {
        // If this fails, the connection is broken and the loop below ends at once.
        let _ = SockRef::from(&stream).shutdown(Shutdown::Write);
        let mut remaining_bytes = UNIDENTIFIED_BYTES;
        let mut bytes = [0; 1024];
        while remaining_bytes > 0 && stream.readable().await.is_ok() {
            match stream.try_read(&mut bytes) {
                Ok(0) => return,
                Ok(count) => remaining_bytes = remaining_bytes.saturating_sub(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
        }
    };
    // If the other side doesn't react in time, cut it off.
    let _ = timeout(FLUSH_TIMEOUT, end).await;
}

// Compat: C-200 in differences.md: (host names are verified by default)
fn matches_member(names: &Names, member: &Member) -> bool {
    let mut hosts = member.addresses.iter();
    hosts.any(|address| names.matches(&address.host))
}

/// The TLS error within an I/O error.
pub(crate) fn as_tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Explains why this server refuses a member that it has dialled, or the member refuses it.
pub(crate) fn outbound_refusal(to: ServerId, endpoint: &str, error: &rustls::Error) -> Refusal {
    let callee = format!("server {} at {endpoint}", to.0);
    let (reason, text) = match error {
        rustls::Error::InvalidMessage(_) => (
            RefusalReason::NoTls,
            format!(
                "{callee} does not accept TLS: set portUnification=true there, with its \
                 certificates, before sslQuorum=true here. If it was adopted, its zoo.cfg has lost pki.dir"
            ),
        ),
        rustls::Error::AlertReceived(alert) => (
            RefusalReason::WrongCertificate,
            format!("{callee} {}", describe_alert(*alert)),
        ),
        error => (
            RefusalReason::WrongCertificate,
            format!("{callee} is not trusted: {}", Problem(error)),
        ),
    };
    Refusal { reason, text }
}

/// Explains that a server of `roo init` doesn't accept this one's key.
pub(crate) fn key_refusal_text(to: ServerId, endpoint: &str, used_tls: bool) -> String {
    if !used_tls {
        return format!(
            "server {} at {endpoint} has been adopted, so this server will connect with TLS. If this server \
             was adopted, too, check that its zoo.cfg still has pki.dir",
            to.0
        );
    }
    format!(
        "server {} at {endpoint} refuses this server, which was removed from the ensemble or isn't known \
         there, or whose zoo.cfg has lost pki.dir. To join again, stop it, move its directory aside, and run \
         `roo join` with a new token",
        to.0
    )
}

/// Explains why another server has refused this one.
fn describe_alert(alert: AlertDescription) -> String {
    match alert {
        // TLS has no alert of its own for certificates that aren't valid yet.
        AlertDescription::CertificateExpired => {
            "refuses this server's certificate: according to that server's clock, it has expired or \
             isn't valid yet; renew the file in ssl.quorum.keyStore.location, or correct the clock \
             that is wrong"
                .into()
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "doesn't trust the CA of this server's certificate: add the CA to \
             ssl.quorum.trustStore.location there (or to ssl.quorum.server.trustStore.location, \
             if that is set), or replace the certificate here"
                .into()
        }
        _ => format!(
            "refuses the certificate or the TLS settings of this server ({alert:?}): see its log, \
             and compare the ssl.quorum keys of both servers"
        ),
    }
}

/// Explains why this server doesn't accept a connection from `from`.
fn inbound_refusal(from: SocketAddr, error: &rustls::Error) -> Refusal {
    let text = match error {
        rustls::Error::AlertReceived(alert) => {
            format!("the server at {from} {}", describe_alert(*alert))
        }
        error => format!("{from} is refused: {}", Problem(error)),
    };
    Refusal::new(RefusalReason::WrongCertificate, text)
}

/// Explains that a connection isn't encrypted.
fn plaintext_refusal(from: SocketAddr) -> Refusal {
    let text = format!(
        "{from} connected without TLS, which this server requires: set sslQuorum=true there, \
             or portUnification=true here until all servers have it"
    );
    Refusal::new(RefusalReason::NoTls, text)
}

/// Explains that the dialled server requires TLS.
pub(crate) fn requires_tls(to: ServerId, endpoint: &str) -> Refusal {
    let text = format!(
        "server {} at {endpoint} only accepts TLS: set sslQuorum=true on this server, or \
             portUnification=true there until all servers have it. If this server was adopted, check that \
             its zoo.cfg still has pki.dir",
        to.0
    );
    Refusal::new(RefusalReason::NoTls, text)
}

fn outbound_name_mismatch(
    to: ServerId,
    member: &Member,
    endpoint: &str,
    names: Option<&Names>,
) -> Refusal {
    let text = format!(
        "the server at {endpoint} is not trusted as server {}: {}",
        to.0,
        describe_name_mismatch(to, Some(member), names)
    );
    Refusal::new(RefusalReason::WrongCertificate, text)
}

/// Explains that the certificate of a server that has connected doesn't name it.
pub(crate) fn inbound_name_mismatch(
    from: ServerId,
    remote: SocketAddr,
    ensemble: &Ensemble,
    peer: &TlsPeer,
) -> Refusal {
    let problem = describe_name_mismatch(from, ensemble.members.get(&from), peer.names.as_ref());
    Refusal {
        reason: RefusalReason::WrongCertificate,
        text: format!("server {} at {remote} is refused: {problem}", from.0),
    }
}

/// Why a handshake failed, for operators.
struct Problem<'e>(&'e rustls::Error);

impl fmt::Display for Problem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use CertificateError as Certificate;
        let text = match self.0 {
            rustls::Error::NoCertificatesPresented => "it has no certificate",
            rustls::Error::InvalidCertificate(problem) => match problem {
                Certificate::Expired | Certificate::ExpiredContext { .. } => {
                    "its certificate has expired"
                }
                Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
                    "its certificate is not valid yet; check the clocks"
                }
                Certificate::Revoked => "its certificate is revoked",
                Certificate::UnknownIssuer => {
                    "its certificate is signed by a CA that is not in \
                     ssl.quorum.trustStore.location (for a server that connects: in \
                     ssl.quorum.server.trustStore.location, if that is set)"
                }
                Certificate::BadSignature => {
                    "the CA of its certificate has the name of one in \
                     ssl.quorum.trustStore.location, but a different key; was it recreated?"
                }
                Certificate::InvalidPurpose | Certificate::InvalidPurposeContext { .. } => {
                    "its certificate must allow both server and client authentication (extended \
                     key usage), unless it has a second one in ssl.quorum.client.keyStore.location"
                }
                _ => return write!(f, "its certificate can't be accepted: {}", explain(problem)),
            },
            _ => return write!(f, "the TLS handshake failed: {}", self.0),
        };
        f.write_str(text)
    }
}
